package model

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/netresearch/go-cron"
)

const (
	maxCron   = 256 // bytes of a schedule
	cronYears = 9   // how far ahead Next searches: there can be eight years between two 29ths of February

	lastWeek = -1 // the value of Cron.week for the last such weekday of the month

	scheduleExamples = `"daily 03:00", "sat 03:00 Europe/Brussels", "second tue 22:00", or the five fields of crontab, ` +
		`such as "30 4 * * mon"`
)

// Cron is a recurring schedule in a time zone.
type Cron struct {
	fields cron.Schedule // matches wall-clock times, which are represented as UTC
	week   int           // which occurrence of the weekday in its month matches: 1 to 5, lastWeek, or 0 for all
	zone   *time.Location
}

// ParseCron parses a schedule. It has one of two forms, and either may end with a time zone, which defaults to UTC:
//
//   - The five fields of crontab(5): minute, hour, day of the month, month and day of the week. If both day fields are
//     restricted, a day that matches either one qualifies. "tue#2" is the second Tuesday, and "fri#L" the last Friday.
//   - Days and a time of day, such as "daily 03:00", "mon-fri 22:00", "second tuesday 22:00" or "monthly".
//
// It returns an Invalid error that names the bad part, and also rejects a date that never occurs, such as February 30.
func ParseCron(text string) (schedule Cron, err error) {
	if len(text) > maxCron {
		return schedule, Errorf(Invalid, "schedule has %d bytes: specify at most %d", len(text), maxCron)
	}

	words, zone := cutZone(strings.Fields(text))
	schedule.zone = zone
	if fields, ok := cronFieldsOf(words); ok {
		words = fields
	}

	switch {
	case len(words) > 1 && len(words) != 5 && strings.Contains(strings.Trim(words[len(words)-1], "*/0123456789"), "/"):
		return schedule, Errorf(Invalid, "schedule: the time zone %q is unknown: specify one such as Europe/Brussels",
			words[len(words)-1])
	case len(words) != 5:
		return schedule, Errorf(Invalid, "schedule: %q is invalid: write %s", text, scheduleExamples)
	}

	if words[4], schedule.week, err = cutWeek(words[4], words[2]); err != nil {
		return schedule, err
	}

	if schedule.fields, err = parseCronFields(words); err != nil {
		return schedule, err
	}

	if schedule.Next(time.Unix(0, 0)).IsZero() {
		return schedule, Errorf(Invalid, "schedule is %q, but that day never comes", text)
	}

	return schedule, nil
}

// cutZone removes the last word if it is a time zone, and returns that zone or UTC.
func cutZone(words []string) ([]string, *time.Location) {
	if len(words) < 2 {
		return words, time.UTC
	}

	// "Local" and "localtime" can mean a different zone on each node.
	name := words[len(words)-1]
	zone, err := time.LoadLocation(name)
	if err != nil || strings.HasPrefix(strings.ToLower(name), "local") {
		return words, time.UTC
	}

	return words[:len(words)-1], zone
}

// cronFieldsOf converts a schedule in words to the fields of crontab. It returns false if the words have another form.
func cronFieldsOf(words []string) (fields []string, ok bool) {
	text := strings.ToLower(strings.TrimPrefix(strings.Join(words, " "), "@"))
	words = slices.DeleteFunc(strings.Fields(text), func(word string) bool {
		return slices.Contains([]string{"every", "on", "the", "at"}, word)
	})

	if len(words) == 0 {
		return nil, false
	}

	minutes := parseClock(words[len(words)-1])
	hasClock := minutes >= 0 && minutes < minutesInDay
	if hasClock {
		words = words[:len(words)-1]
	} else {
		minutes = 0
	}

	fields = []string{fmt.Sprint(minutes % 60), fmt.Sprint(minutes / 60), "*", "*", "*"}
	switch days := strings.Join(words, " "); days {
	case "", "day", "daily":
	case "hour", "hourly":
		fields[1] = "*"
		return fields, !hasClock
	case "week", "weekly":
		fields[4] = "sun"
	case "month", "monthly":
		fields[2] = "1"
	default:
		fields[4], ok = weekdayFieldOf(days)
		return fields, ok
	}

	return fields, true
}

