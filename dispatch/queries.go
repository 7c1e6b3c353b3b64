package dispatch

import (
	"context"
	"crypto/ecdh"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

const (
	maxQueriesPerAgent = 4
	queryRetryAfter    = time.Second
)

// ErrStopped is returned for queries that were pending when this leader's term ended. The next leader can
// answer them.
var ErrStopped = errors.New("this node is no longer the leader")

// pendingQueries are the queries without a response. They are not stored, because their callers wait for them.
type pendingQueries struct {
	mu       sync.Mutex
	byID     map[string]*pendingQuery
	perAgent map[string]int // number of queries by agent id
	places   *limits.Shares // by organization
	stopped  chan struct{}
	stop     func()
}

type pendingQuery struct {
	orgID  string
	query  wire.Query
	key    *ecdh.PrivateKey
	answer chan wire.Answer // buffered; later responses are dropped
}

// newPendingQueries returns an empty set with room for most queries.
func newPendingQueries(most int) *pendingQueries {
	a := &pendingQueries{
		byID:     map[string]*pendingQuery{},
		perAgent: map[string]int{},
		places:   limits.NewShares(most),
		stopped:  make(chan struct{}),
	}

	a.stop = sync.OnceFunc(func() { close(a.stopped) })
	return a
}

// add registers a query, so that its response can be matched to it, until the caller calls done. It returns an
// Unavailable error if the agent or its organization has too many pending queries.
func (s *pendingQueries) add(q *pendingQuery) (done func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	agent := q.query.Agent

	// places is a limit that all organizations share. Take reserves one place, or reports that this organization may have
	// no more.
	if s.perAgent[agent] >= maxQueriesPerAgent || !s.places.Take(1, q.orgID) {
		return nil, &model.Error{
			Code:       model.Unavailable,
			RetryAfter: queryRetryAfter,
			Messages:   []string{"too many pending queries to agents: try again in a moment"},
		}
	}

	s.byID[q.query.ID] = q
	s.perAgent[agent]++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()

		delete(s.byID, q.query.ID)
		s.places.Add(-1, q.orgID)
		s.perAgent[agent]--
		if s.perAgent[agent] == 0 {
			delete(s.perAgent, agent)
		}
	}, nil
}

func (s *pendingQueries) get(id string) *pendingQuery {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byID[id]
}

// Query asks the agent of a host a read-only question, such as for the content of a file, and waits for the answer.
// Nothing is stored. The agent encrypts its answer with a key that is generated for this query and never leaves the
// process. ctx must have a deadline, which is passed on to the agent.
//
// The error is Conflict if the host has no agent or the agent is down, Unavailable after a timeout or with too many
// pending queries, and ErrStopped if this node stops being the leader. A refusal from the agent is converted by
// refusalError.
func (d *Dispatcher) Query(ctx context.Context, hostID string, q wire.Question) (wire.Answer, error) {
	// The query's expiry must be based on the current time, not on the time of the last commit.
	view := d.cfg.Store.Local().WithTime(time.Now())
	agent, err := d.reachableAgent(view, hostID)
	if err != nil {
		return wire.Answer{}, err
	}

	deadline, ok := ctx.Deadline()
	if !ok {
		return wire.Answer{}, errors.New("query: the context has no deadline")
	}

	key, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		return wire.Answer{}, fmt.Errorf("query: %w", err)
	}

	pending := &pendingQuery{
		orgID:  agent.OrgID,
		key:    key,
		answer: make(chan wire.Answer, 1),
		query: wire.Query{
			ID:        rand.Text(),
			Agent:     agent.ID,
			Epoch:     view.Epoch(),
			Issued:    view.Now(),
			Expires:   view.Now().Add(time.Until(deadline)),
			Question:  q,
			AnswerKey: key.PublicKey().Bytes(),
		},
	}

	done, err := d.queries.add(pending)
	if err != nil {
		return wire.Answer{}, err
	}
	defer done()

	// seal signs the query and encrypts it for the agent.
	body, err := d.seal(view, agent, wire.KindQuery, pending.query)
	if err != nil {
		return wire.Answer{}, err
	}

	answer, err := d.awaitAnswer(ctx, hostID, pending, body)
	if err != nil {
		return wire.Answer{}, err
	}

	return answer, refusalError(answer)
}

