package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/sleep"
)

// Limits on queries. A worker waits until its response is sent, so these also bound the memory that answers take.
const (
	queryWorkers = 2
	queryBacklog = 8
	maxAnswers   = 64 // answers waiting for a connection, including refusals
)

// queries holds the read-only requests that the agent is answering. They are not journaled, because they change nothing
// and the client repeats a lost one.
type queries struct {
	agent   *Agent
	backlog chan wire.Query

	mu      sync.Mutex
	active  map[string]bool   // ids that are queued or being answered
	answers []*queuedResponse // waiting to be sent
}

// queuedResponse is a response waiting to be sent.
type queuedResponse struct {
	query    wire.Query
	envelope []byte
	done     chan struct{} // closed once it was sent or has expired
}

func newQueries(a *Agent) *queries {
	return &queries{agent: a, backlog: make(chan wire.Query, queryBacklog), active: map[string]bool{}}
}

// handleQuery queues a correctly signed query, or drops it if it has expired.
func (a *Agent) handleQuery(q wire.Query) {
	log := a.log.With("query", q.ID, "subject", q.Question.Subject)
	if q.Agent != a.identity.Agent || q.ID == "" {
		log.Warn("dropped a query for another agent", "for", q.Agent)
		return
	}

	a.clock.advance(q.Epoch, q.Issued)
	if !a.clock.now().Before(q.Expires) {
		log.Debug("dropped an expired query", "expired", q.Expires)
		return
	}

	if !a.queries.begin(q.ID) {
		log.Debug("the query was delivered again; it is being answered")
		return
	}

	select {
	case a.queries.backlog <- q:
	default:
		a.queries.reply(q, wire.Answer{Code: wire.RefusedBusy, Text: "the agent is busy with other queries: try again later"})
	}
}

// begin marks a query as being answered. It returns false if it already is.
func (s *queries) begin(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.active[id] {
		return false
	}

	s.active[id] = true
	return true
}

// run answers queries until ctx ends.
func (s *queries) run(ctx context.Context) {
	var wg sync.WaitGroup
	for range queryWorkers {
		wg.Go(func() {
			for {
				select {
				case <-ctx.Done():
					return
				case q := <-s.backlog:
					s.handle(ctx, q)
				}
			}
		})
	}

	wg.Wait()
}

// handle answers one query and waits until the response was sent or the query has expired.
func (s *queries) handle(ctx context.Context, q wire.Query) {
	left := q.Expires.Sub(s.agent.clock.now())
	if left <= 0 {
		s.remove(q.ID)
		return
	}

	timer := time.NewTimer(left)
	defer timer.Stop()
	sent := s.reply(q, s.agent.answer(ctx, q.Question, left))
	select {
	case <-sent:
	case <-timer.C:
	case <-ctx.Done():
	}
}

func (s *queries) remove(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.active, id)
}

// reply queues a response. The returned channel is closed once it was sent or dropped.
func (s *queries) reply(q wire.Query, a wire.Answer) (done <-chan struct{}) {
	envelope, err := s.sealAnswer(q, a)
	out := &queuedResponse{query: q, envelope: envelope, done: make(chan struct{})}

	s.mu.Lock()
	defer s.mu.Unlock()

	if err != nil || len(s.answers) >= maxAnswers {
		s.agent.log.Warn("could not answer a query", "query", q.ID, "error", err)
		delete(s.active, q.ID)
		close(out.done)
		return out.done
	}

	s.answers = append(s.answers, out)
	sleep.Wake(s.agent.outbox.wake)
	return out.done
}

func (s *queries) sealAnswer(q wire.Query, a wire.Answer) ([]byte, error) {
	sealed, err := wire.SealAnswer(q, a)
	if err != nil {
		return nil, err
	}

	return s.agent.keys.seal(wire.KindAnswer, sealed)
}

// sendAnswers publishes the waiting responses to the orchestrator's queries in order, and drops the ones whose query
// has expired. If publishing fails, the response stays in the queue for the next connection.
func (s *queries) sendAnswers(ctx context.Context, l publisher) error {
	for {
		s.mu.Lock()
		if len(s.answers) == 0 {
			s.mu.Unlock()
			return nil
		}

		// Publish without the lock, so that workers can queue more responses in the meantime.
		next := s.answers[0]
		s.mu.Unlock()
		if s.agent.clock.now().Before(next.query.Expires) {
			pctx, cancel := context.WithTimeout(ctx, publishTimeout)
			err := l.Publish(pctx, wire.KindAnswer, next.envelope)
			cancel()
			if err != nil {
				return fmt.Errorf("publish a response: %w", err)
			}
		}

		s.mu.Lock()
		s.answers = s.answers[1:]
		delete(s.active, next.query.ID)
		s.mu.Unlock()
		close(next.done)
	}
}

// answer answers a query. Errors become refusals.
func (a *Agent) answer(ctx context.Context, q wire.Question, limit time.Duration) wire.Answer {
	if err := a.permit(q); err != nil {
		return wire.Answer{Code: wire.RefusedForbidden, Text: err.Error()}
	}

	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	switch q.Subject {
	case wire.SubjectFile:
		return a.answerFile(ctx, q, limit)
	case wire.SubjectOutput:
		return a.answerOutput(q)
	case wire.SubjectPreview:
		return a.answerPreview(ctx, q, limit)
	case wire.SubjectStream:
		return a.answerStream(ctx, q.Stream)
	case wire.SubjectSensor:
		return a.answerSensor(ctx, q, limit)
	}

	return wire.Answer{
		Code: wire.RefusedUnsupported,
		Text: "this agent does not know this kind of query: it is older than the orchestrator",
	}
}

