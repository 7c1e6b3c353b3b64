package agent

import (
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/executables"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/poll"
)

func TestStepsRunInOrder(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.start()
	s.send(s.order(1, apply("files", "/a", "1"), apply("files", "/a", "1"), act("files", "/run", "run")))
	out := s.outcome("order-1")
	for i := range 3 {
		if out[i].Status != wire.StatusOK {
			t.Errorf("step %d: %+v", i, out[i])
		}
	}

	if !out[0].Changed || out[1].Changed || !out[2].Changed {
		t.Error("changed is wrong: only the first apply and the action changed something")
	}

	if !strings.Contains(string(out[2].Output), "did /run") {
		t.Errorf("output %s", out[2].Output)
	}

	if r := s.publisher.results()[0]; r.Outcomes != "coc" || r.Agent != s.id.Agent ||
		r.At.IsZero() || len(r.Details) != 1 {
		t.Errorf("%+v", r)
	}
}

func TestStepsAreSkippedAfterFailure(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.files.hook = func(call, id string) error {
		if call == "apply" && id == "/panics" {
			panic("boom")
		}

		return nil
	}

	s.start()
	broken := apply("files", "/b", "1")
	broken.Fail = "line 3, column 4: the value x is missing"
	cases := []struct {
		step wire.Step
		text string
	}{
		{broken, "line 3, column 4"},
		{apply("files", "/panics", "1"), "bug in the agent's collection files: boom"},
	}

	for i, c := range cases {
		o := s.order(i+1, apply("files", "/a", "1"), c.step, apply("files", "/after", "1"), act("files", "/run", "run"))
		s.send(o)
		out := s.outcome(o.ID)
		if out[0].Status != wire.StatusOK || out[1].Status != wire.StatusError || !strings.Contains(out[1].Error, c.text) {
			t.Errorf("%s: %+v", c.text, out[1])
		}

		if out[2].Status != wire.StatusSkipped || out[3].Status != wire.StatusSkipped {
			t.Errorf("%s: the rest was not skipped: %+v %+v", c.text, out[2], out[3])
		}
	}

	if s.files.values["/after"] != "" || len(s.files.acts) != 0 {
		t.Error("a skipped step was done")
	}
}

func TestStepTimesOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, testStepTimesOut) // on a busy machine, real timers can fire in any order
}

func testStepTimesOut(t *testing.T) {
	s := newTestAgent(t)
	s.start()
	s.agent.stepTimeout = time.Millisecond
	s.files.hook = func(call, id string) error {
		if call == "apply" {
			<-time.After(20 * time.Millisecond)
			return errFake
		}

		return nil
	}

	s.send(s.order(1, apply("files", "/slow", "1")))
	if out := s.outcome("order-1"); !strings.Contains(out[0].Error, "not finished within 1ms") {
		t.Errorf("%+v", out[0])
	}
}

func TestScriptThatTimesOutIsReportedAsInterrupted(t *testing.T) {
	t.Parallel()
	m, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}

	for args, want := range map[string]wire.Status{
		`{"argv": ["false"]}`:                         wire.StatusError,
		`{"argv": ["sleep", "600"], "timeout": 0.01}`: wire.StatusInterrupted,
	} {
		s := newTestAgent(t)
		s.others = []resource.Type{executables.New(m, executables.Options{})}
		s.start()

		script := act("executables", "script", executables.Run)
		script.Args = json.RawMessage(args)
		s.send(s.order(1, script))
		if got := s.outcome("order-1")[0]; got.Status != want {
			t.Errorf("%s: the result is %+v, want %s", args, got, want)
		}
	}
}

