package model

import (
	"strings"
	"time"

	"github.com/netresearch/go-cron"
)

const (
	maxCron   = 256 // bytes of a cron expression
	cronYears = 9   // how far ahead Next searches: there can be eight years between two 29ths of February
)

// ParseCron parses a cron expression with the five fields of crontab(5): minute, hour, day of the month, month and day
// of the week. Times are in UTC. If both day fields are restricted, a day that matches either one qualifies.
//
// It returns an Invalid error that names the bad field, and also rejects a date that never occurs, such as February 30.
// The schedule's Next method returns the zero time if it finds no further match.
func ParseCron(text string) (cron.Schedule, error) {
	if len(text) > maxCron {
		return nil, Errorf(Invalid, "cron has %d bytes: specify at most %d", len(text), maxCron)
	}

	parts := strings.Fields(text)
	if len(parts) != 5 {
		return nil, Errorf(Invalid, "cron is %q, which has %d fields: specify five, minute, hour, day of the month, "+
			"month and day of the week, such as \"30 4 * * mon\"", text, len(parts))
	}

	// Parse each field on its own first, so that the error can name the field and its valid values.
	for i, field := range []struct {
		name, values string
		option       cron.ParseOption
	}{
		{"minute", "0 to 59", cron.Minute}, {"hour", "0 to 23", cron.Hour}, {"day of the month", "1 to 31", cron.Dom},
		{"month", "1 to 12", cron.Month}, {"day of the week", "0 to 7", cron.Dow},
	} {
		if _, err := cron.MustNewParser(field.option).Parse(parts[i]); err != nil {
			return nil, Errorf(Invalid,
				"cron: the %s %q is invalid: specify numbers from %s, ranges as 1-5, lists as 1,3, steps as */10, or *",
				field.name, parts[i], field.values)
		}
	}

	const crontab = cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.DowOrDom | cron.StepWildcard
	schedule, err := cron.MustNewParser(crontab).WithMaxSearchYears(cronYears).Parse("TZ=UTC " + text)
	if err != nil {
		return nil, Errorf(Invalid, "cron is %q: %v", text, err)
	}

	if schedule.Next(time.Unix(0, 0)).IsZero() {
		return nil, Errorf(Invalid, "cron is %q: that day never comes", text)
	}

	return schedule, nil
}
