package api_test

import (
	"encoding/json"
	"net/url"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func agentBinary(string) (version, digest string, err error) { return "2.0", "digest", nil }

// An agent ends the trial of a binary that doesn't work after this time, and then reports the failure.
func TestTrialOfANewAgentLastsTwoMinutesByDefault(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	var view model.ChangeView
	s.call(s.admin, client.Op{Name: "host.machine.upgrade_agent", Params: host()}, &view)

	change, _ := state.Get[model.Change](s.db.Local(), view.UUID)
	var upgrade wire.Upgrade
	err := json.Unmarshal(lookup.WithTasks(s.db.Local(), change).Tasks[0].Args, &upgrade)
	if err != nil || upgrade.Trial != 2*time.Minute {
		t.Errorf("the trial lasts %s: %v", upgrade.Trial, err)
	}
}

func TestUpgradeIsAChangeThatReenrollmentCancels(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	upgrade := client.Op{Name: "host.machine.upgrade_agent", Params: host()}
	reenroll := client.Op{Name: "host.machine.reenroll", Params: host()}
	for group, op := range map[string]client.Op{"readonly": upgrade, "operators": reenroll} {
		if err := s.user("in-"+group, group, "acme").Call(t.Context(), op, nil); model.CodeOf(err) != model.Forbidden {
			t.Errorf("%s by the group %s: %v", op.Name, group, err)
		}
	}

	for _, trial := range []string{"soon", "0s", "2h"} {
		op := upgrade
		op.Query = url.Values{"trial": {trial}}
		if err := s.admin.Call(t.Context(), op, nil); model.CodeOf(err) != model.Invalid {
			t.Errorf("trial %s: %v", trial, err)
		}
	}

	var change model.ChangeView
	s.call(s.admin, upgrade, &change)
	s.call(s.admin, reenroll, nil)
	if c, ok := state.Get[model.Change](s.db.Local(), change.UUID); !ok ||
		c.Description != "Upgrade the agent to version 2.0" || !c.Done || !c.Canceled {
		t.Errorf("the change is %+v", c)
	}

	if err := s.admin.Call(t.Context(), upgrade, nil); model.CodeOf(err) != model.Conflict {
		t.Errorf("upgrade without an agent: %v", err)
	}
}