func TestServiceRestartsIfItsFileWasChangedByHandFirst(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.services.running["nginx"] = true
	s.files.values["/a"] = "1"
	s.start()

	service := apply("services", "nginx", "")
	service.Want = json.RawMessage(`{"running":true}`)
	service.Restart = []int{0}
	s.runOrder(s.order(1, watched(apply("files", "/a", "1")), service))
	s.files.set("/a", "2")
	for number := 2; number <= 3; number++ {
		s.runOrder(s.order(number, watched(apply("files", "/a", "2")), service))
		if n := s.services.actCount("restart nginx"); n != 1 {
			t.Errorf("%d restarts after order %d, want 1", n, number)
		}
	}
}

func TestNewHandlerRunsInPlaceOfOneThatIsDue(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.start()

	file := watched(apply("files", "/a", "1"))
	file.Notifies = []string{"old"}
	s.runOrder(s.order(1, file))

	file.Notifies = []string{"new"}
	handler := act("services", "nginx", "reload")
	handler.Handles = "new"
	handler.IfNotified = true
	for number := 2; number <= 3; number++ {
		s.runOrder(s.order(number, file, handler))
		if n := s.services.actCount("reload nginx"); n != 1 {
			t.Errorf("%d reloads after order %d, want 1", n, number)
		}
	}
}

func TestServiceRestartsWhenFileChanged(t *testing.T) {
	t.Parallel()
	service := func() wire.Step {
		st := wire.Step{
			Type:     "services",
			Resource: "nginx",
			Verb:     wire.VerbApply,
			Want:     json.RawMessage(`{"running":true}`),
		}

		st.Restart = []int{0, 1}
		return st
	}

	type world struct {
		running, changes bool
		want             string
		restarts         int
	}

	for name, w := range map[string]world{
		"runs and a file changed": {true, true, `{"running":true}`, 1},
		"runs, nothing changed":   {true, false, `{"running":true}`, 0},
		"was not running":         {false, true, `{"running":true}`, 0},
		"is to stop":              {true, true, `{"running":false}`, 0},
		"only enabled":            {true, true, `{"enabled":true}`, 1},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestAgent(t)
			s.services.running["nginx"] = w.running
			s.files.values["/a"] = "1"
			s.files.values["/b"] = "1"
			if w.changes {
				s.files.values["/b"] = "0"
			}

			s.start()
			st := service()
			st.Want = json.RawMessage(w.want)
			s.send(s.order(1, apply("files", "/a", "1"), apply("files", "/b", "1"), st))
			out := s.outcome("order-1")
			if n := s.services.actCount("restart nginx"); n != w.restarts {
				t.Errorf("%d restarts, want %d", n, w.restarts)
			}

			if out[2].Changed != (w.restarts > 0) {
				t.Errorf("changed: %+v", out[2])
			}
		})
	}
}

// A change fails between the file and its service. The retry finds the file as wanted and must restart the
// service.
func TestRestartStaysDueAfterFailedChange(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.services.running["nginx"] = true
	s.start()
	service := wire.Step{
		Type:     "services",
		Resource: "nginx",
		Verb:     wire.VerbApply,
		Want:     json.RawMessage(`{"running":true}`),
		Restart:  []int{0},
	}

	failing := apply("files", "/b", "1")
	failing.Fail = "no"
	s.send(s.order(1, apply("files", "/a", "1"), failing, service))
	if out := s.outcome("order-1"); out[2].Status != wire.StatusSkipped {
		t.Fatalf("%+v", out)
	}

	s.stop()
	s.start()
	for n := 2; n <= 3; n++ {
		s.send(s.order(n, apply("files", "/a", "1"), apply("files", "/b", "1"), service))
		s.outcome(s.order(n).ID)
	}

	if n := s.services.actCount("restart nginx"); n != 1 {
		t.Errorf("%d restarts, want 1", n)
	}
}

