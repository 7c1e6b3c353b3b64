package agents_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestOrdersOneAtATimeInOrder(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Enroll("a1", "h1")
	if o := w.Order(h, "none"); o != nil {
		t.Errorf("an order without a change: %+v", o)
	}

	first := w.Draft(h, 2)
	second := w.Draft(h, 1)
	o := w.Order(h, "O1")
	if o == nil || o.ChangeID != first.ID || o.AgentID != "a1" || o.OrgID != w.Org || o.Term != 3 ||
		o.Sequence != 1 || !o.Expires.After(o.Issued) {
		t.Fatalf("order %+v", o)
	}

	if again := w.Order(h, "O2"); again != nil {
		t.Errorf("a second order at the same time: %+v", again)
	}

	w.Reply("a1", "O1", agents.StepOutcome{Step: 1, OK: true, Changed: true})
	if c := w.Row(first); c.Done || c.Tasks[1].Status() != model.TaskOK ||
		!c.Tasks[1].Changed || c.Tasks[0].Status() != model.TaskPending {
		t.Errorf("after the second step's reply: %+v", c)
	}

	w.Reply("a1", "O1", agents.StepOutcome{Step: 0, Error: "no"})
	if c := w.Row(first); !c.Done || !c.Failed() {
		t.Errorf("after both replies: %+v", c)
	}

	if o := w.Order(h, "O2"); o == nil || o.ChangeID != second.ID || o.Sequence != 2 {
		t.Errorf("the next order: %+v", o)
	}

	if o := w.Order("nowhere", "O3"); o != nil {
		t.Errorf("an order for no host: %+v", o)
	}
}

func TestRepliesThatChangeNothing(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Enroll("a1", "h1")
	w.Enroll("a2", "h2")
	c := w.Draft(h, 2)
	w.Order(h, "O1")
	w.Reply("a1", "O1", agents.StepOutcome{Step: 0, OK: true, Output: "first"})
	for name, r := range map[string]struct {
		agent, order string
		out          agents.StepOutcome
	}{
		"the same again":       {"a1", "O1", agents.StepOutcome{Step: 0, OK: true, Output: "first"}},
		"another outcome":      {"a1", "O1", agents.StepOutcome{Step: 0, Error: "late"}},
		"another agent":        {"a2", "O1", agents.StepOutcome{Step: 1, OK: true}},
		"an unknown order":     {"a1", "O9", agents.StepOutcome{Step: 1, OK: true}},
		"a step that is not":   {"a1", "O1", agents.StepOutcome{Step: 7, OK: true}},
		"an agent that is not": {"a9", "O1", agents.StepOutcome{Step: 1, OK: true}},
	} {
		t.Run(name, func(t *testing.T) { w.WritesNothing(name, func() { w.Reply(r.agent, r.order, r.out) }) })
	}

	w.Reply("a1", "O1", agents.StepOutcome{Step: 0, Skipped: true}, agents.StepOutcome{Step: 1, Skipped: true})
	if row := w.Row(c); !row.Done || row.Tasks[0].Output != "first" ||
		row.Tasks[1].Error != "skipped: an earlier task failed" {
		t.Errorf("after the result of the whole order: %+v", row)
	}
}

func TestOutcomesAlwaysHaveAText(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Enroll("a1", "h1")
	c := w.Draft(h, 4)
	w.Order(h, "O1")
	w.Reply("a1", "O1", agents.StepOutcome{Step: 0, Interrupted: true})
	w.Reply("a1", "O1", agents.StepOutcome{Step: 1, Skipped: true})
	w.Reply("a1", "O1", agents.StepOutcome{Step: 2})
	w.Reply("a1", "O1", agents.StepOutcome{Step: 3, OK: true, Error: "none of ours"})
	row := w.Row(c)
	for i, want := range []string{"interrupted: ", "skipped: ", "failed; the agent gave no reason", ""} {
		if got := row.Tasks[i].Error; !strings.HasPrefix(got, want) || (want == "") != (got == "") {
			t.Errorf("task %d: %q", i, got)
		}
	}

	if !row.Tasks[0].IsInterrupted() || row.Tasks[1].IsInterrupted() {
		t.Error("which task was interrupted is not kept")
	}
}

