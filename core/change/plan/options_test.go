package plan_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype"
)

func TestServiceThatIsToBeStoppedIsNeverRestarted(t *testing.T) {
	t.Parallel()
	for fields, restarts := range map[string]bool{
		`"enabled": true, "running": "${n < 0}"`: false,
		`"running": false`:                       false,
		`"enabled": false, "running": true`:      true,
		`"running": true`:                        true,
	} {
		w := newAdapting(t,
			`{"format": 2, "name": "a", "parameters": [{"key": "n", "value": 1}], "services": [{"name": "s", `+fields+`}],
			"files": [{"name": "f", "path": "/f", "content": "${n}"}, {"name": "g", "path": "/g", "content": "${n}"}],
			"handlers": [{"on": ["file://g"], "do": [{"action": "reload", "resource": "service://s"}]}]}`)
		if got := w.Steps(w.HostID); strings.Contains(got, "restart") != restarts ||
			strings.Contains(got, " reload") != restarts {
			t.Errorf("%s: %s", fields, got)
		}
	}
}

func TestOptionsOfServicesAndPackagesReachTheAgent(t *testing.T) {
	t.Parallel()
	stopped := &model.Service{Name: "s", Service: resourcetype.Service{Enabled: new(true), Running: new(false)}}
	override := &model.InstallationRow{Services: []model.ServiceSwitch{{Name: "s", Enabled: new(true)}}}
	for want, r := range map[string]model.Resource{
		`{"enabled":true,"running":false}`: stopped,
		`{"enabled":true,"running":true}`:  plan.ServiceOn(override, stopped),
		`{"running":true}`:                 &model.Service{Service: resourcetype.Service{Running: new(true)}},
		`{"ensure":"absent"}`: &model.Package{
			Package: resourcetype.Package{Ensure: "absent", Recommends: new(false), Repository: "epel"},
		},

		`{"ensure":"latest","recommends":false,"repository":"epel"}`: &model.Package{
			Package: resourcetype.Package{Ensure: "latest", Recommends: new(false), Repository: "epel"},
		},
	} {
		if _, got := r.Apply(); string(model.ToJSON(got)) != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}