// awaitAnswer publishes the encoded query, and repeats it on all brokers with a doubling delay until the agent
// responds. It gives up when ctx ends, when this node stops being the leader, or when the host's agent goes down or is
// replaced.
func (d *Dispatcher) awaitAnswer(
	ctx context.Context, hostID string, q *pendingQuery, body []byte,
) (wire.Answer, error) {
	var wg sync.WaitGroup
	defer wg.Wait()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for wait := d.cfg.MinBackoff; ; wait *= 2 {
		// The first attempt only uses the broker on which the agent was last seen.
		spread := wait > d.cfg.MinBackoff

		// Publish in the background, so that a hanging broker cannot hide a response that arrives through another.
		wg.Go(func() {
			if err := d.sendToAgent(ctx, q.query.Agent, body, spread); err != nil && ctx.Err() == nil {
				d.log.Debug("query not published yet", "query", q.query.ID, "agent", q.query.Agent, "error", err)
			}
		})

		select {
		case a := <-q.answer:
			return a, nil
		case <-d.queries.stopped:
			return wire.Answer{}, ErrStopped
		case <-ctx.Done():
			return wire.Answer{}, &model.Error{
				Code:       model.Unavailable,
				Err:        ctx.Err(),
				RetryAfter: queryRetryAfter,
				Messages: []string{
					"the agent of the host did not answer in time: check that the machine is reachable, and try again"},
			}
		case <-time.After(wait):
		}

		if a, err := d.reachableAgent(d.cfg.Store.Local(), hostID); err != nil {
			return wire.Answer{}, err
		} else if a.ID != q.query.Agent {
			return wire.Answer{}, model.Errorf(model.Conflict, "the host now has another machine: try again")
		}
	}
}

// reachableAgent returns the agent of a host if it can answer queries.
func (d *Dispatcher) reachableAgent(r state.Reader, hostID string) (*model.Agent, error) {
	a, ok := state.Find[model.Agent](r, model.AgentOfHost(hostID))
	if !ok {
		if i, ok := state.Get[model.MachineRow](r, hostID); ok && i.Agentless {
			return nil, model.Errorf(model.Conflict, "this needs the agent of the host, but %s", model.NoAgent)
		}

		return nil, model.Errorf(model.Conflict, "the machine of the host has no agent yet: wait until it has enrolled")
	}

	if p, ok := state.Get[model.Presence](r, a.ID); !ok || !p.Up {
		since := ""
		if ok && !p.Since.IsZero() {
			since = " since " + p.Since.UTC().Format(time.RFC3339)
		}

		return nil, model.Errorf(model.Conflict, "the agent of the host is down%s: wait until it is connected", since)
	}

	return a, nil
}

// refusalError converts the error code of a response to an error.
func refusalError(a wire.Answer) error {
	code := model.Conflict // the machine returned an error, or the agent does not know the subject
	switch a.Code {
	case "":
		return nil
	case wire.RefusedNotFound:
		code = model.NotFound
	case wire.RefusedInvalid:
		code = model.Invalid
	case wire.RefusedForbidden:
		code = model.Forbidden
	case wire.RefusedTooLarge:
		code = model.TooLarge
	case wire.RefusedBusy:
		return &model.Error{
			Code:       model.Unavailable,
			RetryAfter: queryRetryAfter,
			Messages:   []string{"the agent answered: " + a.Text},
		}
	}

	return model.Errorf(code, "the agent answered: %s", a.Text)
}

// onAnswer decrypts an agent's response to a query and passes it to the waiting call of Query. Responses that nobody
// waits for are dropped. There is no receipt, because agents do not repeat responses by themselves.
func (d *Dispatcher) onAnswer(l *link, data []byte) error {
	var sealed wire.SealedAnswer
	agent, err := d.openAgentMessage(data, wire.KindAnswer, &sealed)
	if err != nil {
		return err
	}

	d.noteActivity(l, agent.ID)

	pending := d.queries.get(sealed.Query)
	if pending == nil || pending.query.Agent != agent.ID {
		return nil // too late, a duplicate, or for the previous leader
	}

	// The response has a second layer of encryption, with a key that only this query has.
	answer, err := wire.OpenAnswer(pending.query, sealed, pending.key)
	if err != nil {
		return fmt.Errorf("answer of agent %s: %w", agent.ID, err)
	}

	// The first response wins.
	select {
	case pending.answer <- answer:
	default:
	}

	return nil
}
