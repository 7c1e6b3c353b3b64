package orchestrate_test

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// The audit log stays until it is too old; other logs are deleted.
func TestLogsOfADeletedOrganization(t *testing.T) {
	t.Parallel()
	db := statetest.New(t, orchestrate.Tables()...)
	now := time.Now()
	db.SetClock(func() time.Time { return now })
	do := func(f func(tx *state.Tx) error) {
		t.Helper()
		if err := db.Update(t.Context(), f); err != nil {
			t.Fatal(err)
		}
	}

	do(func(tx *state.Tx) error {
		return state.Put(tx, &model.OrganizationRow{ID: "A", Name: "acme", AccessKey: "a"})
	})
	for _, org := range []string{"A", "B"} {
		do(func(tx *state.Tx) error {
			for _, log := range []string{
				model.NotificationLogOf(org), model.AgentLogOf(org), model.OtherLogOf(org), model.DeliveryLogOf(org, "h"),
			} {
				if err := notify.Log(tx, log, "", "", "hello"); err != nil {
					return err
				}
			}

			return notify.Audit(tx, org, model.AuditRecord{Actor: "ann", Message: "did it"})
		})
	}

	do(func(tx *state.Tx) error {
		return notify.Audit(tx, "", model.AuditRecord{Actor: "ann", Message: "did it"})
	})
	kept := notify.LogLimits{AuditBytes: 1 << 20, AuditAge: 100 * time.Hour}
	tidy := func() []string {
		t.Helper()
		if _, err := new(state.LogCompactor).Compact(t.Context(), db, db.Local(), kept.RetentionOf(db.Local())); err != nil {
			t.Fatal(err)
		}

		return state.Logs(db.Local())
	}

	if got := tidy(); !slices.Equal(got, []string{
		"agent/A", "audit/A", "audit/B", "audit/site", "notification/A", "other/A",
	}) {
		t.Errorf("at first there are %q", got)
	}

	now = now.Add(101 * time.Hour)
	if got := tidy(); !slices.Equal(got, []string{"agent/A", "audit/A", "audit/site", "notification/A", "other/A"}) {
		t.Errorf("later there are %q", got)
	}
}

// Enrollment, presence, drift and failed changes are logged once each.
func TestHostLogs(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.DB.SetClock(time.Now)
	h := w.Enroll("a1", "h1")
	presence := func(up bool) {
		t.Helper()
		w.Do(func(tx *state.Tx) error {
			return agents.RecordPresence(tx, []agents.Transition{{AgentID: "a1", Up: up}})
		})
	}

	presence(true) // it is so already
	presence(false)
	presence(false)
	presence(true)
	w.App(`{"name": "web", "services": [{"name": "httpd", "enabled": true}]}`)
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.Org, h, model.ApplicationContext{Application: "web"})
		return err
	})

	w.Order(h, "o1")
	for range 2 {
		w.Reply("a1", "o1", agents.StepOutcome{Step: 0, Error: "no"})
	}

	drift := model.Origin{Application: "web", Type: "services", Name: "httpd"}
	for range 2 {
		w.Do(func(tx *state.Tx) error {
			return agents.PutDrift(tx, h, drift, coretest.Value(`{"running":true}`), coretest.Value(`{"running":false}`))
		})
	}

	for range 2 {
		w.Do(func(tx *state.Tx) error { return agents.ClearDrift(tx, h, drift) })
	}

	lines := func(log string) (all []string) {
		state.ReadLog(w.DB.Local(), log, state.LogRange{}, func(l state.LogRecord) bool {
			var rec model.LogRecord
			if err := json.Unmarshal(l.Data, &rec); err != nil || rec.HostID != h || rec.EnvID == "" {
				t.Errorf("%s: %v", l.Data, err)
			}

			all = append(all, rec.Message)
			return true
		})

		return all
	}

	if got := lines(model.AgentLogOf(w.Org)); !slices.Equal(got, []string{
		"Default/h1: a machine enrolled",
		"Default/h1: the agent is disconnected",
		"Default/h1: the agent is connected",
	}) {
		t.Errorf("the agents' log: %q", got)
	}

	got := lines(model.NotificationLogOf(w.Org))
	if len(got) != 3 || !strings.Contains(got[0], " of application web: ") ||
		!strings.HasPrefix(got[1], "Default/h1: applications/web/services/httpd has drifted: service httpd: ") ||
		got[2] != "Default/h1: applications/web/services/httpd is in sync again" {
		t.Errorf("notices: %q", got)
	}
}

// BenchmarkAudit measures what an audit record adds to a write of a setting.
func BenchmarkAudit(b *testing.B) {
	for _, audited := range []bool{false, true} {
		b.Run(map[bool]string{false: "plain", true: "audited"}[audited], func(b *testing.B) {
			db := statetest.New(b, orchestrate.Tables()...)
			var org string
			if err := db.Update(b.Context(), func(tx *state.Tx) error {
				o, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "acme"}, "", false)
				org = o.ID
				return err
			}); err != nil {
				b.Fatal(err)
			}

			owner := model.Owner{Level: model.LevelOrganization, OrgID: org, ID: org}
			for n := 0; b.Loop(); n++ {
				err := db.Update(b.Context(), func(tx *state.Tx) error {
					row := &model.SettingRow{ID: "s", Owner: owner, Name: "port", Version: n, Value: coretest.Value(strconv.Itoa(n))}
					if err := state.Put(tx, row); err != nil || !audited {
						return err
					}

					return notify.Audit(tx, org, model.AuditRecord{
						Actor:   "ann",
						Kind:    model.ActorUser,
						Address: "192.0.2.1",
						Request: "0123456789abcdef",
						Action:  "settings.update",
						Object:  "organizations/acme/settings/port",
						Message: "updated settings/port",
					})
				})
				if err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
