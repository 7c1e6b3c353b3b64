package inventory

import (
	"cmp"
	"fmt"
	"strings"
	"time"
	"unicode"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxError is the length of a response's error in characters.
const maxError = 500

// Answer is an agent's response to one execution of an inventory command.
type Answer struct {
	AgentID, HostID string
	// RunID is the run that requested the execution. It is empty for an update of a native document.
	RunID           string
	Command, Format string
	// Digest is the digest of the value, or "" if the command returned none.
	Digest string
	// Value is the command's output as JSON. The agent omits it if the server should already have Digest.
	Value      []byte
	Duration   time.Duration
	ExitStatus int
	Error      string
	Refused    bool // the command did not run, so its document is not touched
}

// Validated returns a copy of an agent's response to an inventory command that is safe to store, because agents are not
// trusted. It recomputes the digest, truncates strings and removes their control characters. An invalid command name or
// value is dropped, and reported in the copy's Error.
func (a Answer) Validated() Answer {
	if CheckName("command", a.Command) != nil {
		a.Command = ""
		a.Refused = true
		a.Error = "the agent answered with an invalid name of a command"
	}

	if a.Refused {
		a.Digest = ""
		a.Value = nil
	}

	// An agent sends only the digest if the server already has the value.
	if a.Value != nil {
		a.Digest = state.Digest(a.Value)
		if err := validateValue(a.Command, a.Value); err != nil {
			a.Digest = ""
			a.Value = nil
			a.Error = "the response was not stored: " + err.Error()
		}
	}

	if a.Digest == "" {
		a.Error = cmp.Or(a.Error, "the agent answered without a value")
	}

	a.Digest = printable(a.Digest, 64)
	a.Format = printable(a.Format, 16)
	a.Error = printable(a.Error, maxError)
	a.Duration = max(a.Duration, 0)
	return a
}

// printable returns up to n characters of a string, on one line.
func printable(text string, n int) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}

		return ' '
	}, fmt.Sprintf("%.*s", n, text))
}

// Record stores the responses of one organization's hosts to inventory commands. Each response updates the host's
// document (the versioned result of that command) and its run (one request to several hosts). The responses must come
// from Answer.Validated. room is the number of bytes left in the organization's quota.
//
// A response counts only if its run still waits for that host, so a repeated response has no effect. A response without
// a run is accepted only for a native command, which is one that is built into the agent.
func Record(tx *state.Tx, orgID string, answers []Answer, keep Retention, room int64) error {
	rec := recording{tx: tx, orgID: orgID, keep: keep, room: room}
	byRun := map[string][]Answer{}
	var runIDs []string
	for _, a := range answers {
		if byRun[a.RunID] == nil {
			runIDs = append(runIDs, a.RunID)
		}

		byRun[a.RunID] = append(byRun[a.RunID], a)
	}

	for _, id := range runIDs {
		if err := rec.run(id, byRun[id]); err != nil {
			return err
		}
	}

	for _, a := range byRun[""] {
		if !Native(a.Command) {
			continue
		}

		if _, err := rec.document(a); err != nil {
			return err
		}
	}

	return nil
}

// recording holds the state of one call to Record.
type recording struct {
	tx    *state.Tx
	orgID string
	keep  Retention
	room  int64
}

// run records the responses to the inventory run with the given ID as one new batch, and marks the run as done once all
// its hosts have responded. It does nothing if the organization has no such run.
func (rec *recording) run(id string, answers []Answer) error {
	if id == "" {
		return nil
	}

	row, ok := state.Edit[model.RunRow](rec.tx, id)
	if !ok || row.OrgID != rec.orgID {
		return nil
	}

	run, err := LoadRun(rec.tx, row)
	if err != nil {
		return err
	}

	batch := &model.RunAnswers{OrgID: rec.orgID, RunID: id, Batch: row.Batches}
	for _, a := range answers {
		outcome, err := rec.recordForRun(run, a)
		if err != nil {
			return err
		}

		// The outcome is nil for a response that is ignored, such as a repeated one.
		if outcome != nil {
			batch.Answers = append(batch.Answers, *outcome)
		}
	}

	if len(batch.Answers) == 0 {
		return nil
	}

	row.Batches++
	if len(run.Waiting()) == 0 {
		row.State = model.RunDone
	}

	if err := state.Put(rec.tx, batch); err != nil {
		return err
	}

	return state.Put(rec.tx, row)
}

// recordForRun stores a response in its document, and marks the host as having responded in the run's row, which the
// caller writes. It returns nil if the run does not wait for the host or the response does not count.
func (rec *recording) recordForRun(run Run, a Answer) (*model.HostAnswer, error) {
	i, waits := run.waitsFor(a.HostID)
	if !waits {
		return nil, nil
	}

	outcome, err := rec.document(a)
	if err != nil || outcome == nil {
		return nil, err
	}

	if a.Command != run.Command {
		outcome.Command = a.Command
	}

	run.Answered[i/8] |= 1 << (i % 8)
	if outcome.Error != "" {
		run.Failed[i/8] |= 1 << (i % 8)
	}

	return outcome, nil
}

// document stores an agent's response to an inventory command in the host's document (the versioned result of that
// command), adding a version if the value has changed, and returns the outcome to show in the run that asked for it. An
// exceeded limit is reported in the outcome's Error.
//
// The outcome is nil if the response must be ignored: its agent no longer belongs to the host, or it omits a value that
// the server does not have. The run then keeps waiting, and the host is asked again.
func (rec *recording) document(a Answer) (*model.HostAnswer, error) {
	tx := rec.tx
	out := &model.HostAnswer{
		HostID:     a.HostID,
		DurationMS: a.Duration.Milliseconds(),
		ExitStatus: a.ExitStatus,
		Error:      a.Error,
	}

	if a.Refused {
		return out, nil
	}

	if agent, ok := state.Get[model.Agent](tx, a.AgentID); !ok || agent.HostID != a.HostID || agent.OrgID != rec.orgID {
		return nil, nil
	}

	d, exists := editDocument(tx, rec.orgID, a.HostID, a.Command)
	if !exists && !Native(a.Command) && len(state.Keys[model.DocumentRow](tx, model.ObjectsOf(a.HostID))) >= maxDocuments {
		out.Error = fmt.Sprintf(
			"the response was not stored: the host has %d documents; remove some with muster inventory delete",
			maxDocuments)
		return out, nil
	}

	d.Checked = model.Execution{At: tx.Now(), DurationMS: out.DurationMS, ExitStatus: a.ExitStatus}
	switch {
	case a.Digest == "": // the command returned no value, so the latest version stays
	case a.Digest == d.Latest.Digest:
		out.Version = d.Latest.Version
	// The agent omitted the value because it matched the digest in the request, but the document has changed since.
	case a.Value == nil:
		return nil, nil
	case int64(len(a.Value)) > rec.room:
		out.Error = "the response was not stored: the organization's quota for bytes is used up; " +
			"ask a cluster administrator for more"
	default:
		rec.room -= int64(len(a.Value))
		if err := addVersion(tx, d, a.Format, a.Value, rec.keep); err != nil {
			return nil, err
		}

		out.Version = d.Latest.Version
		out.Changed = true
	}

	// Outside a run, skip the write if it would change only the time of the last check.
	if a.RunID == "" && !out.Changed && out.Error == d.Error {
		return out, nil
	}

	d.Error = out.Error
	d.Outdated = false
	return out, putDocument(tx, d)
}