// A program on the machine decides what an error says, so the text must not decide what happens to the task.
func TestAgentsErrorCannotPassForAnotherOutcome(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"expired: the certificate", "canceled: by the script", model.SkippedText, model.UndoneText, "undone: task 1 failed",
	} {
		t.Run(text, func(t *testing.T) {
			w := coretest.New(t)
			h := w.Enroll("a1", "h1")
			c := w.Draft(h, 2)
			w.Order(h, "O1")
			w.Reply("a1", "O1", agents.StepOutcome{Error: text}, agents.StepOutcome{Step: 1, Skipped: true})

			row := w.Row(c)
			failed := &row.Tasks[0]
			if failed.Error != text || failed.Outcome != model.OutcomeError || !failed.IsCause() {
				t.Errorf("the failed task is %+v", failed)
			}

			if got := row.Tasks[1].Outcome; got != model.OutcomeSkipped {
				t.Errorf("the next task is %s, want skipped", got)
			}

			if !agents.ResultRecorded(w.DB.Local(), "a1", "O1") {
				t.Error("the server still waits for a result")
			}

			w.WritesNothing("a second result", func() { w.Reply("a1", "O1", agents.StepOutcome{OK: true}) })
		})
	}
}

// A reply that makes a change too large to be recorded would be repeated for ever.
func TestLongOutputsAreTruncated(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Enroll("a1", "h1")
	for name, text := range map[string]string{
		"plain":  strings.Repeat("0123456789", 20_000),
		"binary": strings.Repeat("\x00\xff\x1b<", 50_000),
		"wide":   strings.Repeat("ü☃", 40_000),
	} {
		t.Run(name, func(t *testing.T) {
			const steps = 60
			c := w.Draft(h, steps)
			w.Order(h, "O-"+name)
			for i := range steps {
				w.Reply("a1", "O-"+name, agents.StepOutcome{Step: i, Output: "HEAD" + text + "TAIL", Error: "WHY" + text})
			}

			row := w.Row(c)
			if !row.Done {
				t.Fatal("the change did not end")
			}

			if b, _ := json.Marshal(row); len(b) > 200<<10 {
				t.Errorf("the change takes %d bytes", len(b))
			}

			first := row.Tasks[0]
			if !strings.HasPrefix(first.Output, "HEAD") || !strings.HasSuffix(first.Output, "TAIL") ||
				!strings.Contains(first.Output, "bytes left out") {
				t.Errorf("the first output is not its head and tail: %d bytes", len(first.Output))
			}

			for i := range row.Tasks {
				if row.Tasks[i].Error == "" || row.Tasks[i].Status() != model.TaskError {
					t.Fatalf("task %d: %s %q", i, row.Tasks[i].Status(), row.Tasks[i].Error)
				}
			}
		})
	}
}

// TestChangeWithThousandsOfTasks checks that its row stays small, whatever is reported.
func TestChangeWithThousandsOfTasks(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Enroll("a1", "h1")
	const n = 10_000
	var c *model.Change
	w.Do(func(tx *state.Tx) (err error) {
		d := plan.Draft{Description: "huge"}
		for i := range n {
			d.Tasks = append(d.Tasks, model.Task{
				OrderNum:    i,
				Description: "step",
				Type:        "files",
				Resource:    fmt.Sprint("/x", i),
				Verb:        "apply",
				Origin:      model.Origin{Application: fmt.Sprint("app", i/1000)},
			})
		}

		c, err = delivery.QueueChange(tx, h, d)
		return err
	})

	w.Order(h, "O1")
	outs := make([]agents.StepOutcome, n/2)
	for i := range outs {
		outs[i] = agents.StepOutcome{Step: i, OK: i%7 > 0, Error: "no such directory"}
	}

	w.Reply("a1", "O1", outs...)
	w.Do(func(tx *state.Tx) error {
		o, _ := state.Edit[model.Order](tx, "O1")
		return agents.CloseOrder(tx, o, model.OutcomeExpired, "expired: it took too long")
	})

	row := w.Row(c)
	if size := len(model.ToJSON(row)); size > 200<<10 || !row.Done || len(row.Catalogs) != 10 {
		t.Errorf("the row has %d bytes and %d catalogs", size, len(row.Catalogs))
	}

	if row.Tasks[0].Error != "no such directory" || row.Tasks[1].Status() != model.TaskOK ||
		row.Tasks[n-1].Error != "expired: it took too long" || row.Tasks[n-1].Resource != "/x9999" {
		t.Errorf("%+v %+v %+v", row.Tasks[0], row.Tasks[1], row.Tasks[n-1])
	}
}

