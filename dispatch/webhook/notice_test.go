package webhook

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/comodit"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// fakeMailer keeps the mails that it gets.
type fakeMailer struct {
	mu   sync.Mutex
	got  []mail
	fail error
}

type mail struct{ id, to, subject, text string }

func (l *fakeMailer) SendAll(_ context.Context, id string, to []string, subject, text string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.got = append(l.got, mail{id, strings.Join(to, " "), subject, text})
	return l.fail
}

func (l *fakeMailer) all() []mail {
	l.mu.Lock()
	defer l.mu.Unlock()
	return append([]mail(nil), l.got...)
}

func (l *fakeMailer) failWith(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fail = err
}

// startDuty runs a duty with a mailer until the end of the test.
func (r *rig) startDuty(m Mailer) {
	ctx, cancel := context.WithCancel(r.t.Context())
	sender := NewSender(local())
	done := make(chan error, 1)
	go func() {
		done <- New(Config{Store: r.db, Sender: sender, Mail: m, Log: slog.New(slog.DiscardHandler)}).Run(ctx)
	}()
	r.t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			r.t.Errorf("the duty ended with %v", err)
		}

		sender.Close()
	})
}

// advanceClock moves the leader's clock and wakes the duty.
func (r *rig) advanceClock(by time.Duration) {
	r.mu.Lock()
	r.now = r.now.Add(by)
	r.mu.Unlock()
	r.environment("E" + time.Now().Format("150405.000000000"))
}

func (r *rig) channel(name, value string, actions ...string) {
	r.t.Helper()
	doc := model.NotificationChannel{Name: name, Channel: "any", Value: value}
	for _, a := range actions {
		doc.NotifiableViews = append(doc.NotifiableViews, model.NotifiableView{ActionType: a, Active: true})
	}

	r.do(func(tx *state.Tx) error {
		_, err := orchestrate.NotificationChannels().Create(tx, r.org, r.org, doc, true)
		return err
	})
}

// agreed returns the value of a channel whose addresses have agreed.
func (r *rig) agreed(addresses ...string) string {
	r.t.Helper()
	var codes []string
	r.do(func(tx *state.Tx) error {
		m, err := notify.BeginMailing(tx, r.org, model.ChannelTarget{Mail: addresses})
		codes = nil
		for _, c := range m.Ask {
			codes = append(codes, c.Code)
		}

		return errors.Join(err, notify.CancelMailing(tx, r.org, m))
	})

	return string(model.ToJSON(map[string][]string{"to": addresses, "codes": codes}))
}

// tested tests a new channel, and returns its error once it has one, or "" once nothing is pending.
func (r *rig) tested(name, value string) (failure string) {
	r.t.Helper()
	r.channel(name, value)
	r.do(func(tx *state.Tx) error { return notify.TestChannel(tx, r.org, name) })
	poll.Until(r.t, "the test of "+name, func() bool {
		waiting, h := r.channelHealth(name)
		if h != nil {
			failure = h.Error
		}

		return waiting == 0 || h != nil
	})

	return failure
}

func TestAddressGetsNoTextOfTheSenderUntilItHasAgreed(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	m := &fakeMailer{}
	r.startDuty(m)
	for _, name := range []string{"buy pills", "buy more"} {
		if failure := r.tested(name,
			`{"to": ["a@example.org", "A@example.org"], "codes": ["GUESSED"]}`); !strings.Contains(failure, "have not agreed") {
			t.Errorf("%s: %q", name, failure)
		}
	}

	if got := m.all(); len(got) != 1 || strings.Contains(fmt.Sprint(got), "buy") {
		t.Fatalf("the address got %+v", got)
	}

	code := regexp.MustCompile(`[A-Z2-7]{16}`).FindString(m.all()[0].text)
	if failure := r.tested("wanted", `{"to": ["a@example.org", "b@example.org"], "codes": ["`+code+`"]}`); failure != "" {
		t.Fatal(failure)
	}

	for _, got := range m.all()[1:] {
		if strings.Contains(got.text, "wanted") != (got.to == "a@example.org") || strings.Contains(got.text, code) {
			t.Errorf("after one address has agreed: %+v", got)
		}
	}
}

func TestUserOrganizationCannotSendItsNameOrFloodAMailbox(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	m := &fakeMailer{}
	r.now = r.now.Truncate(24 * time.Hour).Add(25 * time.Hour) // far from midnight
	r.do(func(tx *state.Tx) error {
		return state.Put(tx, &model.OrganizationRow{ID: r.org, Name: "buy pills", AccessKey: "a", CreatorID: "MALLORY"})
	})

	r.startDuty(m)
	for i := range 8 {
		r.tested(fmt.Sprint("channel", i), fmt.Sprintf(`{"to": ["victim+%d@example.org"]}`, i))
	}

	if got := m.all(); len(got) != 5 || strings.Contains(fmt.Sprint(got), "pills") {
		t.Errorf("the mailbox got %+v", got)
	}
}

