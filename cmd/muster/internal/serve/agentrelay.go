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

// agentRelay passes queries from any node to the dispatcher while this node leads. Only the leader's dispatcher talks
// to agents.
type agentRelay struct {
	mu         sync.Mutex
	dispatcher *dispatch.Dispatcher
	changed    chan struct{} // closed when dispatcher changes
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

func (d *agentRelay) open(dispatcher *dispatch.Dispatcher)  { d.set(nil, dispatcher) }
func (d *agentRelay) close(dispatcher *dispatch.Dispatcher) { d.set(dispatcher, nil) }

// agentQuestion is what a node sends to the leader, as JSON.
type agentQuestion struct {
	Host     string           `json:"host"` // id of the host
	Question wire.Question    `json:"question"`
	Pending  *pendingQuestion `json:"pending,omitempty"` // instead of Host and Question
	Live     *liveQuestion    `json:"live,omitempty"`    // likewise
}

// handleQuery handles a JSON-encoded agentQuestion that another node has forwarded to the leader, and returns the JSON
// response. The question asks for the machines that are waiting to enroll, for a rollout's live output, or for
// something from a host's agent. Only the dispatcher, which holds the connections to agents, can answer, so on a new
// leader handleQuery waits until it has started or ctx ends.
func (d *agentRelay) handleQuery(ctx context.Context, question []byte) ([]byte, error) {
	var q agentQuestion
	if err := json.Unmarshal(question, &q); err != nil {
		return nil, model.Errorf(model.Invalid, "invalid question to an agent")
	}

	for {
		d.mu.Lock()
		dispatcher := d.dispatcher
		changed := d.changed
		d.mu.Unlock()
		if p := q.Pending; dispatcher != nil && p != nil {
			return p.page(dispatcher.Pending(p.OrgID, p.EnvID, p.Codes))
		}

		if l := q.Live; dispatcher != nil && l != nil {
			return json.Marshal(dispatcher.Live(l.OrgID, l.Rollout, l.Cursor))
		}

		if dispatcher != nil {
			a, err := dispatcher.Query(ctx, q.Host, q.Question)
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

// askLeader sends a question to the leader's duties, and decodes their answer.
func askLeader[Answer any](ctx context.Context, n *cluster.Node, question any) (answer Answer, err error) {
	response, err := n.QueryLeader(ctx, model.ToJSON(question))
	if err != nil {
		return answer, err
	}

	if err := json.Unmarshal(response, &answer); err != nil {
		return answer, fmt.Errorf("read the leader's response: %w", err)
	}

	return answer, nil
}

// agentAPI implements api.Agents by way of the leader.
type agentAPI struct{ n *cluster.Node }

func (a agentAPI) ask(ctx context.Context, hostID string, q wire.Question) (wire.Answer, error) {
	return askLeader[wire.Answer](ctx, a.n, agentQuestion{Host: hostID, Question: q})
}

// liveQuestion asks the leader for the output of a rollout's running commands.
type liveQuestion struct {
	OrgID   string `json:"orgId"`
	Rollout string `json:"rollout"`
	Cursor  string `json:"cursor"`
}

// live implements api.LiveOutput.
func (a agentAPI) live(ctx context.Context, orgID, rolloutID, cursor string) (model.LiveOutput, error) {
	return askLeader[model.LiveOutput](ctx, a.n, agentQuestion{Live: &liveQuestion{orgID, rolloutID, cursor}})
}

// fullOutput implements api.FullOutput.
func (a agentAPI) fullOutput(ctx context.Context, hostID, executionID string, offset int64) (api.FilePart, error) {
	out, err := a.ask(ctx, hostID, wire.Question{
		Subject: wire.SubjectOutput,
		Name:    executionID,
		Offset:  offset,
		Limit:   wire.MaxPart,
	})

	// The agent is not trusted, so it can't prolong the request with small parts.
	isLast := len(out.Part) < wire.MaxPart || offset+int64(len(out.Part)) >= wire.MaxFullOutput
	return api.FilePart{Data: out.Part, End: isLast}, err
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
func (a agentAPI) Sensor(ctx context.Context, hostID, resourceType, name string) (json.RawMessage, error) {
	out, err := a.ask(ctx, hostID, wire.Question{Subject: wire.SubjectSensor, Type: resourceType, Name: name})
	return out.Value, err
}

// Preview implements api.Agents. It asks the host's agent what the tasks would change, without applying them, and
// returns the agent's predictions.
func (a agentAPI) Preview(ctx context.Context, hostID string, tasks []model.Task) ([]api.Prediction, error) {
	steps := make([]wire.Step, len(tasks))
	for i, t := range tasks {
		steps[i] = wire.Step{
			Type:     t.Type,
			Resource: t.Resource,
			Verb:     wire.Verb(t.Verb),
			Action:   t.Action,
			Want:     t.Want,
			Restart:  t.Restart,
			Purge:    t.Purge,
			Dropped:  t.Dropped,
			Monitor:  t.Monitor,
			Origin:   wire.Origin{Application: t.Origin.Application},

			AppID:        t.AppID,
			Predecessors: t.Predecessors,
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

	// The agent is not trusted, so accept at most one prediction per step.
	all, err := wire.Decompress[wire.Prediction](answer.Part, len(steps))
	out := make([]api.Prediction, len(all))
	for i, p := range all {
		out[i] = api.Prediction(p)
	}

	return out, err
}