func TestServiceThatMissedItsStopRestartsOnlyIfItsFilesChanged(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.services.running["nginx"] = true
	s.start()
	service := func(want string) wire.Step {
		return wire.Step{Type: "services", Resource: "nginx", Verb: wire.VerbApply, Want: json.RawMessage(want)}
	}

	failing := apply("files", "/b", "1")
	failing.Fail = "no"
	for _, n := range []int{1, 3} { // only the first order changes the file
		s.send(s.order(n, apply("files", "/a", "1"), failing, service(`{"running":false}`)))
		s.outcome(s.order(n).ID)
		s.send(s.order(n+1, service(`{"running":true}`)))
		s.outcome(s.order(n + 1).ID)
		if got := s.services.actCount("restart nginx"); got != 1 {
			t.Errorf("%d restarts after order %d, want 1", got, n+1)
		}
	}
}

func TestInvalidMessagesAreDropped(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.start()
	s.send(s.order(5, apply("files", "/a", "1")))
	s.outcome("order-5")
	before := len(s.files.applies)
	good := func(n int) wire.Order { return s.order(n, apply("files", "/a", "bad"), act("files", "/a", "run")) }
	foreign := good(6)
	expired := good(7)
	old := good(4)
	replayed := good(5)
	empty := good(9)
	strange := good(10)
	foreign.Agent = strings.Repeat("0", 32)
	expired.Issued = time.Now().Add(-2 * time.Hour)
	expired.Expires = time.Now().Add(-time.Hour)
	replayed.ID = "order-5-again"
	empty.Catalogs = nil
	strange.Catalogs = []wire.Catalog{{Digest: "../journal", Steps: 1}}
	altered := s.sign(wire.KindOrder, s.org, good(8))
	altered[len(altered)-1] ^= 1
	for name, data := range map[string][]byte{
		"nonsense":          []byte("hello"),
		"empty":             nil,
		"unsigned":          []byte(`{"v":1,"kind":"order","body":{}}`),
		"another's key":     s.sign(wire.KindOrder, fakeKey(9), good(8)),
		"the agent's key":   s.sign(wire.KindOrder, s.key, good(8)),
		"altered":           altered,
		"for another agent": s.sign(wire.KindOrder, s.org, foreign),
		"expired":           s.sign(wire.KindOrder, s.org, expired),
		"below the fence":   s.sign(wire.KindOrder, s.org, old),
		"at the fence":      s.sign(wire.KindOrder, s.org, replayed),
		"without steps":     s.sign(wire.KindOrder, s.org, empty),
		"no digest":         s.sign(wire.KindOrder, s.org, strange),
		"a kind of ours":    s.sign(wire.KindResult, s.org, wire.Result{}),
		"a kind that lies":  s.sign(wire.KindWelcome, s.org, good(8)),
	} {
		if err := s.agent.Deliver(data); err != nil {
			t.Errorf("%s: it should be dropped and acknowledged, not %v", name, err)
		}
	}

	o := s.order(11, apply("files", "/end", "1"))
	s.send(o)
	s.outcome(o.ID)
	if got := len(s.files.applies) - before; got != 1 || len(s.files.acts) != 0 {
		t.Errorf("something was done: %v %v", s.files.applies, s.files.acts)
	}

	for _, r := range s.publisher.results() {
		if r.Order != "order-5" && r.Order != "order-11" {
			t.Errorf("something was answered: %+v", r)
		}
	}
}

// An order expires by the highest time that the organization has signed, not by the machine's wall clock.
func TestExpiryUsesOrganizationClock(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.start()
	past := s.order(1, apply("files", "/a", "1"))
	past.Issued = time.Date(1999, 1, 1, 0, 0, 0, 0, time.UTC)
	past.Expires = past.Issued.Add(time.Minute)
	s.send(past)
	s.outcome("order-1")
	now := s.order(2, apply("files", "/b", "1"))
	now.Epoch = 2
	s.send(now)
	s.outcome("order-2")
	s.stop()
	s.start()
	late := s.order(3, apply("files", "/c", "1"))
	late.Epoch = 2
	late.Issued = past.Issued
	late.Expires = past.Expires
	s.send(late)
	end := s.order(4, apply("files", "/d", "1"))
	end.Epoch = 2
	s.send(end)
	s.outcome("order-4")
	if s.files.values["/a"] != "1" || s.files.values["/c"] != "" {
		t.Errorf("%v", s.files.values)
	}
}

