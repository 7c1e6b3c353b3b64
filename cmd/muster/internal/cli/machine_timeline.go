package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
)

// machineSteps reads the timeline of a host's machines, and returns each state of an entry once.
type machineSteps struct {
	cl   *client.Client
	host map[string]string
	seen map[int]model.MachineEntry
}

// next returns the entries of the machine's timeline that are new or have changed since the previous call.
func (t *machineSteps) next(ctx context.Context) ([]model.MachineEntry, error) {
	all, err := client.List[model.MachineEntry](ctx, t.cl, client.Op{Name: "host.machine.timeline.show", Params: t.host})
	if err != nil {
		return nil, err
	}

	changed := []model.MachineEntry{}
	seen := map[int]model.MachineEntry{}
	for _, e := range all {
		old := t.seen[e.Number]
		if old.Result != e.Result || old.Attempt != e.Attempt || (e.Result == model.StepRunning && old.Text != e.Text) {
			changed = append(changed, e)
		}

		seen[e.Number] = e
	}

	t.seen = seen
	return changed, nil
}

// stepLine formats an entry in columns of fixed width, so that later lines fit below it.
func stepLine(e model.MachineEntry) string {
	duration := ""
	if e.Result == model.StepDone || e.Millis > 0 {
		duration = (time.Duration(e.Millis) * time.Millisecond).Round(100 * time.Millisecond).String()
	}

	lines := strings.Split(e.Text, "\n")
	if e.Attempt > 1 {
		lines[0] += fmt.Sprintf(" (attempt %d)", e.Attempt)
	}

	if e.Actor != "" {
		lines[0] += " (asked by " + e.Actor + ")"
	}

	for n, line := range lines {
		lines[n] = strings.TrimSpace(oneLine(line))
	}

	return strings.TrimSpace(fmt.Sprintf("%s  %-9s %-9s %7s  %s",
		readableTime(model.FormatTime(e.Start)), e.Step, e.Result, duration, strings.Join(lines, "\n    ")))
}

// provisionAndFollow starts provisioning a host's machine. Unless --detach is set, it prints the steps until the host
// is ready. If the server refuses for several reasons, it prints each on its own line.
func provisionAndFollow(s *session, op client.Op) error {
	steps := machineSteps{cl: s.cl, host: op.Params}
	if s.isWaiting {
		if _, err := steps.next(s.ctx); err != nil { // earlier entries are not printed
			return err
		}
	}

	// onMachine starts the provisioning, and while waiting calls this function on every poll.
	err := onMachine(func(m machine) (bool, error) {
		entries, _ := steps.next(s.ctx) // the next call returns what this one has missed
		for _, e := range entries {
			s.note("%s", stepLine(e))
		}

		return isReady(m)
	})(s, op)

	if refusal, ok := errors.AsType[*model.Error](err); ok && len(refusal.Messages) > 1 {
		for _, problem := range refusal.Messages {
			s.note("- %s", oneLine(problem))
		}

		return model.Errorf(refusal.Code, "host %s has these %d problems; nothing was created",
			op.Params["host"], len(refusal.Messages))
	}

	return err
}
