package orchestrate

import (
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of a maintenance window.
const (
	maxPause       = 30 * 24 * time.Hour
	maxPauseReason = 200 // bytes
)

// PauseHost begins or extends the maintenance window of a host. length is like "2h" or "7d". A change that the agent
// has already continues. Errors: NotFound, Invalid, Conflict (it has a longer one).
func PauseHost(tx *state.Tx, orgID, hostID, length, reason string) error {
	d := model.ParseDuration(length)
	if d < time.Second || d > maxPause {
		return model.Errorf(model.Invalid, "for is %.40q: give the length of the pause, from 1s to 30d, like 2h", length)
	}

	if len(reason) > maxPauseReason {
		return model.Errorf(model.Invalid, "reason has %d bytes: give at most %d", len(reason), maxPauseReason)
	}

	p := &model.Pause{Until: tx.Now().Add(d).UTC(), Reason: model.PlainText(reason), By: tx.Actor()}
	return setPause(tx, orgID, hostID, p, p.String())
}

// ResumeHost ends the maintenance window of a host. Errors: NotFound, Conflict (it has none).
func ResumeHost(tx *state.Tx, orgID, hostID string) error {
	return setPause(tx, orgID, hostID, nil, "the pause has ended"+AskedBy(tx))
}

func setPause(tx *state.Tx, orgID, hostID string, p *model.Pause, line string) error {
	found, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return err
	}

	if p == nil && found.Pause == nil {
		return model.Errorf(model.Conflict,
			"host %q is in no maintenance window; a paused machine continues with: muster machine resume %s",
			found.Name, found.Name)
	}

	if p != nil && found.Pause != nil && p.Until.Before(found.Pause.Until) {
		return model.Errorf(model.Conflict,
			"host %q has a longer maintenance window (%s): to shorten it, end it first with muster host resume %s",
			found.Name, found.Pause, found.Name)
	}

	h := *found
	h.Pause = p
	h.Version++
	if err := state.Put(tx, &h); err != nil {
		return err
	}

	return notify.Host(tx, model.NotificationLogOf, "", hostID, line)
}