func TestRepeatedOrderResendsResult(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.start()
	o := s.order(1, apply("files", "/a", "1"), act("files", "/x", "run"))
	s.send(o)
	out := s.outcome("order-1")
	sequence := s.sequence("order-1")
	s.receipt(sequence)
	poll.Until(t, "the receipt", func() bool { return len(s.agent.journal.Outstanding()) == 0 })
	n := len(s.publisher.results())
	s.stop()
	s.start()
	s.send(o)
	if again := s.outcome("order-1"); s.sequence("order-1") != sequence ||
		string(again[1].Output) != string(out[1].Output) {
		t.Errorf("the result changed: %+v, was %+v", again[1], out[1])
	}

	if n != 1 || s.files.actCount("run /x") != 1 {
		t.Errorf("%d results, %d runs", n, s.files.actCount("run /x"))
	}
}

// TestMissingContentsAreRequested checks that an order begins once its catalog and files have arrived, in parts and
// after losses.
func TestMissingContentsAreRequested(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.start()
	file := wire.WholeContent([]byte(strings.Repeat("text ", 1000)))
	step := apply("files", "/a", "1")
	step.Content = file.Digest
	o := s.order(1, step)
	catalog := o.Contents[0]
	o.Contents = nil
	s.send(o)
	answer := func(c wire.Contents) {
		t.Helper()
		c.Agent = s.id.Agent
		c.Order = o.ID
		if err := s.agent.Deliver(s.sign(wire.KindContents, s.org, c)); err != nil {
			t.Fatal(err)
		}
	}

	requested := func(want wire.Missing) {
		t.Helper()
		poll.Until(t, "a request", func() bool {
			f := s.publisher.lastFetch()
			return f != nil && f.Order == o.ID && len(f.Missing) == 1 && f.Missing[0] == want
		})
	}

	requested(wire.Missing{Digest: catalog.Digest})
	forged := catalog
	forged.Data = []byte(strings.Replace(string(catalog.Data), "/a", "/b", 1))
	answer(wire.Contents{Contents: []wire.Content{forged}})
	answer(wire.Contents{Contents: []wire.Content{catalog}})
	requested(wire.Missing{Digest: file.Digest})
	first := file
	second := file
	first.Data = file.Data[:2000]
	second.Data = file.Data[2000:]
	second.Offset = 2000
	answer(wire.Contents{Contents: []wire.Content{first}})
	requested(wire.Missing{Digest: file.Digest, Offset: 2000})
	if n := len(s.files.applies); n != 0 {
		t.Errorf("%d steps ran before everything was there", n)
	}

	answer(wire.Contents{Contents: []wire.Content{second}})
	if out := s.outcome(o.ID); out[0].Status != wire.StatusOK || !out[0].Changed {
		t.Errorf("%+v", out)
	}

	if got, err := s.agent.contents.get(catalog.Digest); err != nil || len(got) == 0 {
		t.Errorf("the catalog was not kept: %v", err)
	}
}

// TestClosedOrderEnds closes an order whose contents the orchestrator no longer has.
func TestClosedOrderEnds(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.start()
	o := s.order(1, apply("files", "/a", "1"), apply("files", "/b", "1"))
	o.Contents = nil
	s.send(o)
	c := wire.Contents{Agent: s.id.Agent, Order: o.ID, Closed: "the change was deleted"}
	if err := s.agent.Deliver(s.sign(wire.KindContents, s.org, c)); err != nil {
		t.Fatal(err)
	}

	if out := s.outcome(o.ID); out[0].Error != c.Closed || out[1].Status != wire.StatusSkipped {
		t.Errorf("%+v", out)
	}

	s.send(s.order(2, apply("files", "/a", "1")))
	if out := s.outcome("order-2"); out[0].Status != wire.StatusOK {
		t.Errorf("the next order: %+v", out)
	}
}
