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

// Answer is what an agent says about one execution of a command.
type Answer struct {
	AgentID, HostID string
	RunID           string // "": a native document has changed
	Command, Format string
	Digest          string // of the value; "": there is none
	Value           []byte // nil if the agent expects the document to have this digest
	Duration        time.Duration
	ExitStatus      int
	Error           string
	Refused         bool // the command did not run, so its document is not touched
}

// Validated returns the response within all limits. An invalid value is replaced by an error.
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

// Record stores validated responses of the hosts of one organization, which may store room more bytes. It ignores
// answers that no run waits for, so a repeated response has no effect.
func Record(tx *state.Tx, orgID string, answers []Answer, keep Retention, room int64) error {
	rec := recording{tx: tx, orgID: orgID, keep: keep, room: room}
	byRun := map[string][]Answer{}
	var order []string
	for _, a := range answers {
		if byRun[a.RunID] == nil {
			order = append(order, a.RunID)
		}

		byRun[a.RunID] = append(byRun[a.RunID], a)
	}

	for _, id := range order {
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

// recording is one call of Record.
type recording struct {
	tx    *state.Tx
	orgID string
	keep  Retention
	room  int64
}

// run records the responses to one run, if it exists.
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
		i, waits := run.waitsFor(a.HostID)
		if !waits {
			continue
		}

		outcome, err := rec.document(a)
		if err != nil {
			return err
		}

		if outcome == nil {
			continue
		}

		if a.Command != row.Command {
			outcome.Command = a.Command
		}

		row.Answered[i/8] |= 1 << (i % 8)
		if outcome.Error != "" {
			row.Failed[i/8] |= 1 << (i % 8)
		}

		batch.Answers = append(batch.Answers, *outcome)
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

// document writes a response to its document. The outcome is nil if the response does not count, so that the host is
// asked again.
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
			"the response was not stored: the host has %d documents; remove some with muster inventory document delete",
			maxDocuments)
		return out, nil
	}

	d.Checked = model.Execution{At: tx.Now(), DurationMS: out.DurationMS, ExitStatus: a.ExitStatus}
	switch {
	case a.Digest == "":
	case a.Digest == d.Latest.Digest:
		out.Version = d.Latest.Version
	case a.Value == nil: // the document has changed since the request
		return nil, nil
	case int64(len(a.Value)) > rec.room:
		out.Error = "the response was not stored: the organization's quota for bytes is used up; " +
			"ask an administrator of the site for more"
	default:
		rec.room -= int64(len(a.Value))
		if err := addVersion(tx, d, a.Format, a.Value, rec.keep); err != nil {
			return nil, err
		}

		out.Version = d.Latest.Version
		out.Changed = true
	}

	if a.RunID == "" && !out.Changed && out.Error == d.Error {
		return out, nil
	}

	d.Error = out.Error
	return out, state.Put(tx, d)
}
