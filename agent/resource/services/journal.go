package services

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/sys"
)

const (
	journalTimeout = 5 * time.Second
	journalEntries = 1000    // how many of the newest entries are searched for the failed run
	journalBytes   = 4 << 20 // limits the memory for those entries
	shownLines     = 12
)

// The IDs of systemd's own messages, from sd-messages.h.
const (
	messageUnitStopping     = "de5b426a63be47a7b6ac3eaac82e2f6f"
	messageUnitReloading    = "d34d037fff1847e6ae669a370e705725"
	messageUnitSucceeded    = "7ad2d189f7e94e70a38c781354912448"
	messageUnitFailed       = "d9b373ed55a64feb8242e02dbe79a49c"
	messageRestartScheduled = "5eb03494b6584870a536b337290809b3"
)

// journalEntry is an entry as journalctl prints it in JSON.
type journalEntry struct {
	ID      string          `json:"MESSAGE_ID"`
	PID     string          `json:"_PID"`
	Message json.RawMessage `json:"MESSAGE"`
}

// text returns the entry's message, which journalctl prints as a list of bytes if it has control characters.
func (e journalEntry) text() string {
	var text string
	if json.Unmarshal(e.Message, &text) == nil {
		return text
	}

	var data []byte
	_ = json.Unmarshal(e.Message, &data) // an entry without a message yields an empty line
	return string(data)
}

// lastLines returns the last lines that a unit logged before it failed. It ignores entries from before since.
// Lines are not shortened, because the server can mask a secret only if it is complete.
func lastLines(ctx context.Context, machine System, unit string, since time.Time) []string {
	return linesBeforeExit(readJournal(ctx, machine, since, "--unit="+unit))
}

// Errors implements health.Manager.
func (c *Type) Errors(ctx context.Context, invocation string, since time.Time) (lines []string) {
	// This omits systemd's own errors. They are about failures, which the unit's state shows if they last.
	logged := readJournal(ctx, c.sys, since, "_SYSTEMD_INVOCATION_ID="+invocation, "--priority=err")
	for _, entry := range slices.Backward(parseJournal(logged)) {
		if len(lines) < shownLines {
			lines = append(lines, entry.text())
		}
	}

	return lines
}

// HasOnlyExited implements health.Manager.
func (c *Type) HasOnlyExited(ctx context.Context, unit string, since time.Time) (hasExited bool) {
	for _, entry := range parseJournal(readJournal(ctx, c.sys, since, "_PID=1", "UNIT="+unit)) {
		switch entry.ID {
		case messageUnitStopping, messageUnitReloading:
			return false
		case messageUnitSucceeded, messageUnitFailed, messageRestartScheduled:
			hasExited = true
		}
	}

	return hasExited
}

// readJournal returns the entries after a time that match journalctl's filters, as JSON and newest first.
func readJournal(ctx context.Context, machine System, since time.Time, filters ...string) string {
	ctx, cancel := context.WithTimeout(ctx, journalTimeout)
	defer cancel()

	// Without it, the last lines may be missing.
	_, _ = machine.Run(ctx, sys.Command{Argv: []string{"journalctl", "--sync"}})

	// With --since but without --reverse, some versions of journalctl return the first lines instead of the last.
	argv := []string{
		"journalctl", "--quiet", "--no-pager", "--all", "--output=json", "--output-fields=MESSAGE,MESSAGE_ID,_PID",
		"--reverse", "--lines=" + strconv.Itoa(journalEntries),
		fmt.Sprintf("--since=@%d.%06d", since.Unix(), since.Nanosecond()/1000),
	}

	argv = append(argv, filters...)
	result, _ := machine.Run(ctx, sys.Command{Argv: argv, Limit: journalBytes}) // the machine may have no journal
	return result.Stdout
}

// parseJournal decodes journalctl's JSON. It skips a line that the limit has cut.
func parseJournal(output string) (entries []journalEntry) {
	for line := range strings.Lines(output) {
		var entry journalEntry
		if json.Unmarshal([]byte(line), &entry) == nil {
			entries = append(entries, entry)
		}
	}

	return entries
}

// linesBeforeExit returns the last lines of a unit's latest failed run, oldest first. output is journalctl's JSON,
// newest first. It returns systemd's messages only if the unit's processes logged nothing, because the error already
// says what systemd knows.
func linesBeforeExit(output string) []string {
	var own, fromSystemd []string
	for _, entry := range failedRun(output) {
		if entry.PID == "1" {
			fromSystemd = append(fromSystemd, entry.text())
		} else {
			own = append(own, entry.text())
		}
	}

	lines := own
	if len(lines) == 0 {
		lines = fromSystemd
	}

	lines = lines[:min(len(lines), shownLines)]
	slices.Reverse(lines)
	return lines
}

// failedRun returns the entries of the latest run that failed, newest first. systemd may already have restarted the
// unit, and the start of the new run would push the cause out of view. If no run is known to have failed, failedRun
// returns the oldest one.
func failedRun(output string) (run []journalEntry) {
	hasFailed := false
	for _, entry := range parseJournal(output) {
		switch {
		case entry.ID != messageRestartScheduled:
			hasFailed = hasFailed || entry.ID == messageUnitFailed
			run = append(run, entry)
		case hasFailed && slices.ContainsFunc(run, func(e journalEntry) bool { return e.PID != "1" }):
			return run
		case hasFailed: // at its start limit, a unit fails without running
		default:
			run = nil
		}
	}

	return run
}