func TestExpiredOrders(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	now := time.Now()
	w.DB.SetClock(func() time.Time { return now })
	h := w.Enroll("a1", "h1")
	c := w.Draft(h, 2)
	next := w.Draft(h, 1)
	w.Order(h, "O1")
	expire := func() (closed bool) {
		w.Do(func(tx *state.Tx) error {
			var err error
			closed, err = agents.ExpireOrder(tx, "O1")
			return err
		})

		return closed
	}

	if expire() {
		t.Error("an order was closed before its time")
	}

	now = now.Add(2 * time.Hour)
	if !expire() || expire() {
		t.Error("an order is closed once")
	}

	row := w.Row(c)
	if !row.Done || !strings.HasPrefix(row.Tasks[1].Error, "expired: ") ||
		!strings.Contains(row.Tasks[1].Error, "retry the change") {
		t.Errorf("%+v", row)
	}

	// The agent carried it out after all: the result replaces the expiry.
	w.Reply("a1", "O1", agents.StepOutcome{Step: 0, OK: true, Changed: true})
	if row := w.Row(c); row.Tasks[0].Status() != model.TaskOK || row.Tasks[0].Error != "" || !row.Done {
		t.Errorf("the late reply: %+v", row.Tasks[0])
	}

	w.Order(h, "O2")
	w.Reply("a1", "O2", agents.StepOutcome{Step: 9, OK: true})
	now = now.Add(2 * time.Hour)
	w.WritesNothing("the end of an order that was heard of", func() {
		w.Do(func(tx *state.Tx) error {
			_, err := agents.ExpireOrder(tx, "O2")
			return err
		})
	})

	if w.Row(next).Done {
		t.Error("an order that the agent has was closed")
	}
}

func TestOrderThatCannotBeSent(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Enroll("a1", "h1")
	c := w.Draft(h, 1)
	w.Order(h, "O1")
	w.Do(func(tx *state.Tx) error {
		_, err := agents.RefuseOrder(tx, "O1", "too large")
		return err
	})

	if row := w.Row(c); !row.Done || row.Tasks[0].Error != "too large" {
		t.Errorf("%+v", row)
	}

	w.Draft(h, 1)
	w.Order(h, "O2")
	w.Reply("a1", "O2", agents.StepOutcome{Step: 5})
	w.WritesNothing("the refusal of an order that the agent has", func() {
		w.Do(func(tx *state.Tx) error {
			_, err := agents.RefuseOrder(tx, "O2", "too large")
			return err
		})
	})
}

// The change that the agent has ends as interrupted, later ones are deleted, and the next machine gets nothing of them.
func TestDeletedInstanceInterruptsItsChange(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Enroll("a1", "h1")
	out := w.Draft(h, 2)
	waiting := w.Draft(h, 1)
	w.Order(h, "O1")
	w.Reply("a1", "O1", agents.StepOutcome{Step: 0, OK: true})
	w.Do(func(tx *state.Tx) error { return delivery.DeleteMachine(tx, w.Org, h) })
	row := w.Row(out)
	if !row.Done || row.Tasks[0].Status() != model.TaskOK || !row.Tasks[1].IsInterrupted() ||
		!strings.HasPrefix(row.Tasks[1].Error, "interrupted: ") {
		t.Errorf("the change that was out: %+v", row)
	}

	view := w.DB.Local()
	if _, ok := state.Get[model.Change](view, waiting.ID); ok {
		t.Error("a change that was not begun is kept")
	}

	if _, ok := state.Get[model.Order](view, "O1"); ok {
		t.Error("the order is kept")
	}

	w.WritesNothing("a reply of the forgotten agent", func() {
		w.Reply("a1", "O1", agents.StepOutcome{Step: 1, OK: true})
	})
	if again := w.Enroll("a2", "h1"); again != h {
		t.Errorf("the new machine is host %s, not %s", again, h)
	}

	if got := document.HostState(w.DB.Local(), h); got != model.HostReady {
		t.Errorf("the new machine is %s for what happened to the old one", got)
	}

	if o := w.Order(h, "O2"); o != nil {
		t.Errorf("an order of the old machine for the new one: %+v", o)
	}
}

func TestDeletedChangesTakeTheirOrders(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Enroll("a1", "h1")
	for i, del := range []func(tx *state.Tx) error{
		func(tx *state.Tx) error { return delivery.DeleteChange(tx, w.Org, h, 0) },
		func(tx *state.Tx) error { return delivery.DeleteChanges(tx, w.Org, h, true) },
	} {
		id := fmt.Sprint("O", i)
		w.Draft(h, 1)
		w.Order(h, id)
		w.Refused(model.Conflict, "on its way", func(tx *state.Tx) error { return delivery.DeleteChange(tx, w.Org, h, i) })
		w.Reply("a1", id, agents.StepOutcome{OK: true})
		w.Do(del)
		if _, ok := state.Get[model.Order](w.DB.Local(), id); ok {
			t.Errorf("order %s is kept", id)
		}

		w.WritesNothing("a repeated reply of a deleted change", func() { w.Reply("a1", id, agents.StepOutcome{OK: true}) })
	}
}