func TestMailOfAnOrganizationHasADailyQuota(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	m := &fakeMailer{}
	r.now = r.now.Truncate(24 * time.Hour).Add(25 * time.Hour) // far from midnight
	r.do(func(tx *state.Tx) error { return orchestrate.SetQuota(tx, r.org, []byte(`{"mailsPerDay": 3}`)) })
	value := r.agreed("a@example.org", "b@example.org")
	r.startDuty(m)
	first := r.tested("first", value)
	second := r.tested("second", value)
	if first != "" || !strings.Contains(second, "mailsPerDay is 3") || len(m.all()) != 1 {
		t.Errorf("%q, then %q; sent %+v", first, second, m.all())
	}

	r.advanceClock(24 * time.Hour)
	poll.Until(t, "the mail on the next day", func() bool { return len(m.all()) == 2 })
}

func TestChatMessageMentionsNobodyAndHidesNoLink(t *testing.T) {
	t.Parallel()
	var got noticeBody
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		_ = json.NewDecoder(req.Body).Decode(&got)
	}))
	defer server.Close()

	to, _ := (&model.NotificationChannel{Value: `{"webHookUrl": "` + server.URL + `"}`}).Target()
	const line = "<!channel> @here <https://evil.example|log in> ![a](https://evil.example) &lt;"
	sender := NewSender(local())
	defer sender.Close()
	if _, err := sender.post(t.Context(), to,
		&notify.Message{Deliveries: []model.Delivery{{Object: "<@U1>", Text: line}}}); err != nil {
		t.Fatal(err)
	}

	if regexp.MustCompile(`[<>]|@\w|\]\(|!\[`).MatchString(got.Text) ||
		!strings.Contains(got.Text, "&amp;lt;") || got.Notices[0].Message != line {
		t.Errorf("the chat gets %+v", got)
	}
}

// jobsFail makes jobs of the organization fail at the same time.
func (r *rig) jobsFail(count int) {
	r.t.Helper()
	name := func(i int) string { return "j" + strconv.Itoa(i) }
	r.do(func(tx *state.Tx) error {
		for i := range count {
			_, err := comodit.PutJob(tx, workflow.New(r.org, model.WithAction),
				spec.Job{
					Name:    name(i),
					Cron:    "* * * * *",
					Enabled: json.RawMessage("true"),
					Action:  "STOP_HOST",
					Input:   "organizations/acme/environments/none/hosts/none",
				}, workflow.Caller{Actor: model.Actor{Name: "ann"}})
			if err != nil {
				return err
			}
		}

		return nil
	})

	r.mu.Lock()
	r.now = r.now.Add(2 * time.Minute)
	r.mu.Unlock()
	r.do(func(tx *state.Tx) error {
		for i := range count {
			j, err := comodit.Jobs.Find(tx, r.org, name(i))
			if err == nil {
				err = workflow.FailDue(tx, j.ID, model.Errorf(model.NotFound, "no such host"))
			}

			if err == nil {
				err = workflow.Delete(tx, r.org, j.ID)
			}

			if err != nil {
				return err
			}
		}

		return nil
	})
}

// channelHealth returns the number of pending notices, and the last error if the channel is failing.
func (r *rig) channelHealth(name string) (waiting int, h *model.WebhookHealth) {
	r.t.Helper()
	v, err := r.db.View(r.t.Context())
	if err != nil {
		r.t.Fatal(err)
	}

	health, err := notify.ChannelHealth(v, r.org, name)
	if err != nil {
		r.t.Fatal(err)
	}

	return health.Waiting, health.Failing
}

