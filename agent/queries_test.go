package agent

import (
	"context"
	"crypto/ecdh"
	"crypto/rand"
	"fmt"
	"io/fs"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/poll"
)

// ReadContent implements resource.ContentReader.
func (c *FakeType) ReadContent(_ context.Context, id string, offset int64, limit int) (resource.Part, error) {
	leave, err := c.enter("content", id)
	if err != nil {
		return resource.Part{}, err
	}
	defer leave()

	c.mu.Lock()
	defer c.mu.Unlock()

	text, ok := c.values[id]
	if !ok {
		return resource.Part{}, fs.ErrNotExist
	}

	text = text[min(int(offset), len(text)):]
	part := text[:min(limit, len(text))]
	return resource.Part{Data: []byte(part), Size: int64(len(text)), End: len(part) == len(text), Tag: "t"}, nil
}

// newMatcher returns a query and the key that opens its response.
func (s *testAgent) newQuery(id string, q wire.Question) (wire.Query, *ecdh.PrivateKey) {
	s.t.Helper()
	key, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		s.t.Fatal(err)
	}

	now := time.Now()
	return wire.Query{
		ID:        id,
		Agent:     s.id.Agent,
		Epoch:     1,
		Issued:    now,
		Expires:   now.Add(time.Hour),
		Question:  q,
		AnswerKey: key.PublicKey().Bytes(),
	}, key
}

func (s *testAgent) sendQuery(q wire.Query) {
	s.t.Helper()
	if err := s.agent.Deliver(s.sign(wire.KindQuery, s.org, q)); err != nil {
		s.t.Fatalf("deliver: %v", err)
	}
}

// waitForAnswer waits for the response to a query and opens it.
func (s *testAgent) waitForAnswer(q wire.Query, key *ecdh.PrivateKey) wire.Answer {
	s.t.Helper()
	poll.Until(s.t, "the response to "+q.ID, func() bool { return len(s.publisher.answers(q.ID)) > 0 })
	a, err := wire.OpenAnswer(q, s.publisher.answers(q.ID)[0], key)
	if err != nil {
		s.t.Fatal(err)
	}

	return a
}

func TestQueriesAreAnswered(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.files.values["/etc/motd"] = "hello"
	s.services.running["nginx"] = true
	s.start()
	s.agent.fixedSensors = map[string]any{"hostname": "sim"}
	file := func(name string, offset int64, limit int) wire.Question {
		return wire.Question{Subject: wire.SubjectFile, Name: name, Offset: offset, Limit: limit}
	}
	sensor := func(resourceType, name string) wire.Question {
		return wire.Question{Subject: wire.SubjectSensor, Type: resourceType, Name: name}
	}
	for i, c := range []struct {
		q    wire.Question
		code string
		want string // in the response's part, value or text
	}{
		{file("/etc/motd", 0, 100), "", "hello"},
		{file("/etc/motd", 1, 3), "", "ell"},
		{file("/etc/none", 0, 3), wire.RefusedNotFound, "not exist"},
		{file("/etc/motd", -1, 3), wire.RefusedInvalid, "begins at 0"},
		{file("/etc/motd", 0, wire.MaxPart+1), wire.RefusedInvalid, "1 to"},
		{sensor("services", "nginx"), "", `"running":true`},
		{sensor("nothing", "nginx"), wire.RefusedNotFound, `no collection "nothing"; it has: files, services`},
		{sensor("hosts", "hostname"), "", `"sim"`},
		{sensor("hosts", "none"), wire.RefusedNotFound,
			"cpu, hostname, ip, load, macaddress, memavailable, memtotal, platform, uptime"},
		{wire.Question{Subject: "future"}, wire.RefusedForbidden, "muster agent upgrade"},
	} {
		q, key := s.newQuery("q"+strconv.Itoa(i), c.q)
		s.sendQuery(q)
		a := s.waitForAnswer(q, key)
		if got := string(a.Part) + string(a.Value) + a.Text; a.Code != c.code || !strings.Contains(got, c.want) {
			t.Errorf("%+v: %q %q; want %q %q", c.q, a.Code, got, c.code, c.want)
		}
	}

	if c := s.agent.Counts(); c.Results != 0 {
		t.Errorf("answers are in the journal: %+v", c)
	}
}

func TestHostSensors(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.start()
	for name := range sensors() {
		if v, err := s.agent.readSensor(t.Context(), hostType, name, time.Minute); err != nil || v == nil {
			t.Errorf("%s: %v, %v", name, v, err)
		}
	}

	v, err := s.agent.readSensor(t.Context(), hostType, "cpu", time.Minute)
	if load, ok := v.(float64); err != nil || !ok || load < 0 || load > 100 {
		t.Errorf("cpu: %v, %v", v, err)
	}
}

