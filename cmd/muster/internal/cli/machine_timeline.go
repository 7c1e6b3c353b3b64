package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

// machineSteps reads the timeline of a host's machines, and reports each piece of news once.
type machineSteps struct {
	cl   *client.Client
	host map[string]string
	seen map[int]model.MachineEntry
}

// next returns a line for each entry of the machine's timeline that has news since the previous call.
func (t *machineSteps) next(ctx context.Context) (lines []string, err error) {
	all, err := t.cl.ListMachineTimeline(ctx, t.host["org"], t.host["env"], t.host["host"], client.Pinned(t.host))
	if err != nil {
		return nil, err
	}

	seen := map[int]model.MachineEntry{}
	for _, e := range all {
		if news := stepNews(t.seen[e.Number], e); news != "" {
			lines = append(lines, stepLine(e.Step, news))
		}

		seen[e.Number] = e
	}

	t.seen = seen
	return lines, nil
}

// stepNews says what has happened in a step since old, an earlier state of the same entry, or returns "".
func stepNews(old, e model.MachineEntry) string {
	text := e.Text
	if text == old.Text {
		text = ""
	}

	switch {
	case e.Result == model.StepRunning, e.Result == model.StepNote:
		return text
	case e.Result == old.Result:
		return ""
	case e.Result == model.StepDone:
		elapsed := (time.Duration(e.Millis) * time.Millisecond).Round(100 * time.Millisecond)
		return strings.TrimPrefix(text+": done in "+elapsed.String(), ": ")
	}

	return strings.TrimSuffix(string(e.Result)+": "+e.Text, ": ")
}

// stepLine formats a step's name and its news, which may have several lines, as two columns.
func stepLine(step, text string) string {
	lines := strings.Split(text, "\n")
	for n, line := range lines {
		lines[n] = strings.TrimSpace(output.OneLine(line))
	}

	return fmt.Sprintf("  %-10s  %s", output.OneLine(step), strings.Join(lines, "\n"+strings.Repeat(" ", 14)))
}

// follow prints the steps of a host's machine until the host is ready.
func (t *machineSteps) follow(ctx context.Context, s *session) error {
	isInstalling := false
	return pollUntil(ctx, func() (bool, error) {
		m, err := s.machine(ctx, t.host)
		if err != nil {
			return false, err
		}

		lines, _ := t.next(ctx) // the next call returns what this one has missed
		for _, line := range lines {
			s.note("%s", line)
		}

		if !m.exists && m.host.State == model.HostDefined {
			return true, failedf("the machine was removed from its host in the meantime")
		}

		if !isInstalling && m.host.State == model.HostProvisioning && m.machine.SynapseState == model.SynapseUp {
			isInstalling = true
			s.note("%s", stepLine("configure", "installing the host's applications"))
		}

		return isReady(m)
	})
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

	err := s.cl.Call(s.ctx, op, nil)
	if err == nil && s.isWaiting {
		return s.waitShownBy("muster host timeline "+op.Params["host"]+" --follow", func(ctx context.Context) error {
			return steps.follow(ctx, s)
		})
	}

	if refusal, ok := errors.AsType[*model.Error](err); ok && len(refusal.Messages) > 1 {
		for _, problem := range refusal.Messages {
			s.note("- %s", output.OneLine(problem))
		}

		return model.Errorf(refusal.Code, "host %s has these %d problems; nothing was created",
			op.Params["host"], len(refusal.Messages))
	}

	return err
}
