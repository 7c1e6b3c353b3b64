package containers

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// Secrets are masked later, and those from mounted files only if they are complete. So lines are omitted, but never
// shortened.
const (
	logTimeout     = 10 * time.Second
	shownLines     = 12
	maxLineBytes   = 2000
	minSecretBytes = 4
	// maxHealthOutput is the size in bytes at which Podman cuts the output of a health check.
	maxHealthOutput = 500
)

// quoteHealth describes the last run of a container's health check, for appending to an error.
func quoteHealth(live *liveState) string {
	results := live.State.Health.Log
	if len(results) == 0 {
		return ""
	}

	last := results[len(results)-1]
	output := last.Output
	if len(output) >= maxHealthOutput {
		output = output[:strings.LastIndex(output, "\n")+1]
	}

	text := fmt.Sprintf("; its health check exited with status %d", last.ExitCode)
	if output = strings.TrimSpace(output); output != "" {
		text += ": " + output
	}

	return text
}

// quoteLog returns the last lines that the container and Podman have printed since start, for appending to an error.
// It reads the journal, because a container that exits is deleted.
func (ct *container) quoteLog(ctx context.Context, start time.Time) string {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), logTimeout)
	defer cancel()

	_, _ = ct.run(ctx, "journalctl", "--sync") // without it, the last lines may be missing

	// Podman's events and systemd's messages match neither of the two conditions.
	out, err := ct.run(ctx, "journalctl", "--quiet", "--no-pager", "--all", "--output=json", "--reverse", "--lines=100",
		"--output-fields=MESSAGE,CONTAINER_PARTIAL_MESSAGE",
		fmt.Sprintf("--since=@%d.%06d", start.Unix(), start.Nanosecond()/1000),
		"CONTAINER_NAME="+ct.name, "+", "SYSLOG_IDENTIFIER="+unitPrefix+ct.name)
	if err != nil {
		return fmt.Sprintf("; its log cannot be read: %v", err)
	}

	lines := lastLines(out)
	if len(lines) == 0 {
		return "; its log is empty"
	}

	return "; the end of its log:\n" + strings.Join(lines, "\n")
}

// lastLines returns the last lines of a log, oldest first. journal is the JSON that journalctl prints, newest first.
func lastLines(journal string) (lines []string) {
	containerID := regexp.MustCompile(`^[0-9a-f]{64}$`) // Podman prints it at each start and stop
	var line strings.Builder
	for _, text := range slices.Backward(strings.Split(journal, "\n")) {
		var entry struct {
			Message json.RawMessage `json:"MESSAGE"`
			Partial string          `json:"CONTAINER_PARTIAL_MESSAGE"`
		}
		if json.Unmarshal([]byte(text), &entry) != nil {
			continue
		}

		// journalctl prints a message with control characters as a list of bytes.
		var message string
		if json.Unmarshal(entry.Message, &message) != nil {
			var data []byte
			_ = json.Unmarshal(entry.Message, &data) // an entry without a message is skipped
			message = string(data)
		}

		// A line that is long, or was written in pieces, has several entries.
		line.WriteString(message)
		if entry.Partial != "" {
			continue
		}

		lines = append(lines, line.String())
		line.Reset()
	}

	lines = append(lines, line.String())
	for i := range lines {
		lines[i] = strings.TrimRight(lines[i], "\r\n")
		if len(lines[i]) > maxLineBytes {
			lines[i] = "(a long line)"
		}
	}

	lines = slices.DeleteFunc(lines, func(text string) bool { return text == "" || containerID.MatchString(text) })
	return lines[max(0, len(lines)-shownLines):]
}

// maskVariables masks the values of an earlier version's variables in err, except for those that are still in wanted.
// The caller's step doesn't know which of them were secrets. v may be nil.
func (v *version) maskVariables(err error, wanted map[string]string) error {
	if v == nil {
		return err
	}

	var former resourcetype.Secrets
	for name, value := range v.Attributes.Environment {
		// Masking a value such as 1 or on would garble the message.
		if value != wanted[name] && len(value) >= minSecretBytes {
			former.Texts = append(former.Texts, value)
		}
	}

	return former.MaskError(err)
}
