package cli

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/sleep"
)

// followInterval is the time between two reads of a timeline.
const followInterval = time.Second

func timelineCommand() command {
	return command{
		use:   "timeline HOST",
		short: "Show a host's history of edits, changes, patches, commands, sessions and drift",
		route: "host.timeline.show",
		send:  printTimeline,
		long: `Show everything that happened to a host in the last 400 days, and who did it. This includes the
edits to its environment, organization and applications that reached the host.

The timeline remains available after the host is deleted. If a new host has the same name, look up
the old host's ID with muster host list --deleted, and pass it to --id.`,
		example: "  muster host timeline web1 --since yesterday\n  muster host timeline web1 --follow\n" +
			"  muster host timeline web1 --kind drift",
		flags: func(f *pflag.FlagSet) {
			f.Bool("follow", false, "keep printing new entries until you press Ctrl-C")
			f.String("since", "", "show only entries after this `TIME`, such as yesterday, 2026-01-31, 24h or 7d")
			f.String("until", "", "show only entries before this `TIME`")
			f.String("kind", "", "show only entries of this `KIND`: "+strings.Join(spec.TimelineKinds(), ", "))
			f.String("id", "", "show the host with this `ID`, even if another host has its name now")
			f.Int("limit", 200, "maximum `NUMBER` of entries to show, counting from the newest, up to 1000")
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

		if err := printEntries(s, entries, printed); err != nil || !s.on("follow") {
			return err
		}

		if !sleep.For(s.ctx, followInterval) {
			return nil
		}
	}
}

// printEntries prints the timeline entries that are not in printed yet, and adds them. An entry whose text has changed
// is printed again.
func printEntries(s *session, entries []spec.TimelineEntry, printed map[string]bool) error {
	docs := []json.RawMessage{}
	for _, e := range entries {
		line := timelineLine(e)
		if printed[e.Time+line] {
			continue
		}

		printed[e.Time+line] = true
		if !s.out.IsTabular() {
			docs = append(docs, model.ToJSON(e))
		} else if _, err := fmt.Fprintln(s.out.W, line); err != nil {
			return err
		}
	}

	if s.out.IsTabular() || (len(docs) == 0 && s.on("follow")) {
		return nil
	}

	return s.printList(docs, output.Columns("TIME", "time", "KIND", "kind", "RESULT", "result", "USER", "actor",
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

	lines[0] = fmt.Sprintf("%s  %-12s  %-9s  %6s  %s", output.ReadableTime(e.Time), e.Kind, e.Result, duration, text)
	for i := range lines {
		lines[i] = output.OneLine(lines[i])
	}

	return strings.Join(lines, "\n    ")
}
