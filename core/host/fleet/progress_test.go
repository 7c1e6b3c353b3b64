package fleet_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestProgressIsShownToThoseWhoMaySeeTheSecretsOfTheChange(t *testing.T) {
	t.Parallel()
	f := &seededFleet{World: coretest.New(t)}
	hostID := f.Enroll("a1", "h1")
	f.Connected("a1", true)
	f.App(`{"format": 2, "name": "a", "parameters": [{"key": "token", "value": "sesame", "schema": {"secret": true}}],
		"files": [{"name": "a", "path": "/a", "content": "${token}"}, {"name": "b", "path": "/b", "content": "x"}]}`)
	f.Do(f.Install(hostID, "a"))
	f.Order(hostID, "o1")

	const undoing = "Step 1 of 2: undoing the change, because file /a failed"
	for _, c := range []struct {
		progress model.OrderProgress
		want     string
	}{
		{model.OrderProgress{Reached: 1}, "Step 2 of 2: "},
		{model.OrderProgress{Reached: 2, Undoing: true, FailedStep: new(0)}, undoing},
		{model.OrderProgress{Reached: 2}, undoing}, // it arrives late
	} {
		f.Do(func(tx *state.Tx) error { return agents.RecordProgress(tx, "a1", "o1", c.progress) })
		host := f.current().All()[0]
		if got := host.SummaryFor(resolve.SeeAll).Reason; !strings.HasPrefix(got, c.want) {
			t.Errorf("the reason is %q, want %q", got, c.want)
		}

		if got := host.SummaryFor(func(_ model.Owner, secret bool) bool { return !secret }).Reason; got != "Running a change" {
			t.Errorf("a reader without secrets sees %q", got)
		}
	}
}
