package dispatch_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/dispatch"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

type runningQuery struct {
	answer wire.Answer
	err    error
	done   chan struct{}
}

// newQueryRig returns a rig whose agents stay up without heartbeats. Queries to an agent that is down fail.
func newQueryRig(t *testing.T) *rig {
	r := newRig(t)
	r.stopDispatch()
	r.heartbeat = time.Hour
	r.startDispatch()
	return r
}

// query starts a query to the agent of a host.
func (r *rig) query(hostID string, limit time.Duration) *runningQuery {
	a := &runningQuery{done: make(chan struct{})}
	d := r.dispatcher
	go func() {
		defer close(a.done)

		ctx, cancel := context.WithTimeout(r.ctx, limit)
		defer cancel()
		a.answer, a.err = d.Query(ctx, hostID, wire.Question{Subject: wire.SubjectFile, Name: "/etc/motd", Limit: 100})
	}()

	return a
}

func (a *runningQuery) wait(t *testing.T) {
	t.Helper()
	select {
	case <-a.done:
	case <-time.After(within):
		t.Fatal("the query does not end")
	}
}

// nextQuery waits for the next query. It skips other messages.
func (a *FakeAgent) nextQuery(ds <-chan bus.Delivery) wire.Query {
	a.r.t.Helper()
	for {
		m := a.nextMessage(ds)
		if kind, _ := wire.PeekKind(m.Body); kind != wire.KindQuery {
			continue
		}

		var q wire.Query
		if err := a.open(m.Body, wire.KindQuery, &q); err != nil {
			a.r.t.Fatal(err)
		}

		return q
	}
}

func (a *FakeAgent) answer(s *bus.Session, q wire.Query, answer wire.Answer) {
	a.r.t.Helper()
	sealed, err := wire.SealAnswer(q, answer)
	if err != nil {
		a.r.t.Fatal(err)
	}

	a.send(s, wire.KindAnswer, bus.TopicReply, sealed)
}

func (r *rig) hostOf(a *FakeAgent) string {
	row, ok := state.Get[model.Agent](r.db.Local(), a.id)
	if !ok {
		r.t.Fatal("the agent has no row")
	}

	return row.HostID
}

func TestQueryIsAnswered(t *testing.T) {
	t.Parallel()
	r := newQueryRig(t)
	a := r.newAgent()
	a.enroll(r.newToken(0), "web1")
	s, ds := a.connect()
	host := r.hostOf(a)
	start := time.Now()
	asked := r.query(host, within)
	q := a.nextQuery(ds)
	if q.Agent != a.id || q.Question.Name != "/etc/motd" || !q.Expires.After(q.Issued) {
		t.Errorf("%+v", q)
	}

	if q.Issued.Before(start) { // with the time of the last commit it could expire on the way
		t.Errorf("sent at %v, issued %v", start, q.Issued)
	}

	again := a.nextQuery(ds) // repeated, since there is no response yet
	if again.ID != q.ID {
		t.Errorf("the repeated query has id %s, want %s", q.ID, again.ID)
	}

	a.answer(s, q, wire.Answer{Part: []byte("first"), End: true})
	a.answer(s, q, wire.Answer{Part: []byte("second"), End: true})
	asked.wait(t)
	if asked.err != nil || string(asked.answer.Part) != "first" {
		t.Errorf("%+v, %v", asked.answer, asked.err)
	}

	for code, want := range map[string]model.Code{
		wire.RefusedNotFound:    model.NotFound,
		wire.RefusedInvalid:     model.Invalid,
		wire.RefusedForbidden:   model.Forbidden,
		wire.RefusedTooLarge:    model.TooLarge,
		wire.RefusedBusy:        model.Unavailable,
		wire.RefusedFailed:      model.Conflict,
		wire.RefusedUnsupported: model.Conflict,
		"made up":               model.Conflict,
	} {
		asked := r.query(host, within)
		next := a.nextQuery(ds)
		for next.ID == q.ID { // a repeat
			next = a.nextQuery(ds)
		}

		q = next
		a.answer(s, q, wire.Answer{Code: code, Text: "because"})
		asked.wait(t)
		if model.CodeOf(asked.err) != want || !strings.Contains(asked.err.Error(), "because") {
			t.Errorf("%s: %v, want %s", code, asked.err, want)
		}
	}
}

