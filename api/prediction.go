package api

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits on the predictions that one dry run requests from agents.
const (
	previewTimeout = 25 * time.Second // for all agents together; they run their package managers
	previewsAtOnce = 16
	maxPredictions = 2 << 20 // total bytes of text from one agent, after decompression
)

// Prediction says what a task would do to a machine, with the fields of model.PlanTask.
type Prediction struct{ Effect, Detail, Error string }

// addPredictions asks the agents what the tasks of a dry run would remove, restore or refuse, and adds that to the
// plan. Only an agent knows what was on its machine before Muster managed it. Agents are asked concurrently. A host
// whose agent cannot be asked receives a warning, and the dry run still succeeds.
func addPredictions(c *call, r state.Reader, at scope, p *model.Plan) {
	ctx, cancel := context.WithTimeout(c.req.Context(), previewTimeout)
	defer cancel()

	var wg sync.WaitGroup
	defer wg.Wait()
	running := make(chan struct{}, previewsAtOnce)
	for i := range p.Hosts {
		host := &p.Hosts[i]

		// An agent's own configuration can forbid kinds of tasks.
		if err := orchestrate.CheckAgentAllows(r, host); err != nil {
			host.Warning = "this will fail, since " + err.Error()
			continue
		}

		tasks, shown := orchestrate.TasksToPredict(host)
		if len(tasks) == 0 {
			continue
		}

		seesSecrets := c.sees(r, at).Secrets(plan.HostSecrets(r, host.ID))
		running <- struct{}{}
		wg.Go(func() {
			defer func() { <-running }()

			// A prediction can quote the machine's files, so the agent is only asked if the caller may see the host's secrets.
			err := errors.New("files of the machine may contain secrets that you may not see")
			if seesSecrets {
				// The transaction is unused. Try is only here to recover the panic with which the store refuses an expensive
				// computation, which would otherwise end the process from this goroutine.
				err = state.DryRun(state.Committed(r), "").Try(func(*state.Tx) error {
					return predict(ctx, c, r, host.ID, tasks, shown)
				})
			}

			if err != nil {
				host.Warning = "what would be removed, restored or refused is unknown, since the machine cannot be asked: " +
					err.Error()
			} else if state.Any[model.Change](r, model.OpenChangesOf(host.ID)) {
				host.Warning = "this describes the machine as it is now, but earlier changes are not done yet"
			}
		})
	}
}

// predict asks a host's agent what tasks would do, and writes the prediction for tasks[i] to shown[i]. The machine is
// not trusted, so its response is checked for size, and the host's secrets are masked in it.
func predict(
	ctx context.Context, c *call, r state.Reader, hostID string, tasks []model.Task, shown []*model.PlanTask,
) error {
	if c.srv.cfg.Agents == nil {
		return errors.New("this server does not talk to agents")
	}

	predictions, err := c.srv.cfg.Agents.Preview(ctx, hostID, tasks)
	if err != nil {
		return err
	}

	if len(predictions) != len(tasks) {
		return errors.New("the answer of the agent does not fit the question")
	}

	// Collect each prediction's detail and error in turn, so that one call masks all of them.
	var texts []string
	size := 0
	for _, p := range predictions {
		size += len(p.Effect) + len(p.Detail) + len(p.Error)
		texts = append(texts, agents.Truncate(p.Detail, plan.MaxMasked), agents.Truncate(p.Error, plan.MaxMasked))
	}

	if size > maxPredictions {
		return errors.New("the response of the agent is too long")
	}

	texts = plan.MaskTexts(r, hostID, texts...)
	for i, t := range shown {
		// An error that the plan already has takes precedence, because the agent does not try a task that is known to fail.
		t.Error = cmp.Or(t.Error, texts[2*i+1])

		// The agent only stores a command with once, and cannot know whether the server will have it run.
		if !tasks[i].Once || tasks[i].Verb != plan.VerbApply {
			t.Effect = model.PlainText(predictions[i].Effect)
			t.Detail = texts[2*i]
		}
	}

	return nil
}
