package cli

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/internal/slicesx"
)

// confirmTimeout is how long a connected agent has to confirm a pause. It allows for a new leader, which must first
// receive a heartbeat from the agent.
const confirmTimeout = 15 * time.Second

// pauseHost pauses one host, and leaves the confirmation to waitForPauses.
func pauseHost(s *session, op client.Op) error {
	pause, err := receive[json.RawMessage](s, op)
	if err != nil {
		return err
	}

	s.paused = append(s.paused, op.Params)
	return s.out.PrintOne(pause, output.Columns("UNTIL", "until", "BY", "by", "REASON", "reason"))
}

// waitForPauses waits until the agents of the hosts that the command has paused know about it. Until then they may
// still correct drift.
func (s *session) waitForPauses(ctx context.Context) error {
	if len(s.paused) == 0 {
		return nil
	}

	deadline := time.Now().Add(confirmTimeout)
	unconfirmed := slices.Clone(s.paused)
	err := pollUntil(ctx, func() (bool, error) {
		var remaining []map[string]string
		mayConfirm := false
		for _, host := range unconfirmed {
			e, err := s.cl.GetEnforcement(ctx, host["org"], host["env"], host["host"], client.Pinned(host))
			if err != nil {
				return false, err
			}

			// A short pause may be over already.
			if !e.PauseConfirmed && e.Pause != nil && e.Agent != "none" {
				remaining = append(remaining, host)
				mayConfirm = mayConfirm || e.Agent == "connected"
			}
		}

		unconfirmed = remaining
		return !mayConfirm || time.Now().After(deadline), nil
	})
	if err != nil {
		return err
	}

	if len(unconfirmed) == 0 {
		s.note("Every agent has confirmed the pause.")
		return nil
	}

	names := slicesx.Map(unconfirmed, func(host map[string]string) string { return host["env"] + "/" + host["host"] })
	return unfinishedf("the agent on %s has not confirmed the pause, and may still correct drift: "+
		"before you work there, run muster-agent pause --for %s on the machine", someHosts(names), s.text("for"))
}