// weekdayFieldOf converts days such as "mon-fri", "saturday" or "second tue" to the last field of crontab.
func weekdayFieldOf(days string) (field string, ok bool) {
	for day := range time.Weekday(7) {
		name := strings.ToLower(day.String())
		days = strings.ReplaceAll(days, name, name[:3])
	}

	weeks := map[string]string{
		"first": "#1", "second": "#2", "third": "#3", "fourth": "#4", "last": "#L",
		"1st": "#1", "2nd": "#2", "3rd": "#3", "4th": "#4",
	}

	ordinal, rest, _ := strings.Cut(days, " ")
	week, hasWeek := weeks[ordinal]
	if hasWeek {
		days = rest
	}

	_, ok = parseDays(days)
	return days + week, ok
}

// cutWeek splits a day of the week such as "tue#2" into the day and its occurrence in the month.
func cutWeek(field, dayOfMonth string) (weekday string, week int, err error) {
	weekday, suffix, found := strings.Cut(field, "#")
	if !found {
		return field, 0, nil
	}

	week = map[string]int{"1": 1, "2": 2, "3": 3, "4": 4, "5": 5, "L": lastWeek}[strings.ToUpper(suffix)]
	if week == 0 || dayOfMonth != "*" || strings.ContainsAny(weekday, ",-*/") {
		return "", 0, Errorf(Invalid, "schedule: the day of the week %q is invalid: specify one day followed by "+
			"#1 to #5 or #L, such as tue#2, and use * for the day of the month", field)
	}

	return weekday, week, nil
}

// parseCronFields parses the five fields of crontab. It can return an Invalid error.
func parseCronFields(fields []string) (cron.Schedule, error) {
	// Parse each field on its own first, so that the error can name the field and its valid values.
	for i, field := range []struct {
		name, values string
		option       cron.ParseOption
	}{
		{"minute", "0 to 59", cron.Minute}, {"hour", "0 to 23", cron.Hour}, {"day of the month", "1 to 31", cron.Dom},
		{"month", "1 to 12", cron.Month}, {"day of the week", "0 to 7", cron.Dow},
	} {
		if _, err := cron.MustNewParser(field.option).Parse(fields[i]); err != nil {
			return nil, Errorf(Invalid,
				"schedule: the %s %q is invalid: specify numbers from %s, ranges as 1-5, lists as 1,3, steps as */10, or *",
				field.name, fields[i], field.values)
		}
	}

	const crontab = cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.DowOrDom | cron.StepWildcard
	text := strings.Join(fields, " ")
	schedule, err := cron.MustNewParser(crontab).WithMaxSearchYears(cronYears).Parse("TZ=UTC " + text)
	if err != nil {
		return nil, Errorf(Invalid, "schedule: %q is invalid: %v", text, err)
	}

	return schedule, nil
}

// Next returns the first time after the specified one that matches the schedule, in UTC, or the zero time if it finds
// none.
//
// Each wall-clock time matches once. A time that daylight saving time skips matches when the clocks jump over it, and a
// time that repeats matches only the first time. Maintenance windows follow the same rule.
func (c Cron) Next(after time.Time) time.Time {
	_, offset := after.In(c.zone).Zone()
	clock := after.UTC().Add(time.Duration(offset) * time.Second)

	// A weekday occurs five times in February once in 28 years, or in 40 around the turn of a century.
	limit := clock.AddDate(41, 0, 0)
	for clock = c.fields.Next(clock); !clock.IsZero() && clock.Before(limit); clock = c.fields.Next(clock) {
		year, month, day := clock.Date()
		if !c.isInWeek(clock) {
			clock = time.Date(year, month, day, 23, 59, 0, 0, time.UTC)
			continue
		}

		if at := (window{zone: c.zone}).firstInstant(year, month, day, clock.Hour()*60+clock.Minute()); at.After(after) {
			return at.UTC()
		}
	}

	return time.Time{}
}

// Zone returns the time zone of the schedule.
func (c Cron) Zone() *time.Location { return c.zone }

// isInWeek reports whether a day is the occurrence of its weekday that the schedule asks for.
func (c Cron) isInWeek(day time.Time) bool {
	if c.week == lastWeek {
		return day.AddDate(0, 0, 7).Month() != day.Month()
	}

	return c.week == 0 || c.week == (day.Day()+6)/7
}
