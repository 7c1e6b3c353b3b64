package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/sleep"
)

// followWait is how long one request waits for the next events.
const followWait = 30 * time.Second

func eventsCommand() command {
	return command{
		use:   "events",
		short: "List or follow the creation, update and deletion of objects",
		run:   printEvents,
		long: `List the objects that were created, updated and deleted, with who did it and when. The cluster keeps
a limited number of events, and deletes the oldest first. For a longer history, use muster audit.

With --follow, the command keeps printing events until you stop it, even if a node fails. Each event
has a cursor, which you can pass to --after to continue from there on any node. If the cursor is too
old or from before a restore, the error explains how to continue.`,
		example: "  muster events --org acme\n  muster events --follow --after now\n" +
			"  muster events --follow -o json --after 1700000000000-42-1",
		flags: func(f *pflag.FlagSet) {
			f.Bool("follow", false, "keep printing new events; with -o json, print one object per line")
			f.String("after", "", "list only the events after this `CURSOR`; now starts with the next event")
			f.Bool("all-orgs", false, "show the events of all organizations; for cluster administrators")
		},
		variants: []command{{
			when: "log",
			in:   []string{"env", "host"},
			run:  listLog,
			flags: func(f *pflag.FlagSet) {
				f.String("log", "",
					"list this `LOG` instead: agent (what agents reported), notification (who was notified) or other")
			},
		}},
	}
}

func listLog(s *session) error {
	log := s.text("log")
	if !slices.Contains([]string{"agent", "notification", "other"}, log) {
		return usagef("--log takes agent, notification or other, not %q", log)
	}

	cols := output.Columns("TIME", "timestamp", "MESSAGE", "message")
	return command{route: log + ".list", level: flagLevel, list: true, columns: cols}.call(s)
}

// readEvents returns a page of the organization's events, or with --all-orgs of all events.
func readEvents(s *session, opts ...client.Option) (spec.EventList, error) {
	if s.on("all-orgs") {
		return s.cl.ListSiteEvents(s.ctx, opts...)
	}

	org, err := s.organization()
	if err != nil {
		return spec.EventList{}, err
	}

	return s.cl.ListEvents(s.ctx, org, opts...)
}

// printEvents implements "muster events". It reads all events after the cursor in --after, page by page, and prints
// them as one list. With --follow, it calls followEvents instead.
func printEvents(s *session) error {
	after := s.text("after")
	if s.on("follow") {
		return followEvents(s, after)
	}

	var all []json.RawMessage
	for {
		// A wait of 0 makes the server return an empty page at the end, instead of waiting for more events.
		page, err := readEvents(s, client.WithAfter(after), client.WithWait(time.Duration(0)))
		if err != nil {
			return err
		}

		after = page.Cursor
		all = append(all, output.Documents(page.Items)...)
		if page.Count == 0 {
			return printEventList(s, all)
		}
	}
}

// followEvents prints the events after a cursor as they happen. It returns nil when the user interrupts it.
func followEvents(s *session, after string) error {
	if s.out.Format == "yaml" || s.out.Format == output.CSV || s.out.IsJSONPath() {
		return usagef("--follow prints one line per event: use -o table, json or name")
	}

	for {
		page, err := readEvents(s, client.WithAfter(after), client.WithWait(followWait))

		// Only a real cursor makes a retry safe: repeating "now" would miss the events in between.
		hasCursor := after != "" && after != "now"
		switch {
		case err == nil:
		case s.ctx.Err() != nil:
			return nil //nolint:nilerr // an interrupt is the normal way to stop following
		case isTransient(err) && hasCursor:
			sleep.For(s.ctx, time.Second)

			continue
		default:
			return err
		}

		after = page.Cursor
		for _, event := range page.Items {
			if err := printFollowedEvent(s, event); err != nil {
				return err
			}
		}
	}
}

// printFollowedEvent prints one event for --follow: as a line of JSON, as a row, or for -o name as its cursor.
func printFollowedEvent(s *session, e spec.Event) error {
	line := e.Cursor
	if s.out.Format == "json" {
		line = string(model.ToJSON(e))
	} else if s.out.IsTabular() {
		line = output.OneLine(fmt.Sprintf("%s  %-12s  %-16s  %s  %s  %s",
			output.ReadableTime(e.Time), e.Organization, e.Kind, shortPath(e.Path), e.Actor, e.Waiting))
		if note := noteLine(e.EventNote); note != "" {
			line += "\n" + note
		}
	}

	_, err := fmt.Fprintln(s.out.W, line)
	return err
}

// printEventList prints events. In a table, the sentence or path of an event has a line of its own, so that it is never
// truncated.
func printEventList(s *session, all []json.RawMessage) error {
	cols := output.Columns("CURSOR", "cursor", "TIME", "time", "ORGANIZATION", "organization", "KIND", "kind",
		"OBJECT", "object", "ACTOR", "actor", "WAITS", "waiting")
	if s.out.Format != output.Table {
		return s.printList(all, append(cols,
			output.Columns("PATH", "path", "STATUS", "summary.status", "MESSAGE", "message")...))
	}

	// Render the table first, so that its columns line up, and then insert the extra line after each row.
	cols = slices.DeleteFunc(cols, func(c output.Column) bool { return c.Field == "object" })
	var out strings.Builder
	table := output.ScreenBuffer{Width: output.ScreenWidth(s.out.W)}
	if err := (output.Printer{W: &table, Format: output.Table}).PrintList(all, cols); err != nil {
		return err
	}

	row := -1 // the heading
	for line := range strings.Lines(table.String()) {
		out.WriteString(line)
		if strings.HasPrefix(line, " ") { // a wrapped cell
			continue
		}

		if row >= 0 {
			path := "  " + output.OneLine(shortPath(output.Field(output.Parse(all[row]), "path")))
			out.WriteString(cmp.Or(noteLine(model.ParseEventNote(string(all[row]))), path) + "\n")
		}

		row++
	}

	_, err := io.WriteString(s.out.W, out.String())
	return err
}

// shortPath returns a path below its organization, if it has one.
func shortPath(path string) string {
	if parts := strings.SplitN(path, "/", 4); len(parts) == 4 && parts[1] == "organizations" {
		return parts[3]
	}

	return path
}

// noteLine returns the sentence of an event, or "".
func noteLine(n model.EventNote) string {
	if h := n.Summary; h != nil {
		line := fmt.Sprintf("  %s/%s %s: %s", h.Environment, h.Name, h.Status, h.Reason)
		return output.OneLine(strings.TrimSuffix(line, ": "))
	}

	if n.Message == "" {
		return ""
	}

	return output.OneLine(fmt.Sprintf("  %s/%s %s: %s", n.Environment, n.Host, n.Sync, n.Message))
}