func TestQueryWithoutAnswerFails(t *testing.T) {
	t.Parallel()
	r := newQueryRig(t)
	a := r.newAgent()
	a.enroll(r.newToken(0), "web1")
	s, ds := a.connect()
	host := r.hostOf(a)
	silent := r.query(host, 300*time.Millisecond)
	silent.wait(t)
	if model.CodeOf(silent.err) != model.Unavailable || !strings.Contains(silent.err.Error(), "did not answer in time") {
		t.Errorf("silent: %v", silent.err)
	}

	none := r.query("no such host", within)
	none.wait(t)
	if model.CodeOf(none.err) != model.Conflict || !strings.Contains(none.err.Error(), "no agent yet") {
		t.Errorf("none: %v", none.err)
	}

	// The agent stops while the query is pending.
	cut := r.query(host, within)
	a.nextQuery(ds)
	started := time.Now()
	a.send(s, wire.KindPresence, bus.TopicPresence, wire.Presence{Agent: a.id, Version: "v", Started: started})
	a.send(s, wire.KindPresence, bus.TopicPresence, wire.Presence{Agent: a.id, Started: started, Stopping: true})
	cut.wait(t)
	if model.CodeOf(cut.err) != model.Conflict || !strings.Contains(cut.err.Error(), "down since") {
		t.Errorf("cut off: %v", cut.err)
	}

	down := r.query(host, within)
	down.wait(t)
	if model.CodeOf(down.err) != model.Conflict || !strings.Contains(down.err.Error(), "down since") {
		t.Errorf("down: %v", down.err)
	}
}

func TestForeignAnswersAreIgnored(t *testing.T) {
	t.Parallel()
	r := newQueryRig(t)
	a := r.newAgent()
	b := r.newAgent()
	a.enroll(r.newToken(0), "web1")
	b.enroll(r.newToken(0), "web2")
	s, ds := a.connect()
	sb, _ := b.connect()
	asked := r.query(r.hostOf(a), within)
	q := a.nextQuery(ds)
	theirs := q
	theirs.Agent = b.id
	b.answer(sb, theirs, wire.Answer{Part: []byte("theirs"), End: true})
	b.answer(sb, q, wire.Answer{Part: []byte("in a's name"), End: true})
	other := q
	other.ID = "another"
	a.answer(s, other, wire.Answer{Part: []byte("another"), End: true})
	a.send(s, wire.KindAnswer, bus.TopicReply, wire.SealedAnswer{Agent: a.id, Query: q.ID, Body: []byte("rubbish")})
	a.send(s, wire.KindAnswer, bus.TopicReply, json.RawMessage(`{"body":7}`))
	a.answer(s, q, wire.Answer{Part: []byte("mine"), End: true})
	asked.wait(t)
	if asked.err != nil || string(asked.answer.Part) != "mine" {
		t.Errorf("%q, %v", asked.answer.Part, asked.err)
	}
}

func TestQueryEndsWhenLeaderChanges(t *testing.T) {
	t.Parallel()
	r := newQueryRig(t)
	a := r.newAgent()
	a.enroll(r.newToken(0), "web1")
	s, ds := a.connect()
	host := r.hostOf(a)
	before := r.query(host, within)
	q := a.nextQuery(ds)
	r.newTerm()
	before.wait(t)
	if !errors.Is(before.err, dispatch.ErrStopped) {
		t.Errorf("%v", before.err)
	}

	after := r.query(host, within)
	a.answer(s, q, wire.Answer{Part: []byte("old"), End: true})
	next := a.nextQuery(ds)
	for next.ID == q.ID {
		next = a.nextQuery(ds)
	}

	a.answer(s, next, wire.Answer{Part: []byte("new"), End: true})
	after.wait(t)
	if after.err != nil || string(after.answer.Part) != "new" {
		t.Errorf("%q, %v", after.answer.Part, after.err)
	}
}

func TestQueriesPerAgentAreLimited(t *testing.T) {
	t.Parallel()
	r := newQueryRig(t)
	a := r.newAgent()
	b := r.newAgent()
	a.enroll(r.newToken(0), "web1")
	b.enroll(r.newToken(0), "web2")
	s, ds := a.connect()
	sb, dsb := b.connect()
	host := r.hostOf(a)
	var out []*runningQuery
	ids := map[string]wire.Query{}
	for range 4 {
		out = append(out, r.query(host, within))
	}

	for len(ids) < 4 {
		q := a.nextQuery(ds)
		ids[q.ID] = q
	}

	more := r.query(host, within)
	more.wait(t)
	if model.CodeOf(more.err) != model.Unavailable || !strings.Contains(more.err.Error(), "too many pending queries") {
		t.Errorf("%v", more.err)
	}

	theirs := r.query(r.hostOf(b), within)
	b.answer(sb, b.nextQuery(dsb), wire.Answer{End: true})
	theirs.wait(t)
	if theirs.err != nil {
		t.Errorf("another agent: %v", theirs.err)
	}

	for _, q := range ids {
		a.answer(s, q, wire.Answer{End: true})
	}

	for _, o := range out {
		o.wait(t)
		if o.err != nil {
			t.Error(o.err)
		}
	}
}