// answerFile responds to the orchestrator's request to read part of a file on this machine: at most q.Limit bytes of
// the file q.Name, starting at q.Offset. Errors, including the end of the timeout, become refusals in the response.
func (a *Agent) answerFile(ctx context.Context, q wire.Question, timeout time.Duration) wire.Answer {
	c, err := a.resourceType("files")
	if err != nil {
		return errorAnswer(err)
	}

	reader, ok := c.(resource.ContentReader)
	if !ok {
		return wire.Answer{Code: wire.RefusedUnsupported, Text: "this agent does not read the contents of files"}
	}

	if q.Offset < 0 || q.Limit <= 0 || q.Limit > wire.MaxPart {
		return wire.Answer{
			Code: wire.RefusedInvalid,
			Text: fmt.Sprintf("a part begins at 0 or later and has 1 to %d bytes", wire.MaxPart),
		}
	}

	var part resource.Part
	call := caller{log: a.log, c: c, limit: timeout}
	err = call.guard(ctx, "read", func(ctx context.Context) error {
		var err error
		part, err = reader.ReadContent(ctx, q.Name, q.Offset, q.Limit)
		return err
	})
	if err != nil {
		return errorAnswer(err)
	}

	return wire.Answer{Part: part.Data, Size: part.Size, End: part.End, Tag: part.Tag}
}

func (a *Agent) answerSensor(ctx context.Context, q wire.Question, limit time.Duration) wire.Answer {
	value, err := a.readSensor(ctx, q.Type, q.Name, limit)
	if err != nil {
		return errorAnswer(err)
	}

	text, err := json.Marshal(value)
	if err != nil {
		return errorAnswer(err)
	}

	if len(text) > wire.MaxValue {
		return wire.Answer{
			Code: wire.RefusedTooLarge,
			Text: fmt.Sprintf("the value has %d bytes; the limit is %d", len(text), wire.MaxValue),
		}
	}

	return wire.Answer{Value: text}
}

// readSensor returns a measurement of the machine if kind is "hosts", and otherwise the current state of a resource,
// with its secrets masked. It returns errResourceBusy if ctx ends while it waits for the resource's lock.
func (a *Agent) readSensor(ctx context.Context, kind, name string, limit time.Duration) (any, error) {
	want := a.store.want(kind, name)

	// "hosts" is also the resource type for entries of /etc/hosts. A sensor with the same name takes precedence.
	if kind == hostType && (want == nil || sensors()[name] != nil) {
		return a.hostSensor(ctx, name)
	}

	c, err := a.resourceType(kind)
	if err != nil {
		return nil, err
	}

	if a.isOffLimits(c, want) {
		return nil, errNotRun
	}

	unlock, err := a.locks.Acquire(ctx, journal.Key(kind, name))
	if err != nil {
		return nil, errResourceBusy
	}

	defer unlock()

	call := caller{log: a.log, c: c, limit: limit}
	found, err := call.read(ctx, name)
	declared, secrets := resourcetype.CutSecrets(want)
	if err != nil {
		return secrets.MaskState(found), secrets.MaskError(err)
	}

	if isRunner(c) {
		return a.describeRunner(ctx, resource.Ref{Type: kind, ID: name}, found, secrets)
	}

	// Resource types that can edit any file do not reveal its lines in Read. For a managed resource, a check can still
	// show the values of the declared attributes.
	showsOnlyPresence := len(found) == 1 && found["present"] == true
	if want != nil && resourcetype.Has(kind) && showsOnlyPresence {
		found, err = call.readByCheck(ctx, name, declared)
	}

	return secrets.MaskState(found), secrets.MaskError(err)
}

// readByCheck returns the observed values of the attributes in want. It is for resource types that can edit any file,
// whose Read does not reveal the file's lines.
func (k caller) readByCheck(ctx context.Context, id string, want json.RawMessage) (resource.State, error) {
	d, err := k.check(ctx, id, want)
	found, _ := resourcetype.ParseObject(want) // the check has decoded it
	if _, differs := d.Observed["present"]; differs {
		clear(found)
	}

	delete(found, "ensure")
	found["present"] = true
	maps.Copy(found, d.Observed)
	return found, err
}

// errResourceBusy is returned while an order works on the resource.
var errResourceBusy = errors.New("a change is working on it: try again later")

// errorAnswer converts an error to a response.
func errorAnswer(err error) wire.Answer {
	code := wire.RefusedFailed
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, errUnknownType), errors.Is(err, errUnknownSensor):
		code = wire.RefusedNotFound
	case errors.Is(err, resource.ErrPrivate):
		code = wire.RefusedForbidden
	case errors.Is(err, resource.ErrInvalidName):
		code = wire.RefusedInvalid
	case errors.Is(err, errResourceBusy):
		code = wire.RefusedBusy
	}

	text := err.Error()
	if len(text) > 1024 {
		text = text[:1024]
	}

	return wire.Answer{Code: code, Text: text}
}
