package containers

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource"
)

// Secrets are masked later, and those from mounted files only if they are complete. So lines are omitted, but never
// shortened.
const (
	logTimeout   = 10 * time.Second
	shownLines   = 12
	maxLineBytes = 2000
	// maxHealthOutput is the size in bytes at which Podman cuts the output of a health check.
	maxHealthOutput = 500
)

// healthError describes the last run of a container's health check, which has failed.
func healthError(live *liveState) error {
	last := live.State.Health.Log[len(live.State.Health.Log)-1]
	output := last.Output
	if len(output) >= maxHealthOutput {
		output = output[:strings.LastIndex(output, "\n")+1]
	}

	return fmt.Errorf("its health check %w", &resource.ExitError{Code: last.ExitCode, Stderr: output})
}

// readLog returns the last lines that the container and Podman have printed since start. It reads the journal,
// because a container that exits is deleted.
func (ct *container) readLog(ctx context.Context, start time.Time) []string {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), logTimeout)
	defer cancel()

	_, _ = ct.run(ctx, "journalctl", "--sync") // without it, the last lines may be missing

	// Podman's events and systemd's messages match neither of the two conditions.
	out, err := ct.run(ctx, "journalctl", "--quiet", "--no-pager", "--all", "--output=json", "--reverse", "--lines=100",
		"--output-fields=MESSAGE,CONTAINER_PARTIAL_MESSAGE",
		fmt.Sprintf("--since=@%d.%06d", start.Unix(), start.Nanosecond()/1000),
		"CONTAINER_NAME="+ct.name, "+", "SYSLOG_IDENTIFIER="+unitPrefix+ct.name)
	if err != nil {
		return []string{"it cannot be read: " + err.Error()}
	}

	return lastLines(out)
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
