package api

import (
	"regexp"
	"testing"
)

const exampleTrace = "4bf92f3577b34da6a3ce929d0e0e4736"

func FuzzTraceID(f *testing.F) {
	f.Add("00-" + exampleTrace + "-00f067aa0ba902b7-01")
	f.Add("01-" + exampleTrace + "-00f067aa0ba902b7-01-more")
	f.Add("00-" + exampleTrace + "-00f067aa0ba902b7-01-more")
	f.Add("ff-" + exampleTrace + "-00f067aa0ba902b7-01")
	f.Add("00-" + exampleTrace + "-0000000000000000-01")
	f.Add("00-00000000000000000000000000000000-00f067aa0ba902b7-01")
	f.Add("00-4bf92f3577b34da6\"\n ce929d0e0e473-00f067aa0ba902b7-01")
	f.Add("")
	form := regexp.MustCompile(`(?s)^[0-9a-f]{2}-([0-9a-f]{32})-[0-9a-f]{16}-[0-9a-f]{2}(-.*)?$`)
	invalid := regexp.MustCompile(`(?s)^ff|^00.{54}|^..-0{32}|^.{36}0{16}`)
	f.Fuzz(func(t *testing.T, header string) {
		want := ""
		if m := form.FindStringSubmatch(header); m != nil && !invalid.MatchString(header) {
			want = m[1]
		}

		if got := traceID(header); got != want {
			t.Errorf("%q: got %q, want %q", header, got, want)
		}
	})
}

func TestSecretsInPathsAreNotLoggedEvenWithAWrongRoot(t *testing.T) {
	for path, want := range map[string]string{
		"/api/links/hush":    "/api/links/...",
		"//api/links/hush":   "//api/links/...",
		"/boot/hush/token":   "/boot/...",
		"/api/users/links/x": "/api/users/links/x",
	} {
		if got := loggedPath("/api", path); got != want {
			t.Errorf("%s is logged as %s, want %s", path, got, want)
		}
	}
}
