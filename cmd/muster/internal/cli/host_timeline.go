package cli

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// followInterval is the time between two reads of a timeline.
const followInterval = time.Second

func timelineCommand() command {
	return command{
		use:   "timeline HOST",
		short: "Show what happened to a host: edits, changes, patches, commands, sessions, drift, refusals",
		route: "host.timeline.show",
		send:  printTimeline,
		long: `Show everything that happened to a host in the last 400 days, and who did it. That includes the edits of its
environment, organization and applications that reached it. The timeline stays available after the host is deleted. If
the name is in use again, pass the old host's --id from muster host list --deleted.`,
		example: "  muster host timeline web1 --since yesterday\n  muster host timeline web1 --follow\n" +
			"  muster host timeline web1 --kind drift",
		flags: func(f *pflag.FlagSet) {
			f.Bool("follow", false, "keep printing what happens, until interrupted")
			f.String("since", "", "from this time on: yesterday, 2026-01-31, 24h, 7d")
			f.String("until", "", "before this time")
			f.String("kind", "", "only entries of this kind: "+strings.Join(spec.TimelineKinds(), ", "))
			f.String("id", "", "show the host with this ID, even if another host has its name now")
			f.Int("limit", 200, "how many of the newest entries, up to 1000")
		},
	}
}

func printTimeline(s *session, op client.Op) error {
	setPeriod(&op)
	if id := s.text("id"); id != "" {
		op.Query.Set("host_id", id)
	}

	printed := map[string]bool{}
	for first := true; ; first = false {
		entries, err := client.List[spec.TimelineEntry](s.ctx, s.cl, op)
		if err != nil && (first || (s.ctx.Err() == nil && !isTransient(err))) {
			return err
		}

		if err := s.printEntries(entries, printed); err != nil || !s.on("follow") {
			return err
		}

		select {
		case <-s.ctx.Done():
			return nil
		case <-time.After(followInterval):
		}
	}
}

// printEntries prints the timeline entries that are not in printed yet, and adds them. An entry whose text has changed
// is printed again.
func (s *session) printEntries(entries []spec.TimelineEntry, printed map[string]bool) error {
	docs := []json.RawMessage{}
	for _, e := range entries {
		line := timelineLine(e)
		if printed[e.Time+line] {
			continue
		}

		printed[e.Time+line] = true
		if !s.tabular() {
			docs = append(docs, model.ToJSON(e))
		} else if _, err := fmt.Fprintln(s.w, line); err != nil {
			return err
		}
	}

	if s.tabular() || (len(docs) == 0 && s.on("follow")) {
		return nil
	}

	return s.printList(docs, columns("TIME", "time", "KIND", "kind", "RESULT", "result", "USER", "actor",
		"MESSAGE", "message", "ROLLOUT", "rollout"))
}

// timelineLine formats an entry of a host's timeline in columns of fixed width, so that entries printed later line up.
// Additional lines of the message are indented below it.
func timelineLine(e spec.TimelineEntry) string {
	lines := strings.Split(strings.TrimSpace(e.Message), "\n")
	duration := ""
	text := lines[0]
	if e.Millis > 0 {
		duration = fmt.Sprintf("%.1fs", float64(e.Millis)/1000)
	}

	if e.Attempt > 1 {
		text += fmt.Sprintf(" (attempt %d)", e.Attempt)
	}

	if e.Actor != "" {
		text += ", by " + e.Actor
	}

	if e.Rollout != "" && e.Change == nil {
		text += ", rollout " + e.Rollout
	}

	lines[0] = fmt.Sprintf("%s  %-12s  %-9s  %6s  %s", readableTime(e.Time), e.Kind, e.Result, duration, text)
	for i := range lines {
		lines[i] = oneLine(lines[i])
	}

	return strings.Join(lines, "\n    ")
}
