package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
)

// confirmTimeout is how long pauseHost waits for the agent. It allows for a new leader, which must first receive a
// heartbeat from the agent.
const confirmTimeout = 15 * time.Second

// pauseHost pauses a host, and waits for up to confirmTimeout until its agent confirms. An agent that has not confirmed
// may still correct drift, so that causes a warning, but not an error.
func pauseHost(s *session, op client.Op) error {
	var pause json.RawMessage
	if err := s.cl.Call(s.ctx, op, &pause); err != nil {
		return err
	}

	if err := s.printOne(pause, columns("UNTIL", "until", "BY", "by", "REASON", "reason")); err != nil {
		return err
	}

	for deadline := time.Now().Add(confirmTimeout); ; {
		enforcement, err := s.enforcement(op.Params)
		if err != nil {
			return fmt.Errorf("the host is paused, but Muster could not check whether its agent has received the pause: %w", err)
		}

		// Also stop if no confirmation can come: the pause has ended, or the agent is not connected.
		if enforcement.PauseConfirmed || enforcement.Pause == nil ||
			enforcement.Agent != "connected" || time.Now().After(deadline) {
			s.noteConfirmation(enforcement)
			return nil
		}

		select {
		case <-s.ctx.Done():
		case <-time.After(pollInterval):
		}
	}
}

// confirmPauses waits for up to confirmTimeout until the agents of hosts, given as ENVIRONMENT/HOST, have confirmed
// that they are paused. It warns about the others, which may still correct drift. It fails only if it is interrupted.
func (s *session) confirmPauses(org string, hosts []string) error {
	ctx, cancel := context.WithTimeout(s.ctx, confirmTimeout)
	defer cancel()

	// Until the rollout ends, a confirmation could belong to an earlier pause. The wait reports the rollout's errors.
	_, _ = s.rollout.Wait(ctx, pollInterval, nil)

	var unconfirmed []string
	for len(hosts) > 0 && ctx.Err() == nil {
		var remaining []string
		for _, name := range hosts {
			if askAgain, warn := s.checkPause(ctx, org, name); askAgain {
				remaining = append(remaining, name)
			} else if warn {
				unconfirmed = append(unconfirmed, name)
			}
		}

		hosts = remaining
		if len(hosts) > 0 {
			select {
			case <-ctx.Done():
			case <-time.After(pollInterval):
			}
		}
	}

	s.noteUnconfirmedPauses(append(unconfirmed, hosts...))
	return s.ctx.Err()
}

// checkPause checks whether the agent of ENVIRONMENT/HOST has confirmed its pause. askAgain means that a confirmation
// may still come, and warn that the host has an agent that is not connected and has not confirmed.
func (s *session) checkPause(ctx context.Context, org, name string) (askAgain, warn bool) {
	env, host, _ := strings.Cut(name, "/")
	op := client.Op{Name: "host.enforcement.show", Params: map[string]string{"org": org, "env": env, "host": host}}
	var e model.Enforcement
	if s.cl.Call(ctx, op, &e) != nil || (e.Agent == "connected" && !e.PauseConfirmed) {
		return true, false
	}

	return false, !e.PauseConfirmed && e.Agent != "none"
}

func (s *session) noteUnconfirmedPauses(hosts []string) {
	if len(hosts) > 0 {
		s.note("warning: %d of the agents have not confirmed the pause, and may still correct "+
			"drift: %.2000s", len(hosts), oneLine(strings.Join(hosts, ", ")))
		s.note("  before you work on one of these machines, run this on it: muster-agent pause --for %s", s.text("for"))
	} else if s.tabular() {
		s.note("all agents have confirmed the pause")
	}
}

// noteConfirmation says whether the agent knows of the pause.
func (s *session) noteConfirmation(e model.Enforcement) {
	switch {
	case e.PauseConfirmed && s.tabular():
		s.note("the agent has confirmed the pause")
	case !e.PauseConfirmed && e.Pause != nil && e.Agent != "none":
		s.note("warning: the agent has not confirmed the pause, and may still correct drift; before you work on the "+
			"machine, run this on it: muster-agent pause --for %s",
			max(time.Until(e.Pause.Until).Round(time.Minute), time.Minute))
	}
}
