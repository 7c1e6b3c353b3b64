package cli

import (
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
)

// revertCommand declares "muster revert".
func revertCommand() command {
	return command{
		use:   "revert [REVISION]",
		short: "Roll back a revision or a rollout, or return to an earlier time",
		long: `Roll back a change. Every change to the desired state is a numbered revision, which you can look up
with muster revision list. Reverting a revision creates a new revision with the earlier values, and
rolls it out to the hosts. The command shows the plan and asks for confirmation.

A revert fails if a later revision changed the same objects. If you revert a canceled revision, the
hosts that still have it return to the released state.

REVISION can also be a rollout ID. That reverts all of the rollout's revisions, and leaves the hosts
that it hasn't reached untouched.

With --to, the command reverts all revisions since a point in time, and cancels unfinished rollouts.
Secrets keep their current values, and hosts that enrolled later keep their own settings. This
applies to all environments without promoteFrom. To roll back an environment that has promoteFrom,
pass --env.`,
		example: `  muster revision list    # find the revision's number
  muster revert 41 --dry-run
  muster revert 41 --canary web1
  muster revert --env Prod --to 'tue 09:00'`,
		run:    revert,
		waits:  waitsForAll,
		writes: true,
		asks:   true,
		flags: func(f *pflag.FlagSet) {
			f.String("to", "", "return to the state at this `TIME`, such as 'tue 09:00', 2026-01-31T12:00:00Z or 24h")
			f.String("env", "", "with --to, roll back only this `ENVIRONMENT`")
			f.BoolP("yes", "y", false, "revert without asking for confirmation")
		},
	}
}

// revert implements "muster revert".
func revert(s *session) error {
	switch hasTime := s.peek("to") != ""; {
	case hasTime == (len(s.args) > 0):
		return usagef("specify either the number of a revision or --to TIME: see muster revision list")
	case hasTime:
		return revertToTime(s)
	case s.peek("env") != "":
		return usagef("--env applies only to --to, because a revision is reverted wherever it was made: omit --env")
	}

	op := client.Op{Name: "revisions.revert"}
	question := "This reverts revision "
	if !isNumber(s.args[0]) {
		op.Name = "rollouts.revert"
		question = "This reverts rollout "
	}

	if err := s.fill(&op, s.args); err != nil {
		return err
	}

	s.review.question = question + s.args[0] + "."
	return s.callRollout(op)
}

// revertToTime implements "muster revert --to".
func revertToTime(s *session) error {
	moment, err := parsePastTime(s.text("to"), time.Now())
	if err != nil {
		return err
	}

	op := client.Op{Name: "tracks.main.revert"}
	subject := "all environments without promoteFrom"
	var args []string
	if env := s.text("env"); env != "" {
		op.Name = "tracks.environment.revert"
		subject = env
		args = []string{env}
	}

	if err := s.fill(&op, args); err != nil {
		return err
	}

	op.Query.Set("to", moment.UTC().Format(time.RFC3339Nano))
	s.review.question = "This returns " + subject + " to the state of " +
		moment.Local().Format(output.ReadableLayout) + "."
	return s.callTrackChange(op)
}

// parsePastTime parses what parseTime accepts, and also "HH:MM" and "DAY HH:MM", such as "tue 09:00". These mean the
// last such time in the zone of now.
func parsePastTime(text string, now time.Time) (time.Time, error) {
	day, clock, hasDay := strings.Cut(strings.ToLower(text), " ")
	if !hasDay {
		clock = day
	}

	at, err := time.Parse("15:04", clock)
	if err != nil {
		return parseTime(text, now)
	}

	if date, err := time.ParseInLocation("2006-01-02 15:04", text, now.Location()); err == nil {
		return date, nil
	}

	for daysAgo := range 8 {
		moment := time.Date(now.Year(), now.Month(), now.Day()-daysAgo, at.Hour(), at.Minute(), 0, 0, now.Location())
		weekday := strings.ToLower(moment.Weekday().String())
		names := []string{weekday, weekday[:3], map[int]string{0: "today", 1: "yesterday"}[daysAgo]}
		if !moment.After(now) && (!hasDay || slices.Contains(names, day)) {
			return moment, nil
		}
	}

	return time.Time{}, usagef("%q is not a time in the past: specify one like \"tue 09:00\", "+
		"2026-01-31T12:00:00Z or 24h", text)
}
