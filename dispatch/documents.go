package dispatch

import (
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/sleep"
)

// Limits of the responses in one commit. Values that do not fit are stored before it.
const (
	answersPerCommit = 200
	bytesPerCommit   = 1 << 20
)

// answerQueues holds the responses to inventory commands until they are committed. Organizations are served
// round-robin.
type answerQueues struct {
	// Agents announce changes to their built-in ("native") documents without being asked. These rates limit how often such
	// a document is requested from an agent, and how many bytes are accepted.
	nativeRequests, nativeBytes *limits.Rates

	wake chan struct{}

	mu      sync.Mutex
	batches map[string][]*answerBatch // by organization
	queued  map[answerKey]bool
}

type answerKey struct{ host, run string }

type answerBatch struct {
	answers []inventory.Answer
	bytes   int
	done    chan struct{} // closed after the attempt to commit it
}

// minNativeBytes is the minimum that a native document is charged against nativeBytes, so that the byte rate also
// limits the number of commits.
const minNativeBytes = 32 << 10

func newAnswerQueues() *answerQueues {
	return &answerQueues{
		nativeRequests: limits.NewRates(1./15, 60),
		nativeBytes:    limits.NewRates(2<<10, 4<<20),
		wake:           make(chan struct{}, 1),
		batches:        map[string][]*answerBatch{},
		queued:         map[answerKey]bool{},
	}
}

// add queues a host's response to an inventory command for a later commit. It appends the response to the
// organization's last batch, or starts a new batch if that one is full. It ignores a response that is already queued
// for the same host and run (one request to many hosts).
//
// If the organization has more than two batches waiting, add applies backpressure: it returns a channel that the caller
// should wait on before it handles the next message. Otherwise it returns nil.
func (q *answerQueues) add(orgID string, response inventory.Answer) (backlog <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()

	key := answerKey{response.HostID, response.RunID}

	// A response without a run is a document that the agent sent by itself, and a later one may be newer.
	if response.RunID != "" && q.queued[key] {
		return nil
	}

	q.queued[key] = true
	batches := q.batches[orgID]
	if n := len(batches); n == 0 || len(batches[n-1].answers) == answersPerCommit || batches[n-1].bytes >= bytesPerCommit {
		batches = append(batches, &answerBatch{done: make(chan struct{})})
		q.batches[orgID] = batches
	}

	last := batches[len(batches)-1]
	last.answers = append(last.answers, response)
	last.bytes += len(response.Value)
	sleep.Wake(q.wake)

	// This channel is closed when the batch before the last one has been processed.
	if len(batches) > 2 {
		return batches[len(batches)-2].done
	}

	return nil
}

// take removes and returns the first batch of each organization.
func (q *answerQueues) take() map[string]*answerBatch {
	q.mu.Lock()
	defer q.mu.Unlock()

	taken := map[string]*answerBatch{}
	for orgID, list := range q.batches {
		taken[orgID] = list[0]
		for _, a := range list[0].answers {
			delete(q.queued, answerKey{a.HostID, a.RunID})
		}

		q.batches[orgID] = slices.Delete(list, 0, 1)
		if len(list) == 1 {
			delete(q.batches, orgID)
		}
	}

	return taken
}

// runAnswers commits the queued responses. Those that it fails to commit are requested again.
func (d *Dispatcher) runAnswers(ctx context.Context) error {
	for ctx.Err() == nil {
		taken := d.answers.take()
		for orgID, batch := range taken {
			d.guard().Run(func() { d.recordAnswers(ctx, orgID, batch.answers) })
			close(batch.done)
		}

		if len(taken) == 0 {
			select {
			case <-ctx.Done():
			case <-d.answers.wake:
			}
		}
	}

	return nil
}

// followFacts updates the roles that depend on facts, for the hosts whose facts are among the answers. A failure is
// only logged, because the next facts of those hosts trigger the update again.
func (d *Dispatcher) followFacts(ctx context.Context, orgID string, answers []inventory.Answer) {
	var hosts []string
	for _, a := range answers {
		if a.Command == model.DocumentFacts {
			hosts = append(hosts, a.HostID)
		}
	}

	if len(hosts) == 0 {
		return
	}

	if err := delivery.FollowFacts(ctx, d.cfg.Store, d.cfg.Store.Local(), orgID, hosts); err != nil &&
		!affectsAllHosts(ctx, err) {
		d.log.Warn("the roles of hosts cannot follow their facts", "organization", orgID, "error", err)
	}
}

