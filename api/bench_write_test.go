package api_test

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// BenchmarkWrite measures a PUT of a setting of 1 KiB with an API key, including encoding, decoding and
// applying the commit, but without network, log and other nodes. It also reports the size of the commit.
func BenchmarkWrite(b *testing.B) {
	for _, others := range []int{0, 1000} {
		b.Run(fmt.Sprintf("beside %d settings", others), func(b *testing.B) { benchmarkWrite(b, others) })
	}
}

func benchmarkWrite(b *testing.B, otherSettings int) {
	db := statetest.New(b, orchestrate.Tables()...)
	a, err := api.New(api.Config{Store: db, Log: newLog()})
	if err != nil {
		b.Fatal(err)
	}

	var key model.ApplicationKey
	value := func(fill string) string { return `"` + strings.Repeat(fill, 512) + `"` }
	err = db.Update(b.Context(), func(tx *state.Tx) error {
		u, err := account.CreateUser(tx, model.User{Username: "admin", Admin: true}, "")
		if err != nil {
			return err
		}

		o, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "acme"}, u.ID, false)
		if err != nil {
			return err
		}

		key, err = account.CreateApplicationKey(tx, o.ID,
			model.ApplicationKey{Name: "bench", Method: model.KeyToken, Group: "users"}, model.Actor{UserID: u.ID})
		if err != nil {
			return err
		}

		_, err = orchestrate.CreateSetting(tx, lookup.OwnerOf(o),
			model.Setting{Key: "motd", Value: []byte(value("ab"))}, delivery.Trigger{})
		return err
	})
	if err != nil {
		b.Fatal(err)
	}

	send := func(method, path, body string) {
		r := httptest.NewRequest(method, "/api/organizations/acme/settings/"+path, strings.NewReader(body))
		r.Header.Set("X-ComodIT-AppKey", key.Token)
		r.Header.Set("Content-Type", "application/json")
		w := httptest.NewRecorder()
		a.Handler().ServeHTTP(w, r)
		if w.Code >= 300 {
			b.Fatal(w.Code, w.Body)
		}
	}

	for i := range otherSettings {
		send("POST", "", fmt.Sprintf(`{"key":"other%d","value":%s}`, i, value("ab")))
	}

	commit := 0
	notes := 0
	db.BeforeCommit(func(c *state.Commit) {
		commit = c.EncodedSize()
		notes = 0
		for _, n := range c.Appends {
			notes += len(n.Data)
		}
	})

	bodies := [2]string{`{"key":"motd","value":` + value("cd") + `}`, `{"key":"motd","value":` + value("ef") + `}`}
	b.ReportAllocs()
	n := 0
	for b.Loop() {
		n++
		send("PUT", "motd", bodies[n%2])
	}

	b.ReportMetric(float64(commit), "B/commit")
	b.ReportMetric(float64(notes), "B/record")
}
