package agents

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/redact"
)

// Limits of stored output, in bytes.
const (
	maxHostOutput    = 64<<10 + 64 // per host, including the agent's note about omitted output
	maxRolloutOutput = 32 << 20    // all distinct outputs; beyond it, each host gets minHostOutput
	minHostOutput    = 1 << 10
)

// RestoredFailure is the failure of an execution that may have run after the snapshot was taken.
const RestoredFailure = "interrupted: the cluster was restored or began a new epoch, so it is unknown whether it ran"

// StartExecution creates an execution (work, such as a command, that an agent runs at most once) and makes the host in
// row wait for it. It is offered to the agent of the host e.On, or by default to the row's own host, and replaces an
// earlier execution with the same name.
//
// The caller must store row. StartExecution returns a Conflict error if the host has no agent.
func StartExecution(tx *state.Tx, row *model.RolloutHostRow, e model.ExecutionSpec) error {
	// The read need not be tracked: if the agent is deleted concurrently, Overdue ends the execution.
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

// ExecutionOf returns the named execution of a host in a rollout.
func ExecutionOf(r state.Reader, row *model.RolloutHostRow, name string) (*model.ExecutionRow, bool) {
	if name == "" {
		return nil, false
	}

	return state.Get[model.ExecutionRow](r, model.ExecutionKey(row.Rollout, row.HostID, name))
}

// IsHalted reports whether an execution that has not started must not start now, because its organization is suspended
// or its rollout is paused, canceled or gone.
func IsHalted(r state.Reader, e *model.ExecutionRow) bool {
	if e.Token == "" && lookup.Suspended(r, e.OrgID) {
		return true
	}

	if !e.BeginsTurn || e.Token != "" {
		return false
	}

	ro, ok := state.Get[model.RolloutRow](r, e.Rollout)
	return !ok || ro.Halt == model.RolloutPaused || ro.Halt == model.RolloutCanceled
}

// OverdueReason returns the reason to give up on an open execution at the time now, or "" if it may still run.
func OverdueReason(r state.Reader, e *model.ExecutionRow, now time.Time) string {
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

	e.Failure = OverdueReason(tx, e, tx.Now())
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

	return new(*e), true
}

// ClaimExecution handles an agent's request for permission to start an execution. It returns the execution if the agent
// may start it, and nil otherwise.
//
// An execution must run at most once, so only the first token is granted, and the agent may repeat its request with
// that token. A different token shows that the agent has restarted and no longer knows what it did, so the execution
// ends as interrupted. It also ends if it is overdue or was created before a restore.
func ClaimExecution(tx *state.Tx, agentID, id, token string) (*model.ExecutionRow, error) {
	e, ok := editOpenExecution(tx, agentID, id)
	if !ok || IsHalted(tx, e) {
		return nil, nil
	}

	e.Failure = OverdueReason(tx, e, tx.Now())
	switch {
	case e.Failure != "":
	case e.Epoch < tx.Epoch():
		e.Failure = RestoredFailure
	case e.Token == "" && isObservedHost(tx, e.RunsOn()): // the agent may have queued it while it was managed
		e.Failure = "refused: the host is observed"
	case e.Token == "":
		e.Token = token
		e.Started = tx.Now()
		return e, state.Put(tx, e)
	case e.Token != token:
		e.Failure = "interrupted: the agent was restarted, so it is unknown how far it ran"
	case IsKilled(tx, e) || tx.Now().After(e.Started.Add(e.Expires)): // this may be a late copy, while the execution runs
		return nil, nil
	default:
		return e, nil
	}

	return nil, endExecution(tx, e)
}

// IsKilled reports whether a user has asked to kill the running executions of the rollout.
func IsKilled(r state.Reader, e *model.ExecutionRow) bool {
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
	Truncated       bool  // a part of Output is missing already
	Printed         int64 // bytes of all output
}

// RecordOutcomes ends executions with the results that one organization's agents reported. Results of unknown or
// finished executions are ignored. room is the number of bytes that the organization may still store. Output that
// exceeds it, or the limit of its rollout, is shortened.
func RecordOutcomes(tx *state.Tx, outcomes []ExecutionOutcome, room int64) (err error) {
	budget := outputBudget{room: room, stored: map[string]int{}}
	for _, o := range outcomes {
		e, ok := editOpenExecution(tx, o.AgentID, o.ID)
		if !ok {
			continue
		}

		// Believe that the command was canceled only if the server had asked for that.
		e.Canceled = o.Killed && IsKilled(tx, e)
		e.Failure = o.Failure
		e.ExitStatus = o.ExitStatus

		// An agent must claim an execution before it starts, which sets Token. After a restore (a new epoch), the claim may
		// be missing only because it was granted after the snapshot.
		if e.Token == "" && e.Epoch == tx.Epoch() && e.Failure == "" {
			e.Failure = "the agent reported a result without the permission to begin"
		}

		output := budget.fit(tx, e, o.Output)
		e.OutputSize = len(output)
		e.Truncated = o.Truncated || output != o.Output
		if e.Truncated {
			e.Printed = max(o.Printed, 0)
		}

		if output != "" {
			if e.Output, err = state.PutContent(tx, e.OrgID, []byte(output)); err != nil {
				return err
			}
		}

		if err := endExecution(tx, e); err != nil {
			return err
		}
	}

	return nil
}

// outputBudget tracks how much more output of executions may be stored.
type outputBudget struct {
	room   int64          // bytes left in the organization's quota
	stored map[string]int // bytes already stored, by rollout
}

// fit charges the output of an execution to the budget and returns it, shortened if it does not fit. Short output is
// free, and so is output that is already stored for another host.
func (b *outputBudget) fit(tx *state.Tx, e *model.ExecutionRow, output string) string {
	if len(output) <= minHostOutput || state.HasContent(tx, e.OrgID, state.Digest([]byte(output))) {
		return output
	}

	if _, counted := b.stored[e.Rollout]; !counted {
		b.stored[e.Rollout] = storedOutput(tx.Untracked(), e.Rollout)
	}

	if b.stored[e.Rollout]+len(output) > maxRolloutOutput || int64(len(output)) > b.room {
		output = cutMiddle(output, minHostOutput)
	}

	b.stored[e.Rollout] += len(output)
	b.room -= int64(len(output))
	return output
}

// storedOutput returns the total size of a rollout's distinct outputs. Identical outputs are stored once.
func storedOutput(r state.Reader, rollout string) (size int) {
	seen := map[string]bool{}
	for _, e := range state.List[model.ExecutionRow](r, model.ObjectsOf(rollout)) {
		if !seen[e.Output] {
			seen[e.Output] = true
			size += e.OutputSize
		}
	}

	return size
}

// endExecution stores an execution as done. If e.EndsTurn is set, it also records the result for the host in the
// rollout.
func endExecution(tx *state.Tx, e *model.ExecutionRow) error {
	e.Done = true
	e.Ended = tx.Now()
	if err := recordExecutionInHistory(tx, e); err != nil {
		return err
	}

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

// ExecutionState maps an execution to one of the states that a host has in a rollout.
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

// ExecutionWaitReason returns why an open execution is not done yet.
func ExecutionWaitReason(r state.Reader, e *model.ExecutionRow) string {
	why := HostWaitReason(r, e.RunsOn())
	switch {
	case e.Token != "" && why != "":
		return why + "; it had begun the " + e.Name
	case e.Token != "":
		return "the " + e.Name + " is running"
	case IsHalted(r, e):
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
	clean, _ := CleanResult(r, hostID, text)
	return clean
}

// CleanResult is like CleanOutput, and also reports whether it had to omit a part of the output.
func CleanResult(r state.Reader, hostID, text string) (clean string, isTruncated bool) {
	if text == "" {
		return "", false
	}

	escaped := EscapeOutput(plan.MaskTexts(r, hostID, cutMiddle(text, maxHostOutput))[0])
	return cutMiddle(escaped, maxHostOutput), max(len(text), len(escaped)) > maxHostOutput
}

// EscapeOutput escapes the characters that could control a terminal, and replaces invalid bytes.
func EscapeOutput(text string) string {
	var out strings.Builder
	for _, c := range strings.ReplaceAll(text, "\r\n", "\n") {
		if c != '\n' && c != '\t' && (unicode.IsControl(c) || unicode.Is(unicode.Bidi_Control, c)) {
			out.WriteString(strings.Trim(strconv.QuoteRuneToASCII(c), "'"))
		} else {
			out.WriteRune(c)
		}
	}

	return out.String()
}

// cutMiddle leaves out the middle of a string that is longer than limit bytes.
func cutMiddle(text string, limit int) string {
	if len(text) <= limit {
		return text
	}

	half := limit/2 - 32 // leaves room for the note
	head := strings.ToValidUTF8(text[:half], "")
	tail := strings.ToValidUTF8(text[len(text)-half:], "")
	return head + "\n" + redact.GapLine(len(text)-2*half) + tail
}
