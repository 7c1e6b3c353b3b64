package notify

import (
	"fmt"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Host reports something that happened to a host. Unless log is nil, it appends a line to the log that log names for
// the host's organization. A line in the notification log is also added to the host's history. Unless action is empty,
// it queues a notice of that action type for the organization's channels. Its reads are untracked, and it does nothing
// if the host was deleted.
func Host(tx *state.Tx, log func(orgID string) string, action, hostID, text string) error {
	if log != nil && log("") == model.NotificationLogOf("") {
		rec := model.HistoryRecord{HostID: hostID, Kind: model.HistoryNotice, Message: text}
		if err := AddHistory(tx, rec); err != nil {
			return err
		}
	}

	return HostWithoutHistory(tx, log, action, hostID, text)
}

// Resource is like Host for the notification log, for a message about the drift of a resource or its resolution.
func Resource(tx *state.Tx, action, hostID, text string) error {
	if err := AddHistory(tx, model.HistoryRecord{HostID: hostID, Kind: model.HistoryDrift, Message: text}); err != nil {
		return err
	}

	return HostWithoutHistory(tx, model.NotificationLogOf, action, hostID, text)
}

// Admission is like Host for the agent log, but also adds the line to the host's history. It is for the decisions about
// which machine a host has, and which secrets that machine receives.
func Admission(tx *state.Tx, action, hostID, text string) error {
	if err := AddHistory(tx, model.HistoryRecord{HostID: hostID, Kind: model.HistoryNotice, Message: text}); err != nil {
		return err
	}

	return HostWithoutHistory(tx, model.AgentLogOf, action, hostID, text)
}

// HostWithoutHistory is like Host, for an event that the host's history describes in another record.
func HostWithoutHistory(tx *state.Tx, log func(orgID string) string, action, hostID, text string) error {
	r := tx.Untracked()
	h, ok := state.Get[model.HostRow](r, hostID)
	if !ok {
		return nil
	}

	name := h.EnvID() + "/" + h.Name
	if e, ok := state.Get[model.EnvironmentRow](r, h.EnvID()); ok {
		name = e.Name + "/" + h.Name
	}

	if log != nil {
		if err := Log(tx, log(h.OrgID), h.EnvID(), h.ID, name+": "+text); err != nil {
			return err
		}
	}

	if action == "" {
		return nil
	}

	return Organization(tx, action, h.OrgID, name, text)
}

// ChangeEnded reports a finished change if any of its tasks failed. It skips an automatic retry that will itself be
// retried.
func ChangeEnded(tx *state.Tx, c *model.Change) error {
	failure := c.Failure(nil)
	if failure == nil {
		return nil
	}

	if c.NextRetry().Task != nil && c.AutoRetry > 0 {
		return nil
	}

	text := fmt.Sprintf("change %d (%s) failed: %s", c.OrderNum, c.Description, &failure.Public)
	if undone := c.UndoneSummary(); undone != "" {
		text = fmt.Sprintf("change %d (%s) failed and was %s", c.OrderNum, c.Description, undone)
	}

	return HostWithoutHistory(tx, model.NotificationLogOf, model.NoticeError, c.HostID, text)
}

// Drift reports that a resource has drifted or cannot be checked. Waived drift is only logged.
func Drift(tx *state.Tx, o model.Origin, c *model.DriftRow) error {
	what := o.Title(c.Path)
	difference := strings.TrimPrefix(c.Message, c.Path+": ") // the title has the path
	if c.Sync == model.SyncWaived {
		return Resource(tx, "", c.HostID, what+" has drifted, which is waived: "+difference)
	}

	if c.Sync == model.SyncDrifted {
		what += " has drifted"
	}

	text := what + ": " + difference
	if c.Cause != "" {
		text += "; likely cause: " + c.Cause
	}

	return Resource(tx, model.NoticeDrift, c.HostID, text)
}

// Compliant reports that a resource is in sync again. path is the path of a file or directory, and otherwise "".
func Compliant(tx *state.Tx, hostID string, o model.Origin, path string) error {
	return Resource(tx, model.NoticeCompliant, hostID, o.Title(path)+" is in sync again")
}