// TestChannelsGetTheirNotices checks that a channel gets only the notices that it wants, in one mail, and
// again with the same id after a failure.
func TestChannelsGetTheirNotices(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	m := &fakeMailer{fail: errors.New("dial 10.9.8.7:25: refused")}
	r.startDuty(m)
	r.channel("ops", r.agreed("ops@example.org", "night@example.org"), model.NoticeError)
	r.channel("other", `{"to": "other@example.org"}`, model.NoticeDrift)
	r.channel("invalid", `{"color": "red"}`, model.NoticeError)
	r.jobsFail(3)
	r.advanceClock(time.Minute)
	poll.Until(r.t, "a first attempt", func() bool {
		w, h := r.channelHealth("ops")
		return len(m.all()) == 1 && w == 3 && h != nil
	})

	first := m.all()[0]
	if first.to != "ops@example.org night@example.org" || strings.Count(first.text, "no such host") != 3 ||
		!strings.Contains(first.text, first.id) {
		t.Errorf("the mail: %+v", first)
	}

	if _, h := r.channelHealth("ops"); strings.Contains(h.Error, "10.9.8.7") || !strings.Contains(h.Error, "mail server") {
		t.Errorf("the channel shows the error %q", h.Error)
	}

	m.failWith(nil)
	r.advanceClock(time.Minute)
	poll.Until(r.t, "a second attempt", func() bool {
		w, h := r.channelHealth("ops")
		return len(m.all()) == 2 && w == 0 && h == nil
	})

	if again := m.all()[1]; again != first {
		t.Errorf("second mail: %+v, first: %+v", again, first)
	}

	if _, h := r.channelHealth("invalid"); h == nil || !strings.Contains(h.Error, "webHookUrl") ||
		strings.Contains(h.Error, "red") {
		t.Errorf("a channel without a valid target shows %+v", h)
	}

	if w, h := r.channelHealth("other"); w != 0 || h != nil {
		t.Errorf("other: %d pending, %+v", w, h)
	}
}

// TestChannelTest checks that a test message is sent at once, and enables a disabled channel if it succeeds.
func TestChannelTest(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	var mu sync.Mutex
	var got noticeBody
	status := http.StatusGone
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		_ = json.NewDecoder(req.Body).Decode(&got)
		w.WriteHeader(status)
	}))
	defer server.Close()

	r.channel("chat", `{"webHookUrl": "`+server.URL+`/in/s3cret-path"}`, model.NoticeError)
	r.startDuty(nil)
	try := func() { r.do(func(tx *state.Tx) error { return notify.TestChannel(tx, r.org, "chat") }) }
	try()
	poll.Until(r.t, "a failed test", func() bool {
		_, h := r.channelHealth("chat")
		return h != nil
	})

	for range 6 {
		r.advanceClock(25 * time.Hour)
		poll.Until(r.t, "another attempt", func() bool {
			w, h := r.channelHealth("chat")
			v, err := r.db.View(t.Context())
			if err != nil {
				t.Fatal(err)
			}

			due, _, _ := notify.DueMessages(v)
			return h != nil && (h.Disabled || (w > 0 && len(due) == 0))
		})
	}

	_, h := r.channelHealth("chat")
	if h == nil || !h.Disabled || strings.Contains(h.Error, "s3cret") {
		t.Fatalf("after six days: %+v", h)
	}

	r.jobsFail(1)
	poll.Until(r.t, "no pending notices for a disabled channel", func() bool {
		w, _ := r.channelHealth("chat")
		return w == 0
	})

	mu.Lock()
	status = http.StatusOK
	mu.Unlock()
	r.advanceClock(time.Minute)
	try()
	poll.Until(r.t, "a successful test", func() bool {
		w, h := r.channelHealth("chat")
		return w == 0 && h == nil
	})

	mu.Lock()
	defer mu.Unlock()
	if got.Organization != "acme" || len(got.Notices) != 1 || got.Notices[0].ActionType != model.NoticeTest ||
		!strings.Contains(got.Text, "test") {
		t.Errorf("sent %+v", got)
	}
}

func TestChannelTarget(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]string{
		`{"to": "a@b.example"}`: "mail to 1 address(es)", `{"to": ["a@b.example", "c@d.example"]}`: "mail to 2 address(es)",
		`{"webHookUrl": "https://chat.example/in/x?y=z"}`: "https://chat.example",
		`{"to": []}`: "", `{"to": 5}`: "", `{"to": "A <a@b.example>"}`: "",
		`{"to": "a@b.example\r\nBcc: x@y"}`: "", `{"webHookUrl": "value"}`: "",
		`{"webHookUrl": "ftp://x/y"}`: "", `{"webHookUrl": "https://u:p@x/y"}`: "", `[]`: "", ``: "", `{}`: "",
	} {
		n := model.NotificationChannel{Name: "n", Value: value}
		to, err := n.Target()
		if (want == "" && model.CodeOf(err) != model.Conflict) || (want != "" && (err != nil || to.Shown() != want)) {
			t.Errorf("%s: %v, %v", value, to, err)
		}
	}
}

func FuzzChannelTarget(f *testing.F) {
	f.Add(`{"to": ["a@b"]}`)
	f.Add(`{"webHookUrl": "http://[::1]:8/"}`)
	f.Fuzz(func(t *testing.T, value string) {
		n := model.NotificationChannel{Name: "n", Value: value}
		to, err := n.Target()
		if err == nil && (to.URL == nil) == (len(to.Mail) == 0) {
			t.Errorf("%q has the target %+v", value, to)
		}

		for _, a := range to.Mail {
			if strings.ContainsAny(a, "\r\n") {
				t.Errorf("%q has the target %q", value, a)
			}
		}
	})
}
