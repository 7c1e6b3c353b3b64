package standalone

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/resolve"
)

func TestOnlyAnotherValueTriggersAHandler(t *testing.T) {
	var h history
	apply := func(value string) []string {
		t.Helper()
		d, err := load("-", strings.NewReader(`{"name": "a", "services": [{"name": "web"}],
			"parameters": [{"name": "URLs", "key": "urls", "value": `+value+`}],
			"handlers": [{"on": ["urls"], "do": [{"action": "restart", "resource": "service://web"}]}]}`))
		if err != nil {
			t.Fatal(err)
		}

		settings, err := resolve.ForApplication(d.rows, d.app.OrgID, d.installation.HostID, d.app.ID)
		if err != nil {
			t.Fatal(err)
		}

		triggers := h.attempt(&d.app.Document, settings)
		h.markSucceeded(nil)
		return triggers
	}

	apply(`["/café"]`)
	for _, same := range []string{`[ "/café" ]`, `["\/café"]`, `["/caf\u00e9"]`} {
		if triggers := apply(same); len(triggers) > 0 {
			t.Errorf("%s triggers %v", same, triggers)
		}
	}

	if triggers := apply(`["/cafe"]`); len(triggers) != 1 {
		t.Errorf("another value triggers %v", triggers)
	}
}