// recordAnswers commits a batch of responses. If the batch is too large or contains an invalid response, it is split in
// half recursively, so that one bad response does not block the others.
func (d *Dispatcher) recordAnswers(ctx context.Context, orgID string, answers []inventory.Answer) {
	view := d.cfg.Store.Local()
	room := orchestrate.RemainingBytes(view, orgID)
	err := d.cfg.Store.Update(ctx, func(tx *state.Tx) error {
		return inventory.Record(tx, orgID, answers, d.cfg.Documents, room)
	})
	switch {
	case err == nil:
		d.followFacts(ctx, orgID, answers)
	case affectsAllHosts(ctx, err):
		d.log.Debug("answers to inventory commands not recorded yet", "error", err)
	case len(answers) == 1:
		d.log.Log(ctx, d.levelFor(answers[0].HostID), "the response to an inventory command cannot be recorded",
			"host", answers[0].HostID, "error", err)
	default:
		d.recordAnswers(ctx, orgID, answers[:len(answers)/2])
		d.recordAnswers(ctx, orgID, answers[len(answers)/2:])
	}
}

// onDocument handles an inventory document from an agent, and queues it for the next batch commit. The document either
// belongs to a run, which is a request to many hosts for one command, or is a built-in ("native") document such as the
// facts, which agents announce whenever it changes.
//
// The message is acknowledged before the commit. That is safe, because the request is repeated until its response is in
// the state.
func (d *Dispatcher) onDocument(ctx context.Context, l *link, data []byte) error {
	var doc wire.Document
	agent, err := d.openAgentMessage(data, wire.KindDocument, &doc)
	if err != nil {
		return err
	}

	switch view := d.cfg.Store.Local(); {
	case doc.Run != "":
		// Ignore duplicates, and responses that the run no longer waits for.
		if !inventory.Awaited(view, doc.Run, agent.HostID) {
			return nil
		}
	case !inventory.Native(doc.Command):
		return model.Errorf(model.Invalid, "agent %s sent the document %.64q, which nobody requested", agent.ID, doc.Command)
	case doc.Value == nil && lacksDocument(view, agent, doc.Command, doc.Digest):
		// The agent has only announced the digest of a document, and the state does not have that version, so ask for the
		// value.
		d.requestNative(ctx, l, agent, doc.Command, doc.Digest)
		return nil
	// Drop the document if two machines run this agent, or if the agent exceeds its byte rate. Take returns a positive
	// wait in that case.
	case d.isCopied(view, agent.ID) || d.answers.nativeBytes.Take(agent.ID, max(len(doc.Value), minNativeBytes)) > 0:
		return nil // a later heartbeat announces it again
	}

	answer := inventory.Answer{
		AgentID:    agent.ID,
		HostID:     agent.HostID,
		RunID:      doc.Run,
		Command:    doc.Command,
		Format:     doc.Format,
		Digest:     doc.Digest,
		Value:      doc.Value,
		Duration:   doc.Duration,
		ExitStatus: doc.ExitStatus,
		Error:      doc.Error,
		Refused:    doc.Refused,
	}

	// If commits are falling behind, wait, which slows down the handling of this agent's messages.
	if backlog := d.answers.add(agent.OrgID, answer.Validated()); backlog != nil {
		select {
		case <-backlog:
		case <-ctx.Done():
		}
	}

	return nil
}

// lacksDocument reports whether the stored document of a command is missing or differs from the one that the agent
// announced. digest may be abbreviated, and is empty if the agent announced nothing.
func lacksDocument(r state.Reader, a *model.Agent, command, digest string) bool {
	if digest == "" {
		return false
	}

	doc, ok := inventory.Get(r, a.HostID, command)
	return !ok || !strings.HasPrefix(doc.Latest.Digest, digest)
}

// requestNative requests an announced native document in the background, if the state lacks it.
func (d *Dispatcher) requestNative(ctx context.Context, l *link, a *model.Agent, command, digest string) {
	if !lacksDocument(d.cfg.Store.Local(), a, command, digest) || d.answers.nativeRequests.Take(a.ID, 1) > 0 {
		return
	}

	d.work.add(ctx, sender{a.OrgID, a.ID}, a.ID, 0, func(done func()) {
		defer done()
		if err := d.publishNativeRequest(ctx, l, a, command); err != nil {
			d.log.Debug("a document was not requested; the next heartbeat announces it again", "agent", a.ID, "error", err)
		}
	})
}

func (d *Dispatcher) publishNativeRequest(ctx context.Context, l *link, a *model.Agent, command string) error {
	body, err := d.encodeCollect(d.cfg.Store.Local(), a, "", command)
	if err != nil {
		return err
	}

	return l.publish(ctx, a.ID, body)
}
