package orchestrate

import (
	"time"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits for pausing a host.
const (
	maxPause       = 30 * 24 * time.Hour
	maxPauseReason = 200 // bytes
)

// PauseHost stops sending changes to a host for the given length of time, such as "2h" or "7d", or extends its pause. A
// change that the agent has already received continues. It can fail with a NotFound or Invalid error, or a Conflict
// error if the host is already paused for longer.
func PauseHost(tx *state.Tx, orgID, hostID, length, reason string) error {
	d := model.ParseDuration(length)
	if d < time.Second || d > maxPause {
		return model.Errorf(model.Invalid, "for is %.40q: specify the length of the pause, from 1s to 30d, like 2h", length)
	}

	if len(reason) > maxPauseReason {
		return model.Errorf(model.Invalid, "reason has %d bytes: the maximum is %d", len(reason), maxPauseReason)
	}

	p := &model.Pause{Until: tx.Now().Add(d).UTC(), Reason: model.PlainText(reason), By: tx.Actor()}
	return setPause(tx, orgID, hostID, p, p.String())
}

// ResumeHost ends a host's pause. It can fail with a NotFound error, or a Conflict error if the host is not paused.
func ResumeHost(tx *state.Tx, orgID, hostID string) error {
	return setPause(tx, orgID, hostID, nil, "the pause has ended"+notify.AskedBy(tx))
}

// setPause stores a host's pause, or ends it if pause is nil, and writes line to the host's log. A paused host receives
// no changes. setPause refuses to shorten a pause, which someone else may be relying on. It can fail with a NotFound or
// Conflict error.
func setPause(tx *state.Tx, orgID, hostID string, pause *model.Pause, line string) error {
	old, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return err
	}

	if pause == nil && old.Pause == nil {
		return model.Errorf(model.Conflict,
			"host %q is not paused; a paused machine continues with: muster machine resume %s",
			old.Name, old.Name)
	}

	if pause != nil && old.Pause != nil && pause.Until.Before(old.Pause.Until) {
		return model.Errorf(model.Conflict,
			"host %q is paused for longer already (%s): to shorten it, end it first with muster host resume %s",
			old.Name, old.Pause, old.Name)
	}

	// Rows that were read are shared, so modify a copy.
	updated := *old
	updated.Pause = pause
	updated.Version++
	if err := state.Put(tx, &updated); err != nil {
		return err
	}

	return notify.Host(tx, model.NotificationLogOf, "", hostID, line)
}
