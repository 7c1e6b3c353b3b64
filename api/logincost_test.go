package api_test

import (
	"math"
	"net/http"
	"runtime"
	"testing"
)

// argonRuns counts how many passwords f hashes. Each takes 19 MiB, and little else does.
func argonRuns(f func()) int {
	const each = 19 << 20
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int(math.Round(float64(after.TotalAlloc-before.TotalAlloc) / each))
}

// A refused login takes as long for an account that exists as for one that does not.
func TestRefusedLoginsCostTheSame(t *testing.T) {
	s := newSite(t, atFullCost).remembered()
	s.user("anna", "", "")
	s.user("renée", "", "")
	for _, c := range []struct { // few enough attempts that none is delayed
		name        string
		user, other string
		passwords   []string
		want        int
	}{
		{"plain", "anna", "nobody", []string{"wrong-password", "x", ""}, 1},
		// text that is not ASCII has two possible encodings, and both are always tried
		{"not ASCII", "renée", "rennée", []string{"wrong-password"}, 2},
	} {
		for _, password := range c.passwords {
			var runs []int
			for _, user := range []string{c.user, c.other} {
				runs = append(runs, argonRuns(func() {
					req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.url+"/organizations/", nil)
					if err != nil {
						t.Fatal(err)
					}

					req.SetBasicAuth(user, password)
					resp, err := http.DefaultClient.Do(req)
					if err != nil {
						t.Fatal(err)
					}

					_ = resp.Body.Close()
					if resp.StatusCode != http.StatusUnauthorized {
						t.Errorf("%s with %q: %d", user, password, resp.StatusCode)
					}
				}))
			}

			if runs[0] != c.want || runs[1] != c.want {
				t.Errorf("%s, %q: as %s a password is hashed %d times, as %s %d times; want %d",
					c.name, password, c.user, runs[0], c.other, runs[1], c.want)
			}
		}
	}
}
