package usage_test

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/tenant/usage"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// world has a clock that stands still. It begins at 10:30 on its first day.
type world struct {
	*coretest.World
	first, now time.Time
	hosts      []string
}

func newWorld(t *testing.T) *world {
	w := &world{World: coretest.New(t), first: time.Now().UTC().Truncate(usage.Day).Add(2 * usage.Day)}
	w.now = w.first.Add(10*time.Hour + 30*time.Minute)
	w.DB.SetClock(func() time.Time { return w.now })
	return w
}

// step runs the duty like a new leader, which has no memory.
func (w *world) step(periodic bool) {
	w.T.Helper()
	w.Must((&usage.Recorder{Store: w.DB}).Step(w.T.Context(), state.NewWatchSet(), periodic))
}

// setHosts creates and deletes hosts until there are n.
func (w *world) setHosts(n int) {
	w.T.Helper()
	for len(w.hosts) < n {
		w.Do(func(tx *state.Tx) error {
			h, err := orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{Name: model.NewID()})
			w.hosts = append(w.hosts, h.ID)
			return err
		})
	}

	for ; len(w.hosts) > n; w.hosts = w.hosts[1:] {
		w.Do(func(tx *state.Tx) error { return orchestrate.DeleteHost(tx, w.Org, w.hosts[0]) })
	}

	w.step(false)
}

func (w *world) countChange() {
	w.Do(func(tx *state.Tx) error { return usage.CountChange(tx, w.Org) })
}

func (w *world) days(orgID string) []model.Usage {
	return usage.OfOrganization(w.DB.Local(), orgID, usage.Period{
		From: w.first.Add(-usage.Day),
		To:   w.now.Truncate(usage.Day).Add(usage.Day),
	})
}

// expect checks host-hours, peak hosts and changes of each day.
func (w *world) expect(want ...string) {
	w.T.Helper()
	var got []string
	for _, d := range w.days(w.Org) {
		got = append(got, fmt.Sprint(d.HostHours, d.PeakHosts, d.Changes))
	}

	if !slices.Equal(got, want) {
		w.T.Errorf("got %q, want %q", got, want)
	}
}

func TestEachHourCountsWithItsLargestNumberOfHosts(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.setHosts(2)
	w.setHosts(5)
	w.setHosts(3)
	w.countChange()
	w.expect("5 5 1")
	w.now = w.now.Add(2 * time.Hour)
	w.expect("11 5 1")
	w.now = w.now.Add(2 * usage.Day)
	w.expect("44 5 1", "72 3 0", "39 3 0")
	w.setHosts(1)
	w.countChange()
	w.now = w.now.Add(time.Hour)
	w.expect("44 5 1", "72 3 0", "40 3 1")
	w.DB.Restore(t, w.DB.Save(t))
	w.step(false)
	w.expect("44 5 1", "72 3 0", "40 3 1")
}

func TestIdleOrganizationCausesNoCommit(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.setHosts(2)
	before := w.DB.Local().Index()
	for range 100 {
		w.now = w.now.Add(time.Hour)
		w.step(true)
	}

	if after := w.DB.Local().Index(); after != before {
		t.Errorf("the index went from %d to %d", before, after)
	}
}

func TestBytesAreThePeakOfThePeriodicSamples(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.step(false)
	small := state.StoredBytes(w.DB.Local(), w.Org)
	app := w.App(coretest.NginxApp)
	large := state.StoredBytes(w.DB.Local(), w.Org)
	w.step(false)
	if got := w.days(w.Org)[0].Bytes; got != small || small == 0 || large <= small {
		t.Fatalf("a new leader reports %d of %d and %d", got, small, large)
	}

	w.step(true)
	w.Do(func(tx *state.Tx) error { return orchestrate.DeleteApplication(tx, w.Org, app) })
	w.step(true)
	w.now = w.now.Add(usage.Day)
	if days := w.days(w.Org); days[0].Bytes != large ||
		days[1].Bytes != state.StoredBytes(w.DB.Local(), w.Org) || days[1].Bytes >= large {
		t.Errorf("%+v", days)
	}
}

func TestChangeCountsOnceWhenItIsSent(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	host := w.Enroll("a", "web1")
	w.Finish(host)
	w.step(false)
	c := w.Draft(host, 1)
	w.expect("1 1 0")
	w.Order(host, "first")
	w.Do(func(tx *state.Tx) error { // as after a restore, if the agent never got the order
		state.Delete[model.Order](tx, "first")
		return nil
	})

	if o := w.Order(host, "second"); o == nil || o.ChangeID != c.ID {
		t.Fatalf("the second order is %+v", o)
	}

	w.expect("1 1 1")
}

func TestUsageOutlivesItsOrganizationForALimitedTime(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.setHosts(2)
	w.now = w.now.Add(usage.Day)
	var second string
	w.Do(func(tx *state.Tx) error { return orchestrate.DeleteOrganization(tx, w.Org) })
	w.now = w.now.Add(3 * time.Hour)
	w.Do(func(tx *state.Tx) error {
		o, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "Demo"}, "", false)
		second = o.ID
		return err
	})

	w.step(true)
	w.expect("28 2 0", "22 2 0")
	all, err := usage.All(w.DB.Local(), "Demo", usage.Period{From: w.first, To: w.now})
	if own := w.days(second); len(own) != 1 || own[0].HostHours != 0 || own[0].Deleted || err != nil || len(all) != 3 ||
		!all[0].Deleted || all[0].Organization != "Demo" {
		t.Errorf("the new organization has %+v, and the site %+v, %v", own, all, err)
	}

	w.now = w.now.Add((usage.RetentionDays - 1) * usage.Day)
	w.step(true)
	w.expect("28 2 0", "22 2 0")
	w.now = w.now.Add(usage.Day)
	w.step(true)
	w.expect()
	if left := state.Keys[model.UsageRow](w.DB.Local(), model.ObjectsOf(w.Org)); len(left) > 0 {
		t.Errorf("left are %v", left)
	}
}

func TestOldestDaysAreDeleted(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	for range usage.RetentionDays + 10 {
		w.now = w.now.Add(usage.Day)
		w.countChange()
	}

	if days := w.days(w.Org); len(days) != usage.RetentionDays+1 || days[0].Changes != 1 {
		t.Errorf("%d days, from %+v", len(days), days[0])
	}
}

func TestClockThatIsSetBackLosesNoChange(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.setHosts(2)
	w.countChange()
	right := w.now.Add(time.Hour)
	for range 2 {
		w.now = w.now.AddDate(10, 0, 0)
		w.countChange()
		w.step(true)
	}

	w.now = right
	reset, err := w.DB.Store().NewEpoch(state.EpochOptions{Time: right, ResetTime: true})
	w.Must(err)
	var snapshot bytes.Buffer
	w.Must(reset.Write(&snapshot))
	w.Must(w.DB.Store().Restore(&snapshot))
	w.step(false)
	w.expect("4 2 3")
}