// Queries for another agent, with a wrong signature or expired are dropped without reading anything.
func TestInvalidQueriesAreDropped(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.files.values["/a"] = "x"
	reads := 0
	var mu sync.Mutex
	s.files.hook = func(call, _ string) error {
		mu.Lock()
		defer mu.Unlock()
		if call == "content" {
			reads++
		}

		return nil
	}

	s.start()
	good, key := s.newQuery("good", wire.Question{Subject: wire.SubjectFile, Name: "/a", Limit: 1})
	late := good
	foreign := good
	forged := good
	late.ID = "late"
	late.Issued = good.Issued.Add(-time.Hour)
	late.Expires = good.Issued.Add(-time.Minute)
	foreign.ID = "foreign"
	foreign.Agent = "another"
	forged.ID = "forged"
	s.agent.clock.advance(good.Epoch, good.Issued)
	s.sendQuery(late)
	s.sendQuery(foreign)
	if err := s.agent.Deliver(s.sign(wire.KindQuery, s.key, forged)); err != nil {
		t.Fatal(err)
	}

	// Only the expiry counts: a leader's clock may have been set back.
	good.Issued = good.Issued.Add(-24 * time.Hour)
	s.sendQuery(good)
	s.waitForAnswer(good, key)
	mu.Lock()
	defer mu.Unlock()
	if reads != 1 {
		t.Errorf("%d reads for one valid query", reads)
	}

	for _, id := range []string{"late", "foreign", "forged"} {
		if len(s.publisher.answers(id)) > 0 {
			t.Errorf("the %s query was answered", id)
		}
	}
}

// A query that is delivered again while it is being answered counts once.
func TestQueriesAreRefusedWhenBacklogIsFull(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.files.values["/a"] = "x"
	gate := make(chan struct{})
	open := sync.OnceFunc(func() { close(gate) })
	defer open()

	entered := make(chan struct{}, 100)
	s.files.hook = func(call, _ string) error {
		if call == "content" {
			entered <- struct{}{}
			<-gate
		}

		return nil
	}

	s.start()
	var first wire.Query
	keys := map[string]*ecdh.PrivateKey{}
	queries := map[string]wire.Query{}
	for i := range queryWorkers + queryBacklog + 3 {
		q, key := s.newQuery(fmt.Sprintf("q%d", i), wire.Question{Subject: wire.SubjectFile, Name: "/a", Limit: 1})
		keys[q.ID] = key
		queries[q.ID] = q
		if i == 0 {
			first = q
		}

		s.sendQuery(q)
		s.sendQuery(first)
		if i < queryWorkers {
			<-entered
		}
	}

	for i := queryWorkers + queryBacklog; i < queryWorkers+queryBacklog+3; i++ {
		id := fmt.Sprintf("q%d", i)
		if a := s.waitForAnswer(queries[id], keys[id]); a.Code != wire.RefusedBusy {
			t.Errorf("%s: %+v", id, a)
		}
	}

	open()
	for i := range queryWorkers + queryBacklog {
		id := fmt.Sprintf("q%d", i)
		if a := s.waitForAnswer(queries[id], keys[id]); string(a.Part) != "x" {
			t.Errorf("%s: %+v", id, a)
		}
	}

	if n := len(s.publisher.answers(first.ID)); n != 1 {
		t.Errorf("%d responses to one query", n)
	}

	// A repeated query is answered again: the first response may have been lost.
	s.sendQuery(first)
	poll.Until(t, "a second response", func() bool { return len(s.publisher.answers(first.ID)) == 2 })
}

func TestAnswerIsSentAfterReconnect(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.files.values["/a"] = "x"
	s.start()
	s.publisher.mu.Lock()
	s.publisher.fail = errFake
	s.publisher.mu.Unlock()
	q, key := s.newQuery("q", wire.Question{Subject: wire.SubjectFile, Name: "/a", Limit: 1})
	s.sendQuery(q)
	poll.Until(t, "a waiting response", func() bool {
		s.agent.queries.mu.Lock()
		defer s.agent.queries.mu.Unlock()
		return len(s.agent.queries.answers) == 1
	})

	s.publisher.mu.Lock()
	s.publisher.fail = nil
	s.publisher.mu.Unlock()
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { _ = s.agent.Report(ctx, s.publisher) })
	defer wg.Wait()
	defer cancel()
	if a := s.waitForAnswer(q, key); string(a.Part) != "x" {
		t.Errorf("%+v", a)
	}
}
