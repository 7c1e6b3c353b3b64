package serve

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/dispatch"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
)

// agentRelay passes questions to agents while this node leads: only the leader's dispatcher talks to agents.
type agentRelay struct {
	mu         sync.Mutex
	dispatcher *dispatch.Dispatcher
	changed    chan struct{} // closed when work changes
}

func newAgentRelay() *agentRelay { return &agentRelay{changed: make(chan struct{})} }

func (d *agentRelay) set(from, to *dispatch.Dispatcher) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if from != nil && d.dispatcher != from {
		return // another dispatcher has replaced it
	}

	d.dispatcher = to
	close(d.changed)
	d.changed = make(chan struct{})
}

func (d *agentRelay) open(work *dispatch.Dispatcher)  { d.set(nil, work) }
func (d *agentRelay) close(work *dispatch.Dispatcher) { d.set(work, nil) }

// agentQuestion is what a node sends to the leader, as JSON.
type agentQuestion struct {
	Host     string           `json:"host"` // id of the host
	Question wire.Question    `json:"question"`
	Pending  *pendingQuestion `json:"pending,omitempty"` // instead of Host and Question
	Live     *liveQuestion    `json:"live,omitempty"`    // likewise
}

// handleQuery answers an agentQuestion. On a new leader it waits for the dispatcher.
func (d *agentRelay) handleQuery(ctx context.Context, question []byte) ([]byte, error) {
	var q agentQuestion
	if err := json.Unmarshal(question, &q); err != nil {
		return nil, model.Errorf(model.Invalid, "invalid question to an agent")
	}

	for {
		d.mu.Lock()
		work := d.dispatcher
		changed := d.changed
		d.mu.Unlock()
		if p := q.Pending; work != nil && p != nil {
			return p.page(work.Pending(p.OrgID, p.EnvID, p.Codes))
		}

		if l := q.Live; work != nil && l != nil {
			return json.Marshal(work.Live(l.OrgID, l.Rollout, l.Cursor))
		}

		if work != nil {
			a, err := work.Query(ctx, q.Host, q.Question)
			if err != nil {
				return nil, err
			}

			return json.Marshal(a)
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return nil, fmt.Errorf("the dispatcher has not started: %w", ctx.Err())
		}
	}
}

// agentAPI implements api.Agents by way of the leader.
type agentAPI struct{ n *cluster.Node }

func (a agentAPI) ask(ctx context.Context, hostID string, q wire.Question) (wire.Answer, error) {
	body, err := json.Marshal(agentQuestion{Host: hostID, Question: q})
	if err != nil {
		return wire.Answer{}, err
	}

	out, err := a.n.QueryLeader(ctx, body)
	if err != nil {
		return wire.Answer{}, err
	}

	var answer wire.Answer
	if err := json.Unmarshal(out, &answer); err != nil {
		return wire.Answer{}, fmt.Errorf("read the leader's response: %w", err)
	}

	return answer, nil
}

// liveQuestion asks the leader for the output of a rollout's running commands.
type liveQuestion struct {
	OrgID   string `json:"orgId"`
	Rollout string `json:"rollout"`
	Cursor  string `json:"cursor"`
}

// live implements api.LiveOutput.
func (a agentAPI) live(ctx context.Context, orgID, rolloutID, cursor string) (out model.LiveOutput, err error) {
	answer, err := a.n.QueryLeader(ctx, model.ToJSON(agentQuestion{Live: &liveQuestion{orgID, rolloutID, cursor}}))
	if err != nil {
		return out, err
	}

	if err := json.Unmarshal(answer, &out); err != nil {
		return out, fmt.Errorf("read the leader's response: %w", err)
	}

	return out, nil
}

// ReadFile implements api.Agents.
func (a agentAPI) ReadFile(ctx context.Context, hostID, path string, offset int64) (api.FilePart, error) {
	out, err := a.ask(ctx, hostID, wire.Question{
		Subject: wire.SubjectFile,
		Name:    path,
		Offset:  offset,
		Limit:   wire.MaxPart,
	})

	return api.FilePart{Data: out.Part, Size: out.Size, End: out.End, Tag: out.Tag}, err
}

// Sensor implements api.Agents.
func (a agentAPI) Sensor(ctx context.Context, hostID, collection, name string) (json.RawMessage, error) {
	out, err := a.ask(ctx, hostID, wire.Question{Subject: wire.SubjectSensor, Collection: collection, Name: name})
	return out.Value, err
}

// Preview implements api.Agents.
func (a agentAPI) Preview(ctx context.Context, hostID string, tasks []model.Task) ([]api.Prediction, error) {
	steps := make([]wire.Step, len(tasks))
	for i, t := range tasks {
		steps[i] = wire.Step{
			Collection: t.Collection,
			Resource:   t.Resource,
			Verb:       wire.Verb(t.Verb),
			Action:     t.Action,
			Want:       t.Want,
			Restart:    t.Restart,
			Purge:      t.Purge,
			Dropped:    t.Dropped,
		}
	}

	data, err := wire.Compress(steps)
	if err != nil {
		return nil, err
	}

	answer, err := a.ask(ctx, hostID, wire.Question{Subject: wire.SubjectPreview, Steps: data, Limit: wire.MaxPreview})
	if err != nil {
		return nil, err
	}

	all, err := wire.Decompress[wire.Prediction](answer.Part, len(steps))
	out := make([]api.Prediction, len(all))
	for i, p := range all {
		out[i] = api.Prediction(p)
	}

	return out, err
}
