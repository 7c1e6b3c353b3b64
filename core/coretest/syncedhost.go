package coretest

import (
	"fmt"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Synced is a world with one host in sync, whose agent "a1" is connected. No handler writes the files of its
// application.
type Synced struct {
	*World
	AppID, HostID string
	At            model.Owner // the host
}

// NewSynced returns a Synced whose host h1 has the application site.
func NewSynced(t *testing.T) *Synced {
	t.Helper()
	w := &Synced{World: New(t)}
	w.AppID = w.App(`{"name": "site", "services": [{"name": "httpd", "enabled": true}],
		"files": [{"name": "a", "path": "/etc/a"}, {"name": "b", "path": "/etc/b"}],
		"parameters": [{"name": "port", "key": "port", "value": 80}],
		"handlers": [{"on": ["port"], "do": [{"action": "restart", "resource": "service://httpd"}]}]}`)
	w.Content(w.AppID, "a", "port ${port}\nname ${name!}\n")
	w.Content(w.AppID, "b", "<#if port gt 1000>high</#if>\n")
	w.HostID = w.Enroll("a1", "h1")
	w.At = w.Owner(model.LevelHost, w.HostID)
	w.Online(true)
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.Org, w.HostID, model.ApplicationContext{Application: "site"})
		return err
	})

	w.Expect("UPDATING PENDING")
	w.Finish(w.HostID)
	w.Expect(InSync)
	return w
}

// InSync is the Status of a host that has nothing to apply.
const InSync = "READY IN_SYNC"

// Online records whether the agent is connected.
func (w *Synced) Online(up bool) {
	w.Do(func(tx *state.Tx) error {
		return agents.RecordPresence(tx, []agents.Transition{{AgentID: "a1", Up: up}})
	})
}

// Save writes a setting without handlers.
func (w *Synced) Save(o model.Owner, s model.Setting) {
	w.T.Helper()
	w.Do(func(tx *state.Tx) error {
		return orchestrate.BulkSettings(tx, o, []model.Setting{s}, true, delivery.Trigger{})
	})
}

// Status returns state, sync and the sentences of a host.
func (w *Synced) Status(host string, see resolve.See) string {
	h, _ := state.Get[model.HostRow](w.DB.Local(), host)
	doc := document.Sync(w.DB.Local(), h, see)
	out := fmt.Sprint(document.HostState(w.DB.Local(), host), " ", doc.Sync)
	for _, r := range doc.Resources {
		out += "; " + r.Message
	}

	return out
}

// Expect stops the test unless the host's Status is want.
func (w *Synced) Expect(want string) {
	w.T.Helper()
	if got := w.Status(w.HostID, resolve.SeeAll); got != want {
		w.T.Fatalf("the host is %q, want %q", got, want)
	}
}

// Reapply queues a change that applies the host's entire desired state.
func (w *Synced) Reapply() {
	w.T.Helper()
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.Reapply(tx, w.Org, w.HostID)
		return err
	})
}

// Repair applies the host's entire desired state, and expects the host to be in sync afterwards.
func (w *Synced) Repair() {
	w.T.Helper()
	w.Reapply()
	w.Finish(w.HostID)
	w.Expect(InSync)
}

// DeleteChanges deletes the changes of the host.
func (w *Synced) DeleteChanges() {
	w.Do(func(tx *state.Tx) error { return delivery.DeleteChanges(tx, w.Org, w.HostID, false) })
}
