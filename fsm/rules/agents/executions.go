package agents

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of stored output, in bytes.
const (
	maxHostOutput    = 64<<10 + 64 // with the note on what the agent has left out
	maxRolloutOutput = 32 << 20    // of different outputs; beyond it, hosts get minHostOutput
	minHostOutput    = 1 << 10
)

// RestoredFailure is the failure of an execution that may have run after the snapshot was taken.
const RestoredFailure = "interrupted: the cluster was restored or began a new epoch, so it is unknown whether it ran"

// StartExecution offers an execution to the agent of a running host, and makes the host's turn await it. It replaces an
// earlier one with the same name. The caller stores row. Error: Conflict if the host has no agent.
func StartExecution(tx *state.Tx, row *model.RolloutHostRow, e model.ExecutionSpec) error {
	// Overdue notices its deletion
	a, ok := state.Find[model.Agent](tx.Untracked(), model.AgentOfHost(cmp.Or(e.On, row.HostID)))
	if !ok {
		return model.Errorf(model.Conflict, "the host has no agent")
	}

	payload, err := state.PutContent(tx, row.OrgID, e.Payload)
	if err != nil {
		return err
	}

	row.Awaits = e.Name
	return state.Put(tx, &model.ExecutionRow{
		ExecutionSpec: e,
		ID:            rand.Text(),
		Rollout:       row.Rollout,
		OrgID:         row.OrgID,
		HostID:        row.HostID,
		AgentID:       a.ID,
		Epoch:         tx.Epoch(),
		PayloadDigest: payload,
		Created:       tx.Now(),
	})
}

// ExecutionOf returns the execution with a name in a host's turn.
func ExecutionOf(r state.Reader, row *model.RolloutHostRow, name string) (*model.ExecutionRow, bool) {
	if name == "" {
		return nil, false
	}

	return state.Get[model.ExecutionRow](r, model.ExecutionKey(row.Rollout, row.HostID, name))
}

// Halted reports whether an execution has not begun, and its rollout or a suspension keeps it from beginning.
func Halted(r state.Reader, e *model.ExecutionRow) bool {
	if e.Token == "" && lookup.Suspended(r, e.OrgID) {
		return true
	}

	if !e.BeginsTurn || e.Token != "" {
		return false
	}

	ro, ok := state.Get[model.RolloutRow](r, e.Rollout)
	return !ok || ro.Halt == model.RolloutPaused || ro.Halt == model.RolloutCanceled
}

// Overdue returns why an open execution is given up at a time, or "".
func Overdue(r state.Reader, e *model.ExecutionRow, now time.Time) string {
	_, enrolled := state.Get[model.Agent](r, e.AgentID)
	switch begun := e.Token != ""; {
	case !begun && e.Epoch < r.Epoch():
		return RestoredFailure
	case !enrolled && begun:
		return "interrupted: its agent was deleted"
	case !enrolled:
		return "not run: its agent was deleted"
	case now.Before(e.Deadline()), !begun && !lookup.LimitPassed(r, e.OrgID, e.Created, e.Expires, now):
		return ""
	case begun:
		return "interrupted: it began, but the agent has not reported its end"
	}

	return fmt.Sprintf("not run: the agent did not begin it within %s", e.Expires)
}

// EndOverdue ends an agent's execution if it is overdue.
func EndOverdue(tx *state.Tx, agentID, id string) error {
	e, ok := editOpenExecution(tx, agentID, id)
	if !ok {
		return nil
	}

	e.Failure = Overdue(tx, e, tx.Now())
	if e.Failure == "" {
		return nil
	}

	return endExecution(tx, e)
}

func editOpenExecution(tx *state.Tx, agentID, id string) (*model.ExecutionRow, bool) {
	e, ok := state.Find[model.ExecutionRow](tx, model.OpenExecution(agentID, id))
	if !ok {
		return nil, false
	}

	own := *e
	return &own, true
}

// ClaimExecution decides whether an agent may begin an execution, and returns it if so, or nil. Only the first token is
// granted. Another one shows that the agent has lost its memory, so the execution is interrupted.
func ClaimExecution(tx *state.Tx, agentID, id, token string) (*model.ExecutionRow, error) {
	e, ok := editOpenExecution(tx, agentID, id)
	if !ok || Halted(tx, e) {
		return nil, nil
	}

	e.Failure = Overdue(tx, e, tx.Now())
	switch {
	case e.Failure != "":
	case e.Epoch < tx.Epoch():
		e.Failure = RestoredFailure
	case e.Token == "":
		e.Token = token
		e.Started = tx.Now()
		return e, state.Put(tx, e)
	case e.Token != token:
		e.Failure = "interrupted: the agent was restarted, so it is unknown how far it ran"
	case Killed(tx, e) || tx.Now().After(e.Started.Add(e.Expires)): // this may be a late copy, while the execution runs
		return nil, nil
	default:
		return e, nil
	}

	return nil, endExecution(tx, e)
}

// Killed reports whether a user has asked to kill the running executions of the rollout.
func Killed(r state.Reader, e *model.ExecutionRow) bool {
	ro, ok := state.Get[model.RolloutRow](r, e.Rollout)
	return ok && !ro.Killed.Before(e.Created)
}

// CancelExecution ends an open execution that has not begun.
func CancelExecution(tx *state.Tx, e *model.ExecutionRow) error {
	own := *e
	own.Canceled = true
	own.Failure = "not run: the rollout was canceled"
	return endExecution(tx, &own)
}

