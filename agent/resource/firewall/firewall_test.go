package firewall

import (
	"testing"
)

func FuzzScript(f *testing.F) {
	f.Add(setsPrefix +
		`{"a":{"rules":[{"action":"drop","ports":[1,"2-3"],"sources":["::1"],"interface":"e*"}]},"b\"":{"policy":{}}}`)
	f.Fuzz(func(t *testing.T, text string) {
		script := parseScript(text).script()
		if again := parseScript(script).script(); again != script {
			t.Errorf("%s became %s", script, again)
		}
	})
}
