package firewall

import (
	"strings"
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

func TestRuleWithAnEmptyListMatchesNothing(t *testing.T) {
	for _, attribute := range []string{"ports", "sources", "destinations"} {
		script := setsPrefix + `{"a":{"rules":[{"action":"accept","interface":"closed","` + attribute + `":[]},` +
			`{"action":"accept","interface":"open"}]}}`

		// The second script is made from the rules that the first one has stored.
		for range 2 {
			script = parseScript(script).script()
			if strings.Contains(script, `iifname "closed"`) || !strings.Contains(script, `iifname "open"`) {
				t.Fatalf("with empty %s, the script is:\n%s", attribute, script)
			}
		}
	}
}