// ExecutionOutcome is the result that an agent has reported, after CleanFailure and CleanOutput.
type ExecutionOutcome struct {
	AgentID, ID     string
	Failure, Output string
	Killed          bool
	ExitStatus      *int
}

// RecordOutcomes records results of one organization's agents. room is the number of bytes that the organization may
// still store.
func RecordOutcomes(tx *state.Tx, outcomes []ExecutionOutcome, room int64) (err error) {
	stored := map[string]int{} // by rollout
	for _, o := range outcomes {
		e, ok := editOpenExecution(tx, o.AgentID, o.ID)
		if !ok {
			continue
		}

		e.Canceled = o.Killed && Killed(tx, e)
		e.Failure = o.Failure
		e.ExitStatus = o.ExitStatus
		if e.Token == "" && e.Epoch == tx.Epoch() && e.Failure == "" {
			e.Failure = "the agent reported a result without the permission to begin"
		}

		if len(o.Output) > minHostOutput && !state.HasContent(tx, e.OrgID, state.Digest([]byte(o.Output))) {
			if _, counted := stored[e.Rollout]; !counted {
				stored[e.Rollout] = storedOutput(tx.Untracked(), e.Rollout)
			}

			if stored[e.Rollout]+len(o.Output) > maxRolloutOutput || int64(len(o.Output)) > room {
				o.Output = cutMiddle(o.Output, minHostOutput)
			}

			stored[e.Rollout] = stored[e.Rollout] + len(o.Output)
			room = room - int64(len(o.Output))
		}

		e.OutputSize = len(o.Output)
		if o.Output != "" {
			if e.Output, err = state.PutContent(tx, e.OrgID, []byte(o.Output)); err != nil {
				return err
			}
		}

		if err := endExecution(tx, e); err != nil {
			return err
		}
	}

	return nil
}

// storedOutput returns the size of the different outputs of a rollout.
func storedOutput(r state.Reader, rollout string) (size int) {
	seen := map[string]bool{}
	for _, e := range state.List[model.ExecutionRow](r, model.ObjectsOf(rollout)) {
		if !seen[e.Output] {
			seen[e.Output] = true
			size = size + e.OutputSize
		}
	}

	return size
}

// endExecution stores an execution as done, and ends its host's turn if it is to.
func endExecution(tx *state.Tx, e *model.ExecutionRow) error {
	e.Done = true
	e.Ended = tx.Now()
	if err := state.Put(tx, e); err != nil || !e.EndsTurn {
		return err
	}

	row, ok := state.Edit[model.RolloutHostRow](tx, model.RolloutHostKey(e.Rollout, e.HostID))
	if !ok || row.Awaits != e.Name {
		return nil
	}

	row.Awaits = ""
	return EndRolloutHost(tx, row, ExecutionState(e), e.Failure)
}

// ExecutionState returns the state of an execution, in the words for hosts.
func ExecutionState(e *model.ExecutionRow) model.RolloutState {
	switch {
	case !e.Done && e.Token == "":
		return model.RolloutPending
	case !e.Done:
		return model.RolloutRunning
	case e.Canceled:
		return model.RolloutCanceled
	case e.Failure != "":
		return model.RolloutFailed
	}

	return model.RolloutSucceeded
}

// ExecutionWaits returns why an open execution is not done yet.
func ExecutionWaits(r state.Reader, e *model.ExecutionRow) string {
	why := HostWaits(r, e.RunsOn())
	switch {
	case e.Token != "" && why != "":
		return why + "; it had begun the " + e.Name
	case e.Token != "":
		return "the " + e.Name + " is running"
	case Halted(r, e):
		return "the rollout is paused or canceled"
	}

	return cmp.Or(why, "the agent has not begun the "+e.Name+" yet")
}

// CleanFailure returns a failure that a host's agent has reported as a short line without known secrets.
func CleanFailure(r state.Reader, hostID, text string) string {
	if text == "" {
		return ""
	}

	return cmp.Or(model.PlainText(Truncate(CleanOutput(r, hostID, text), maxReason)), "failed")
}

// CleanOutput returns output of a host's machine as it is stored and shown: of limited size, with known secrets masked,
// and with the characters escaped that could control a terminal.
func CleanOutput(r state.Reader, hostID, text string) string {
	if text == "" {
		return ""
	}

	text = plan.MaskTexts(r, hostID, cutMiddle(text, maxHostOutput))[0]
	var out strings.Builder
	for _, c := range strings.ReplaceAll(text, "\r\n", "\n") {
		if c != '\n' && c != '\t' && (unicode.IsControl(c) || unicode.Is(unicode.Bidi_Control, c)) {
			out.WriteString(strings.Trim(strconv.QuoteRuneToASCII(c), "'"))
		} else {
			out.WriteRune(c)
		}
	}

	return cutMiddle(out.String(), maxHostOutput)
}

// cutMiddle leaves out the middle of a string that is longer than limit bytes.
func cutMiddle(text string, limit int) string {
	if len(text) <= limit {
		return text
	}

	half := limit/2 - 32 // leaves room for the note
	return fmt.Sprintf("%s\n[%d bytes left out]\n%s",
		strings.ToValidUTF8(text[:half], ""), len(text)-2*half, strings.ToValidUTF8(text[len(text)-half:], ""))
}
