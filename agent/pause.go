package agent

import (
	"os"
	"path/filepath"
	"strings"
	"time"
	"unicode"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/atomicfile"
)

// localPause is the format of pauseFile: a pause of drift correction that somebody started on the machine itself.
type localPause struct {
	Begun  journal.Seen  `json:"begun"` // with the machine's time
	Length time.Duration `json:"length"`
	By     string        `json:"by"`
	Reason string        `json:"reason,omitempty"`
}

// Pause stops the agent with the state directory dir from starting corrections for the given length of time. The agent
// may be running.
func Pause(dir string, length time.Duration, by, reason string) error {
	boot, since := bootTime()
	begun := journal.Seen{Time: time.Now(), Boot: boot, Since: since}
	pause := localPause{Begun: begun, Length: length, By: by, Reason: reason}
	return atomicfile.WriteJSON(filepath.Join(dir, pauseFile), pause)
}

// Resume ends a pause that Pause started.
func Resume(dir string) error { return os.RemoveAll(filepath.Join(dir, pauseFile)) }

// LocalPause describes the current pause that Pause started, or returns "" if there is none.
func LocalPause(dir string) string { return describeLocalPause(dir, bootTime) }

func bootTime() (id string, since time.Duration) { return sys.BootID(), sys.SinceBoot() }

func describeLocalPause(dir string, boot func() (string, time.Duration)) string {
	var p localPause
	if err := atomicfile.ReadJSON(filepath.Join(dir, pauseFile), &p); err != nil {
		return "paused on the machine, since " + pauseFile + " cannot be read: run muster-agent resume there"
	}

	id, since := boot()
	passed := since - p.Begun.Since
	if id != p.Begun.Boot { // only the wall clock knows how long the machine was off
		passed = max(since, time.Since(p.Begun.Time))
	}

	if passed >= p.Length {
		return ""
	}

	text := "paused on the machine by " + p.By + " until " + p.Begun.Time.Add(p.Length).UTC().Format(time.RFC3339)
	if p.Reason != "" {
		text += ": " + p.Reason
	}

	return heartbeatText(text)
}

// heartbeatText returns a string as one line that the orchestrator accepts in a heartbeat.
func heartbeatText(text string) string {
	text = strings.Join(strings.FieldsFunc(text, func(c rune) bool { return !unicode.IsPrint(c) }), " ")
	return strings.ToValidUTF8(text[:min(len(text), wire.MaxProblem)], "")
}
