package agents_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// watchedHost is a host with the agent a1, in an organization whose only channel subscribes to one event.
type watchedHost struct {
	*coretest.World
	id string
}

func newWatchedHost(t *testing.T, event string) watchedHost {
	t.Parallel()
	w := coretest.New(t)
	host := watchedHost{w, w.Enroll("a1", "h1")}
	w.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.NotificationChannels().Create(tx, w.Org, w.Org, model.NotificationChannel{
			Channel:         "email",
			Value:           `{"to": "ops@example.org"}`,
			NotifiableViews: []model.NotifiableView{{ActionType: event, Active: true}},
		}, true))
	})

	return host
}

// expectAfter lets some time pass, and checks the beginnings of all notices so far.
func (h watchedHost) expectAfter(d time.Duration, want ...string) {
	h.T.Helper()
	h.Advance(d)
	h.Must(agents.ReportOffline(h.T.Context(), h.DB, h.DB.Local().WithTime(h.DB.Now())))

	notices := state.List[model.Delivery](h.DB.Local(), model.AllDeliveries)
	slices.SortFunc(notices, func(a, b *model.Delivery) int { return a.Time.Compare(b.Time) })
	var got []string
	for _, notice := range notices {
		text, _, _ := strings.Cut(notice.Text, ":")
		got = append(got, text)
	}

	if !slices.Equal(got, want) {
		h.T.Fatalf("the notices are %q, want %q", got, want)
	}
}

const (
	offlineNotice = "the host is offline"
	onlineNotice  = "the host is online again"
)

func TestHostIsReportedOfflineOnceAfterFiveMinutes(t *testing.T) {
	for _, event := range []string{"offline", model.NoticeAgent} {
		t.Run(event, func(t *testing.T) {
			h := newWatchedHost(t, event)
			h.Connected("a1", false)
			h.expectAfter(8 * time.Second)
			h.Connected("a1", true)
			h.expectAfter(time.Hour)

			h.Connected("a1", false)
			h.expectAfter(4 * time.Minute)
			h.expectAfter(time.Minute, offlineNotice)
			h.expectAfter(time.Hour, offlineNotice)
			h.Connected("a1", true)
			h.expectAfter(time.Second, offlineNotice, onlineNotice)
			h.Connected("a1", false)
			h.expectAfter(5*time.Minute, offlineNotice, onlineNotice, offlineNotice)
		})
	}
}

func TestPlannedRebootIsReportedOnlyIfTheHostStaysAway(t *testing.T) {
	h := newWatchedHost(t, "offline")
	h.Do(func(tx *state.Tx) error {
		host, _ := state.Get[model.HostRow](tx, h.id)
		return coretest.Err(orchestrate.Reboot(tx, host, patch.Reboot{Seconds: 15 * 60}))
	})

	h.Order(h.id, "o1")
	h.Connected("a1", false)
	h.expectAfter(14 * time.Minute)
	h.expectAfter(2*time.Minute, offlineNotice)
}

func TestRebootThroughThePlatformIsReportedOnlyIfItFails(t *testing.T) {
	h := newWatchedHost(t, "offline")
	machine, _ := state.Get[model.MachineRow](h.DB.Local(), h.id)
	putWork := func(hasFailed bool) {
		work := model.MachineWork{MachineID: machine.ID, OrgID: h.Org, HostID: h.id, Do: model.ActionReboot}
		work.Failed = hasFailed
		h.Do(func(tx *state.Tx) error { return state.Put(tx, &work) })
	}

	putWork(false)
	h.Connected("a1", false)
	h.expectAfter(6 * time.Minute)
	putWork(true)
	h.expectAfter(time.Second, offlineNotice)
}
