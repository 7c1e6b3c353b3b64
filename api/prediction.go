package api

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits on the predictions that one dry run requests from agents.
const (
	previewTimeout      = 25 * time.Second // for all agents together; they run their package managers
	quickPreviewTimeout = 5 * time.Second  // for the agents that run no program
	previewsAtOnce      = 16
	maxPredictions      = 2 << 20 // total bytes of text from one agent, after decompression
)

// Prediction says what a task would do to a machine.
type Prediction = orchestrate.Prediction

// addPredictions asks the agents what the tasks of a dry run would do to their machines, and adds that to the plan. It
// asks only the hosts that the plan shows, and asks them concurrently. A host whose agent cannot be asked receives a
// warning, and the dry run still succeeds.
func addPredictions(c *call, r state.Reader, at scope, p *model.Plan) {
	if len(p.Hosts) == 0 {
		return
	}

	start := time.Now()
	hasRecentLogin := c.requireRecentLogin(at.policyID()) == nil
	running := make(chan struct{}, previewsAtOnce)
	var asked atomic.Int64
	var wg sync.WaitGroup
	for i := range p.Hosts {
		host := &p.Hosts[i]

		// An agent's own configuration can forbid kinds of tasks, and the agent may be too old for them.
		if err := errors.Join(orchestrate.CheckAgentAllows(r, host), orchestrate.CheckAgentSchema(r, host)); err != nil {
			host.Warning = "this will fail, since " + err.Error()
			continue
		}

		_, mayReadFiles := diffScope(c, r, at, *host)
		inquiry := orchestrate.NewInquiry(r, host, orchestrate.Insight{
			Files:         mayReadFiles && hasRecentLogin,
			Secrets:       c.sees(r, at).Secrets(resolve.HostSecrets(r, host.ID)),
			NoFilesReason: noFilesReason(c, mayReadFiles),
		})
		if inquiry == nil {
			continue
		}

		running <- struct{}{}
		wg.Go(func() {
			defer func() { <-running }()

			// The transaction is unused. Try is only here to recover the panic with which the store refuses an expensive
			// computation, which would otherwise end the process from this goroutine.
			err := state.DryRun(state.Committed(r), "").Try(func(*state.Tx) error {
				return predict(c, r, host.ID, inquiry, start)
			})
			if err != nil {
				host.Warning = "the plan can't check what the change would replace or remove, because " + err.Error()
				return
			}

			asked.Add(1)
			if state.Any[model.Change](r, model.OpenChangesOf(host.ID)) {
				host.Warning = "this describes the machine as it is now, but earlier changes are not done yet"
			}
		})
	}

	wg.Wait()
	p.Asked = int(asked.Load())
}

// noFilesReason explains why a plan doesn't compare an entry, such as a line, with the file on a machine.
func noFilesReason(c *call, mayReadFiles bool) string {
	switch {
	case c.flag(spec.ParamNoHostFiles, false):
		return noHostFilesReason
	case mayReadFiles:
		return "comparing it with the machine requires a recent login"
	}

	return "comparing it with the machine requires the shell permission"
}

// predict asks a host's agent what the tasks of an inquiry would do, and records its predictions. start is when the
// first agent was asked. The machine is not trusted, so its response is checked for size, and the host's secrets are
// masked in it.
func predict(c *call, r state.Reader, hostID string, inquiry *orchestrate.Inquiry, start time.Time) error {
	if c.srv.cfg.Agents == nil {
		return errors.New("this server does not talk to agents")
	}

	deadline := start.Add(quickPreviewTimeout)
	if inquiry.IsSlow() {
		deadline = start.Add(previewTimeout)
	}

	ctx, cancel := context.WithDeadline(c.req.Context(), deadline)
	defer cancel()
	predictions, err := c.srv.cfg.Agents.Preview(ctx, hostID, inquiry.Tasks)
	if err != nil {
		return err
	}

	if len(predictions) != len(inquiry.Tasks) {
		return errors.New("the answer of the agent does not fit the question")
	}

	// Collect each prediction's detail, error and warning in turn, so that one call masks all of them.
	var texts []string
	size := 0
	for _, p := range predictions {
		size += len(p.Effect) + len(p.Detail) + len(p.Error) + len(p.Warning)
		for _, text := range []string{p.Detail, p.Error, p.Warning} {
			texts = append(texts, agents.Truncate(text, plan.MaxMasked))
		}
	}

	if size > maxPredictions {
		return errors.New("the response of the agent is too long")
	}

	// Finding the host's secrets is expensive, and most predictions have no text.
	if slices.ContainsFunc(texts, func(text string) bool { return text != "" }) {
		texts = plan.MaskTexts(r, hostID, texts...)
	}

	for i := range predictions {
		predictions[i].Detail = texts[3*i]
		predictions[i].Error = texts[3*i+1]
		predictions[i].Warning = texts[3*i+2]
	}

	inquiry.Record(predictions)
	return nil
}
