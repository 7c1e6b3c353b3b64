package coretest_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/drift"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/core/tenant/usage"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// duty is one round of a duty of the leader.
type duty struct {
	name string
	// perIdle is how many rows and keys it may read for an idle organization. It is 0 for what runs after writes, or every
	// few seconds.
	perIdle int
	step    func() error
}

func dutiesOf(s *coretest.Site) []duty {
	ctx := s.T.Context()
	db := s.DB
	reporter := fleet.NewReporter(db, &fleet.Index{})
	recorder := usage.Recorder{Store: db}
	changes := delivery.NewChangeCleaner(db,
		delivery.ChangeRetention{Expiry: time.Hour, Age: 24 * time.Hour, Max: 1000}, db.Now)
	lister := delivery.NewHostLister(db)
	kept := notify.LogLimits{AuditBytes: 1 << 20, AuditAge: 24 * time.Hour}
	var rollouts rollout.Cleaner
	var logs state.LogCompactor
	var runsAt state.Position
	deleted := func(_ int, _ time.Duration, err error) error { return err }
	return []duty{
		{"host states", 0, func() error { return coretest.Err(reporter.Step(ctx, db.Local())) }},
		{"usage of hosts", 0, func() error { return recorder.Step(ctx, state.NewWatchSet(), false) }},
		{"plans", 0, func() error {
			_, _, err := delivery.NewPlanner(db).Step(ctx)
			return err
		}},
		{"rollouts", 0, func() error { return coretest.Err(s.Runner().Step(ctx, state.NewWatchSet())) }},
		{"retries", 0, func() error { return coretest.Err(rollout.Retrier{Store: db}.Step(ctx, state.NewWatchSet())) }},
		{"lists of hosts", 0, func() error { return lister.Step(ctx) }},
		{"waivers", 0, func() error { return coretest.Err(drift.Step(ctx, db, state.NewWatchSet())) }},
		{"jobs", 0, func() error {
			workflow.Due(db.Local(), db.Now())
			return nil
		}},
		{"deletions", 0, func() error { return coretest.Err(orchestrate.NewDeleter(db).Step(ctx)) }},
		{"expired changes", 0, func() error { return coretest.Err(changes.Expire(ctx)) }},
		{"old requests", 0, func() error { return deleted(orchestrate.DeleteOldRequests(ctx, db)) }},
		{"old timelines", 0, func() error { return deleted(machines.DeleteOldTimelines(ctx, db)) }},
		{"old keys", 0, func() error { return agents.DeleteOldSealingKeys(ctx, db, db.Local()) }},
		{"old runs", 1, func() error {
			since := runsAt
			runsAt = db.Local().Position()
			return inventory.CleanRuns(ctx, db, db.Local(), since)
		}},
		{"old rollouts", 1, func() error { return deleted(rollouts.DeleteOld(ctx, db)) }},
		{"usage of bytes", 2, func() error { return recorder.Step(ctx, state.NewWatchSet(), true) }},
		{"logs", 2, func() error { return coretest.Err(logs.Compact(ctx, db, db.Local(), kept.RetentionOf(db.Local()))) }},
		{"old versions", 2, func() error {
			return inventory.CleanVersions(ctx, db, db.Local(), inventory.DefaultRetention())
		}},
		{"old changes", 3, func() error { return coretest.Err(changes.DeleteOld(ctx)) }},
	}
}

// costOfDuties returns the cost of each duty's first round, and of a round after one organization has gained a host.
func costOfDuties(t *testing.T, idle int) (all []duty, first, later []statetest.Cost) {
	s := coretest.NewSite(t, 1)
	start := time.Now().Truncate(24 * time.Hour).Add(24*time.Hour + time.Minute)
	s.DB.SetClock(func() time.Time { return start })
	for i := range idle {
		s.Do(func(tx *state.Tx) error {
			o, err := orchestrate.CreateOrganization(tx, model.Organization{Name: fmt.Sprint("idle", i)}, "", false)
			s.Must(err)
			env, err := orchestrate.CreateEnvironment(tx, o.ID, model.Environment{Name: "Prod"})
			s.Must(err)
			s.Must(coretest.Err(orchestrate.CreateHost(tx, o.ID, env.ID, model.Host{Name: "web1"})))
			return notify.AuditRead(tx, o.ID, model.AuditRecord{})
		})
	}

	all = dutiesOf(s)
	round := func() (costs []statetest.Cost) {
		for _, d := range all {
			costs = append(costs, s.DB.Measure(func() { s.Must(d.step()) }))
		}

		start = start.Add(16 * time.Minute) // sweeps and samples are due
		return costs
	}

	first = round()
	round() // records the bytes of the first one
	s.Enroll("new", "new")
	return all, first, round()
}

func TestIdleOrganizationsCostDutiesNextToNothing(t *testing.T) {
	t.Parallel()
	const few, more = 20, 80
	all, first, later := costOfDuties(t, few)
	_, firstOfMore, laterOfMore := costOfDuties(t, more)
	for i, d := range all {
		if firstOfMore[i].Total > first[i].Total*more/few {
			t.Errorf("%s grows faster than the organizations on a new leader: %+v, then %+v", d.name, first[i], firstOfMore[i])
		}

		// Entries of the change history are counted only if the lookups were not cheaper.
		grown := laterOfMore[i].Total - laterOfMore[i].Reads["_changes"] - later[i].Total + later[i].Reads["_changes"]

		// The division ignores a few reads for the busy organization. Its hosts have random IDs, which decide whether
		// they share a history log.
		if grown/(more-few) > d.perIdle || laterOfMore[i].Commits != later[i].Commits {
			t.Errorf("%s works for idle organizations: %+v with %d, and %+v with %d",
				d.name, later[i], few, laterOfMore[i], more)
		}
	}
}
