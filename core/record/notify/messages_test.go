package notify_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// site is a store with an organization, a webhook for events of environments, and a channel for errors.
type site struct {
	t   *testing.T
	db  *statetest.DB
	org string
	now time.Time
}

func newSite(t *testing.T) *site {
	t.Helper()
	s := &site{t: t, db: statetest.New(t, orchestrate.Tables()...), now: time.Now()}
	s.db.SetClock(func() time.Time { return s.now })
	s.do(func(tx *state.Tx) error {
		o, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "acme"}, "", false)
		if err != nil {
			return err
		}

		s.org = o.ID
		hook := model.Webhook{Name: "hook", ServerName: "hooks.example.org", Path: "/in", Events: []string{"environment.*"}}
		if _, err := orchestrate.Webhooks().Create(tx, s.org, s.org, hook, true); err != nil {
			return err
		}

		channel := model.NotificationChannel{
			Name:            "ops",
			Channel:         "mail",
			Value:           `{"to": "ops@example.org"}`,
			NotifiableViews: []model.NotifiableView{{ActionType: model.NoticeError, Active: true}},
		}

		_, err = orchestrate.NotificationChannels().Create(tx, s.org, s.org, channel, true)
		return err
	})

	s.enqueueEvents()
	return s
}

func (s *site) do(fn func(tx *state.Tx) error) {
	s.t.Helper()
	if err := s.db.Update(context.Background(), fn); err != nil {
		s.t.Fatal(err)
	}
}

// enqueueEvents processes the events since its last call.
func (s *site) enqueueEvents() {
	s.t.Helper()
	view := s.db.Local()
	s.do(func(tx *state.Tx) error {
		_, _, err := notify.EnqueueEvents(tx, view)
		return err
	})
}

// settings creates n settings of an organization, each of which is an event.
func (s *site) settings(org string, n int) {
	s.t.Helper()
	for from := 0; from < n; from += 500 {
		s.do(func(tx *state.Tx) error {
			for i := from; i < min(from+500, n); i++ {
				o := model.Owner{Level: model.LevelOrganization, OrgID: org, ID: org}
				if _, err := orchestrate.CreateSetting(tx, o, model.Setting{Key: fmt.Sprint("k", i), Value: []byte("1")},
					delivery.Trigger{}); err != nil {
					return err
				}
			}

			return nil
		})
	}
}

// environment creates an environment, which is an event for the webhook.
func (s *site) environment(name string) {
	s.t.Helper()
	s.do(func(tx *state.Tx) error {
		_, err := orchestrate.CreateEnvironment(tx, s.org, model.Environment{Name: name})
		return err
	})

	s.enqueueEvents()
}

func (s *site) due() []notify.Message {
	due, _, _ := notify.DueMessages(s.db.Local())
	return due
}

// attempt records an attempt; an empty failure is a success.
func (s *site) attempt(m notify.Message, failure string) {
	s.t.Helper()
	s.do(func(tx *state.Tx) error { return notify.RecordAttempt(tx, &m, model.DeliveryRecord{Error: failure}, 0) })
}

func (s *site) health() notify.Health {
	s.t.Helper()
	h, err := notify.WebhookHealth(s.db.Local(), s.org, "hook")
	if err != nil {
		s.t.Fatal(err)
	}

	return h
}

func TestWebhookGetsOnlyEventsThatItWants(t *testing.T) {
	s := newSite(t)
	s.do(func(tx *state.Tx) error {
		_, err := orchestrate.CreateApplication(tx, s.org, model.Application{Name: "web"})
		return err
	})

	s.enqueueEvents()
	s.environment("one")
	due := s.due()
	if len(due) != 1 || due[0].Deliveries[0].Kind != "environment.created" ||
		due[0].Organization != "acme" || due[0].Webhook == nil {
		t.Errorf("due: %+v", due)
	}
}

// TestOtherEventsDoNotStopWebhooks writes more events that no webhook wants than one call reads, in few commits.
func TestOtherEventsDoNotStopWebhooks(t *testing.T) {
	s := newSite(t)
	s.settings(s.org, 3000)
	s.environment("one")
	for range 5 {
		s.enqueueEvents()
	}

	if due := s.due(); len(due) != 1 {
		t.Errorf("due: %+v", due)
	}
}

// TestFloodOfEventsDelaysNoOtherOrganization has an organization whose webhook wants all events, and that writes very
// many.
func TestFloodOfEventsDelaysNoOtherOrganization(t *testing.T) {
	s := newSite(t)
	busy := ""
	s.do(func(tx *state.Tx) error {
		o, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "busy"}, "", false)
		if err != nil {
			return err
		}

		busy = o.ID
		_, err = orchestrate.Webhooks().Create(tx, busy, busy,
			model.Webhook{Name: "all", ServerName: "hooks.example.org", Path: "/", Events: []string{"*"}}, true)
		return err
	})

	s.enqueueEvents()
	s.settings(busy, 15_000)
	s.environment("one")
	calls := 0
	for calls = 1; !slices.ContainsFunc(s.due(), func(m notify.Message) bool {
		return m.Organization == "acme"
	}); calls++ {
		if calls == 50 {
			t.Fatal("the event of the other organization still waits after 50 commits")
		}

		s.enqueueEvents()
	}

	t.Logf("%d commits", calls)
}

