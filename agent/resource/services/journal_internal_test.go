package services

import (
	"slices"
	"strings"
	"testing"
)

// restartedUnit is the journal of a unit that has failed and is starting again, newest first.
const restartedUnit = `{"_PID": "9", "MESSAGE": "starting again"}
{"_PID": "1", "MESSAGE": "Scheduled restart job", "MESSAGE_ID": "` + messageRestartScheduled + `"}
{"_PID": "1", "MESSAGE": "Failed with result", "MESSAGE_ID": "` + messageUnitFailed + `"}
{"_PID": "8", "MESSAGE": [110, 111]}
{"_PID": "8", "MESSAGE": "half of a secr
{"_PID": "8", "MESSAGE": "starting"}
{"_PID": "1", "MESSAGE": "Scheduled restart job", "MESSAGE_ID": "` + messageRestartScheduled + `"}
{"_PID": "7", "MESSAGE": "an earlier run"}
`

func TestLinesBeforeExitIgnoreOtherRuns(t *testing.T) {
	if got := linesBeforeExit(restartedUnit); !slices.Equal(got, []string{"starting", "no"}) {
		t.Errorf("the lines are %q", got)
	}
}

func TestLinesBeforeExitReachBeyondTheStartLimit(t *testing.T) {
	_, earlier, _ := strings.Cut(restartedUnit, "\n")
	const refused = `{"_PID": "1", "MESSAGE": "Failed with result", "MESSAGE_ID": "` + messageUnitFailed + "\"}\n"
	if got := linesBeforeExit(refused + earlier); !slices.Equal(got, []string{"starting", "no"}) {
		t.Errorf("the lines are %q", got)
	}
}

func FuzzLinesBeforeExit(f *testing.F) {
	f.Add(restartedUnit)
	f.Fuzz(func(t *testing.T, output string) {
		if got := linesBeforeExit(output); len(got) > shownLines {
			t.Errorf("got %d lines", len(got))
		}
	})
}
