package rollout_test

import (
	"testing"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// describeHost returns the document of a host, its applications and its last change.
func describeHost(s *coretest.Site, name string) []any {
	s.T.Helper()
	view := s.DB.Local()
	id := s.IDs[name]
	changes := agents.ByNumber(state.List[model.Change](view, model.ChangesOf(id)))
	docs := []any{s.HostDoc(id), changes[len(changes)-1].Description}
	for _, c := range lookup.Installations(view, s.Org, id) {
		docs = append(docs, document.ApplicationContext(view, c, lookup.Show{}))
	}

	return docs
}

func TestActionsOnASelectionAndTheirReverts(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	prod := s.Environment("Prod")
	s.App(`{"name": "db", "packages": [{"name": "pg"}]}`)
	s.Set(s.Context(s.IDs["h01"], "web"), coretest.PlainSetting("port", `"70"`))
	const ownPort = `"key":"port","value":"70"`
	for _, c := range []struct{ fields, done, undone string }{
		{`"action": "install", "application": "db"`, "Install application db", `"applications":["web"]`},
		{`"action": "remove", "application": "web"`, "Uninstall", ownPort},
		{`"action": "set", "application": "web", "key": "port", "value": "71"`, "port changed", ownPort},
		{`"action": "move", "environment": "Prod"`, `"environment":"Prod"`, `"environment":"Default"`},
		{`"action": "label", "labels": {"tier": "web"}`, `"tier":"web"`, `null,"applications"`},
		{fields: `"action": "reapply"`, done: "Reapply the desired state"},
		{fields: `"action": "handler", "application": "web", "handler": "reload"`, done: "Run handler reload"},
		{
			fields: `"action": "service", "application": "web", "name": "nginx", "verb": "restart"`,
			done:   "Restart service nginx of",
		},
		{
			fields: `"action": "package", "application": "web", "name": "nginx", "verb": "update"`,
			done:   "Update package nginx",
		},
		{fields: `"action": "upgrade"`, done: "Upgrade the agent"},
		{fields: `"action": "pause", "for": "2h", "reason": "disks"`, done: `"reason":"disks","by":"admin"`},
	} {
		id := s.Act(waves{}, c.fields)
		s.Expect(id, "succeeded", counts{Succeeded: 2})
		s.ExpectJSON(describeHost(s, "h01"), c.done)
		if c.undone == "" {
			expectNoRevert(s, id, "does not change the desired state")
			continue
		}

		s.Expect(s.Revert(id), "succeeded", counts{Succeeded: 2})
		s.ExpectJSON(describeHost(s, "h01"), c.undone, ownPort)
	}

	s.Report("h01", "web", "files/site.conf", `{"mode": "0600"}`, model.Correction{})
	fix := s.Act(waves{}, `"action": "reapply-drift", "resource": "applications/web/files/site.conf"`)
	s.Expect(fix, "running", counts{Pending: 1, Skipped: 1})
	s.Act(waves{}, `"action": "resume"`)
	s.Expect(fix, "succeeded", counts{Succeeded: 1, Skipped: 1})

	s.Do(func(tx *state.Tx) error {
		h, err := orchestrate.CreateHost(tx, s.Org, prod, model.Host{Name: "h01"})
		if err == nil {
			s.IDs["namesake"] = h.ID
		}

		return err
	})

	s.Names = append(s.Names, "namesake")
	s.Expect(s.Act(waves{}, `"action": "move", "environment": "Prod"`), "failed",
		counts{Succeeded: 1, Failed: 1, Skipped: 1})
}

func TestActionsThatAreCanceledNeverRun(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	for _, batch := range []string{"", "1"} {
		s.SetOnline("h00", false)
		id := s.Act(waves{Batch: batch}, `"action": "reapply"`)
		s.Expect(id, "running", counts{Succeeded: 1, Pending: 1})
		control(s, id, rollout.VerbCancel)
		s.SetOnline("h00", true)
		s.Work() // before the leader has noticed
		s.Expect(id, "canceled", counts{Succeeded: 1, Canceled: 1})
	}

	s.ExpectFiles("h00")
}

func TestActionsAndTheirRevertsKeepLaterEdits(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	s.Environment("Prod")
	h := s.IDs["h01"]
	for _, c := range []struct {
		fields string
		edit   coretest.Write
	}{
		{`"action": "set", "key": "limits", "value": {"b": "<", "a": 1.0}`,
			s.PutSetting(s.Owner(model.LevelHost, h), "limits", "2")},
		{`"action": "label", "labels": {"tier": "web"}`, s.UpdateHost(h, `{"labels": {"tier": "db"}}`)},
	} {
		id := s.Act(waves{}, c.fields)
		s.Settle()
		s.Begin(waves{}, c.edit)
		s.Expect(s.Revert(id), "succeeded", counts{Succeeded: 1, Skipped: 1})
	}

	id := s.Act(waves{Batch: "1"}, `"action": "remove", "application": "web"`)
	s.Lead()
	s.Begin(waves{}, s.UpdateHost(h, `{"environment": "Prod"}`))
	s.Expect(id, "canceled", counts{Succeeded: 1, Canceled: 1})
}

func TestInvalidActionsAreRefusedBeforeTheyBegin(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	for fields, want := range map[string]string{
		`"action": "revert"`:                                                    "specify one of",
		`"action": "install"`:                                                   "application is missing",
		`"action": "set", "key": "port"`:                                        "value is missing",
		`"action": "remove", "application": "wbe"`:                              "does not exist",
		`"action": "handler", "application": "web", "handler": "x"`:             "has no handler",
		`"action": "power", "verb": "destroy"`:                                  "verb is",
		`"action": "pause", "for": "-1h"`:                                       "length of the pause",
		`"action": "label", "labels": {"a b": "c"}`:                             "is invalid",
		`"action": "reapply-drift", "resource": "applications/web/files/other"`: "has no resource",
	} {
		s.Refused(model.Invalid, want, func(tx *state.Tx) error {
			_, _, err := s.Start(tx, waves{}, fields)
			return err
		})
	}
}
