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
	ctx, cancel := context.WithTimeout(ctx, journalTimeout)
	defer cancel()

	// Without it, the last lines may be missing.
	_, _ = machine.Run(ctx, sys.Command{Argv: []string{"journalctl", "--sync"}})

	// With --since but without --reverse, some versions of journalctl return the first lines instead of the last.
	argv := []string{
		"journalctl", "--quiet", "--no-pager", "--all", "--output=json", "--output-fields=MESSAGE,MESSAGE_ID,_PID",
		"--reverse", "--lines=" + strconv.Itoa(journalEntries), "--unit=" + unit,
		fmt.Sprintf("--since=@%d.%06d", since.Unix(), since.Nanosecond()/1000),
	}

	result, _ := machine.Run(ctx, sys.Command{Argv: argv, Limit: journalBytes}) // the machine may have no journal
	return linesBeforeExit(result.Stdout)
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
	for line := range strings.Lines(output) {
		var entry journalEntry
		if json.Unmarshal([]byte(line), &entry) != nil { // the limit has cut this line
			continue
		}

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
