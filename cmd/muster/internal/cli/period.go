package cli

import (
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
)

// normalizeTime converts a time that the user typed to a form that the API accepts. "yesterday" and "today" become
// local midnight, and days such as 7d become hours. Text that it does not recognize is returned unchanged.
func normalizeTime(text string, now time.Time) string {
	if at, err := time.Parse(output.ReadableLayout, text); err == nil { // as tables print it
		return at.Format(time.RFC3339)
	}

	year, month, day := now.Date()
	switch text {
	case "yesterday":
		return time.Date(year, month, day-1, 0, 0, 0, 0, now.Location()).Format(time.RFC3339)
	case "today":
		return time.Date(year, month, day, 0, 0, 0, 0, now.Location()).Format(time.RFC3339)
	}

	if days, err := strconv.Atoi(strings.TrimSuffix(text, "d")); err == nil && strings.HasSuffix(text, "d") && days >= 0 {
		return strconv.Itoa(days*24) + "h"
	}

	return text
}

// parseTime parses what normalizeTime accepts, a time without a zone as UTC. "" is the zero time.
func parseTime(text string, now time.Time) (time.Time, error) {
	named := normalizeTime(text, now)
	if ago, err := time.ParseDuration(named); err == nil && ago >= 0 {
		return now.Add(-ago), nil
	}

	for _, form := range []string{time.RFC3339, time.DateTime, time.DateOnly} {
		if at, err := time.Parse(form, named); err == nil {
			return at, nil
		}
	}

	if text == "" {
		return time.Time{}, nil
	}

	return time.Time{}, usagef("%q is not a valid time: specify yesterday, a date such as 2026-01-31, a time such as "+
		"2026-01-31T12:00:00Z, or an age such as 24h or 7d", text)
}

// setPeriod replaces words like yesterday in the parameters since and until.
func setPeriod(op *client.Op) {
	for _, name := range []string{"since", "until"} {
		if op.Query.Has(name) {
			op.Query.Set(name, normalizeTime(op.Query.Get(name), time.Now()))
		}
	}
}

func periodFlags(f *pflag.FlagSet) {
	f.String("since", "", "start of the period, as a `TIME` such as yesterday, 2026-01-01 or 30d")
	f.String("until", "", "end of the period (exclusive), as a `TIME` such as today or 2026-02-01")
}

func periodRequest(_ *session, op *client.Op) error {
	setPeriod(op)
	return nil
}