func TestFailedMessageIsSentAgainUnderItsIDUntilItSucceeds(t *testing.T) {
	s := newSite(t)
	s.environment("one")
	first := s.due()[0]
	s.attempt(first, "it answered 503")
	pending := s.due()
	health := s.health()
	if len(pending) != 0 || health.Waiting != 1 || health.Failing == nil || health.Failing.Error != "it answered 503" {
		t.Fatalf("after a failure: due %+v, health %+v", pending, health)
	}

	s.now = s.now.Add(time.Minute)
	s.environment("two") // the store's time goes on with a write
	again := s.due()
	if len(again) != 2 || again[1].ID != first.ID { // the new event goes first
		t.Fatalf("due again: %+v, first was %s", again, first.ID)
	}

	s.attempt(again[1], "")
	if h := s.health(); h.Waiting != 1 || h.Failing != nil {
		t.Errorf("after a success: %+v", h)
	}
}

func TestWebhookThatFailsForDaysIsDisabledUntilItIsUpdated(t *testing.T) {
	s := newSite(t)
	s.environment("one")
	s.attempt(s.due()[0], "refused")
	s.now = s.now.Add(6 * 24 * time.Hour)
	s.environment("two")
	s.attempt(s.due()[0], "refused")
	if h := s.health(); h.Failing == nil || !h.Failing.Disabled {
		t.Fatalf("after six days: %+v", h.Failing)
	}

	if due, orphaned, _ := notify.DueMessages(s.db.Local()); len(due) != 0 || len(orphaned) != 2 {
		t.Errorf("a disabled webhook: %d due, %d orphaned", len(due), len(orphaned))
	}

	s.do(func(tx *state.Tx) error {
		_, err := orchestrate.Webhooks().Update(tx, s.org, s.org, "hook", []byte(`{"description": "fixed"}`), true)
		return err
	})

	if h := s.health(); h.Failing != nil {
		t.Errorf("after an update: %+v", h.Failing)
	}
}

func TestNoticesToAChannelGoTogether(t *testing.T) {
	s := newSite(t)
	report := func(action, text string) {
		s.do(func(tx *state.Tx) error { return notify.Organization(tx, action, s.org, "job x", text) })
	}
	report(model.NoticeError, "first")
	report(model.NoticeDrift, "not wanted")
	s.now = s.now.Add(time.Second)
	report(model.NoticeError, "second")
	if due := s.due(); len(due) != 0 {
		t.Errorf("sent at once: %+v", due)
	}

	s.now = s.now.Add(time.Minute)
	s.environment("tick")
	for _, m := range s.due() {
		if m.Channel == nil {
			continue
		}

		var texts []string
		for _, d := range m.Deliveries {
			texts = append(texts, d.Text)
		}

		if got := strings.Join(texts, ", "); got != "first, second" {
			t.Errorf("the channel gets %q", got)
		}

		return
	}

	t.Error("the channel gets nothing")
}

func TestMessageIsDueAfterTheClusterTimeWasSetBack(t *testing.T) {
	s := newSite(t)
	s.environment("one")
	id := s.due()[0].Deliveries[0].ID
	s.do(func(tx *state.Tx) error {
		d, _ := state.Edit[model.Delivery](tx, id)
		d.Next = tx.Now().AddDate(0, 1, 0)
		return state.Put(tx, d)
	})

	if due := s.due(); len(due) != 1 {
		t.Errorf("due: %+v", due)
	}
}

func TestMessagesWaitWhileOrganizationIsSuspended(t *testing.T) {
	s := newSite(t)
	s.environment("one")
	s.attempt(s.due()[0], "refused")
	s.do(coretest.Suspend(s.org))
	s.do(func(tx *state.Tx) error { return notify.Organization(tx, model.NoticeError, s.org, "host", "failed") })
	s.now = s.now.AddDate(0, 1, 0)
	if due, orphaned, _ := notify.DueMessages(s.db.Local()); len(due)+len(orphaned) > 0 {
		t.Fatalf("due: %+v, orphaned: %v", due, orphaned)
	}

	s.do(coretest.Resume(s.org))
	due := s.due()
	if len(due) != 2 {
		t.Fatalf("due: %+v", due)
	}

	for _, m := range due {
		s.attempt(m, "refused")
	}

	if h := s.health(); h.Failing.Disabled || h.Waiting != 1 {
		t.Errorf("the suspension counted as failures: %+v", h.Failing)
	}
}

func TestNoticeForAllPossibleChannelsFitsIntoOneCommit(t *testing.T) {
	w := coretest.New(t)
	create := func(i int) coretest.Write {
		return func(tx *state.Tx) error {
			return coretest.Err(orchestrate.NotificationChannels().Create(tx, w.Org, w.Org, model.NotificationChannel{
				Name:            fmt.Sprint("chat", i),
				Channel:         "url",
				Value:           `{"webHookUrl": "https://chat.example.org"}`,
				NotifiableViews: []model.NotifiableView{{ActionType: model.NoticeError, Active: true}},
			}, true))
		}
	}

	const channels = 50
	for i := range channels {
		w.Do(create(i))
	}

	w.Refused(model.Conflict, "which is the maximum", create(channels))
	w.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.NotificationChannels().Update(tx, w.Org, w.Org, "chat0", []byte(`{}`), true))
	})

	// JSON needs six bytes for each of these characters.
	text := strings.Repeat("<", 1000)
	w.Do(func(tx *state.Tx) error { return notify.Organization(tx, model.NoticeError, w.Org, text[:200], text) })
	if got := len(state.Keys[model.Delivery](w.DB.Local(), model.AllDeliveries)); got != channels {
		t.Errorf("%d notices are waiting, want %d", got, channels)
	}
}
