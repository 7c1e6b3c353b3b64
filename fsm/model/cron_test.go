package model_test

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

func TestCronNext(t *testing.T) {
	const form = "2006-01-02 15:04 Mon"
	for _, c := range []struct{ cron, after, want string }{
		{"* * * * *", "2026-03-01 10:00 Sun", "2026-03-01 10:01 Sun"},
		{"30 4 * * *", "2026-03-01 10:00 Sun", "2026-03-02 04:30 Mon"},
		{"30 4 * * *", "2026-03-01 04:29 Sun", "2026-03-01 04:30 Sun"},
		{"30 4 * * *", "2026-03-01 04:30 Sun", "2026-03-02 04:30 Mon"},
		{"*/15 9-17 * * mon-fri", "2026-03-06 17:45 Fri", "2026-03-09 09:00 Mon"},
		{"0 0 1 1 *", "2026-01-01 00:00 Thu", "2027-01-01 00:00 Fri"},
		{"0 0 29 2 *", "2026-03-01 00:00 Sun", "2028-02-29 00:00 Tue"},
		{"0 0 31 * *", "2026-04-01 00:00 Wed", "2026-05-31 00:00 Sun"},
		{"5,10 3 13 * fri", "2026-03-01 00:00 Sun", "2026-03-06 03:05 Fri"}, // either day
		{"0 12 * * 7", "2026-03-02 00:00 Mon", "2026-03-08 12:00 Sun"},
		{"0 12 * dec sun", "2026-03-02 00:00 Mon", "2026-12-06 12:00 Sun"},
		{"59 23 31 12 *", "2026-12-31 23:59 Thu", "2027-12-31 23:59 Fri"},
		{"0 22-2 * * *", "2026-03-01 23:30 Sun", "2026-03-02 00:00 Mon"},
		// A field that begins with * does not count as given.
		{"0 0 */2 * mon", "2026-03-02 00:00 Mon", "2026-03-09 00:00 Mon"},
		{"10/20 * * * *", "2026-03-01 10:11 Sun", "2026-03-01 10:30 Sun"},

		// The nth weekday, and schedules in words.
		{"0 22 * * tue#2 Europe/Berlin", "2026-12-29 07:00 Tue", "2027-01-12 21:00 Tue"},
		{"second Tuesday at 22:00 Europe/Berlin", "2027-06-08 20:00 Tue", "2027-07-13 20:00 Tue"},
		{"0 0 * * fri#L", "2026-05-01 00:00 Fri", "2026-05-29 00:00 Fri"},
		{"last fri 04:30", "2026-02-01 00:00 Sun", "2026-02-27 04:30 Fri"},
		{"0 0 * feb mon#5", "2026-03-01 00:00 Sun", "2044-02-29 00:00 Mon"},
		{"mon-fri 22:00", "2026-03-06 22:00 Fri", "2026-03-09 22:00 Mon"},
		{"every day 03:00 Asia/Kolkata", "2026-03-01 10:00 Sun", "2026-03-01 21:30 Sun"},
		{"monthly", "2026-03-01 10:00 Sun", "2026-04-01 00:00 Wed"},
		{"@weekly", "2026-03-01 10:00 Sun", "2026-03-08 00:00 Sun"},
		{"hourly", "2026-03-01 10:00 Sun", "2026-03-01 11:00 Sun"},

		// Brussels skips 02:00 to 03:00 on March 29, and repeats it on October 25. Each day has one run.
		{"0 3 * * sat Europe/Brussels", "2026-03-28 02:00 Sat", "2026-04-04 01:00 Sat"},
		{"30 2 * * * Europe/Brussels", "2026-03-28 01:30 Sat", "2026-03-29 01:00 Sun"},
		{"30 2 * * * Europe/Brussels", "2026-03-29 01:00 Sun", "2026-03-30 00:30 Mon"},
		{"30 2 * * * Europe/Brussels", "2026-10-24 00:30 Sat", "2026-10-25 00:30 Sun"},
		{"30 2 * * * Europe/Brussels", "2026-10-25 00:30 Sun", "2026-10-26 01:30 Mon"},
		{"30 2 * * * Europe/Brussels", "2026-10-25 01:10 Sun", "2026-10-26 01:30 Mon"},
	} {
		after, err := time.Parse(form, c.after)
		if err != nil {
			t.Fatal(err)
		}

		table, err := model.ParseCron(c.cron)
		if err != nil {
			t.Errorf("%s: %v", c.cron, err)
			continue
		}

		if got := table.Next(after).Format(form); got != c.want {
			t.Errorf("%s after %s: %s, want %s", c.cron, c.after, got, c.want)
		}

		if got := table.Next(after.Add(30 * time.Second)).Format(form); got != c.want {
			t.Errorf("%s half a minute after %s: %s, want %s", c.cron, c.after, got, c.want)
		}
	}
}

func TestCronRefuses(t *testing.T) {
	for cron, what := range map[string]string{
		"": "five", "* * * *": "five fields", "60 * * * *": "minute", "* 24 * * *": "hour",
		"* * 0 * *": "day of the month", "* * * 13 *": "month",
		"* * * * 8": "day of the week", "*/0 * * * *": "minute", "*/-1 * * * *": "minute", "1-2-3 * * * *": "minute",
		"0 0 30 2 *": "never comes", "@reboot": "daily 03:00", "a * * * *": "minute", "0 0 * foo *": "month",
		"0 0 L * *": "day of the month", "TZ=UTC 0 0 * *": "minute",
		"0 0 * * * Europe/Nowhere": "time zone", "sat 03:00 Mars/Olympus": "time zone", "0 0 * * * Local": "invalid",
		"0 0 * * tue#6": "#1 to #5", "0 0 1 * tue#2": "#1 to #5", "second mon-fri 03:00": "one day", "hourly 03:00": "invalid",
		strings.Repeat("1,", 200) + "1 * * * *": "at most 256",
	} {
		if _, err := model.ParseCron(cron); model.CodeOf(err) != model.Invalid || !strings.Contains(err.Error(), what) {
			t.Errorf("%q: %v, want %s", cron, err, what)
		}
	}
}

// FuzzCron checks that the next time of an accepted expression is later and matches the expression.
func FuzzCron(f *testing.F) {
	for _, s := range []string{"* * * * *", "30 4 1,15 * 5", "*/15 9-17 * jan-mar mon-fri", "0 0 29 2 *",
		"second tue 02:30 Europe/Berlin", "0 0 * * fri#L"} {
		f.Add(s, int64(1_800_000_000))
	}

	f.Fuzz(func(t *testing.T, text string, at int64) {
		c, err := model.ParseCron(text)
		if err != nil {
			if model.CodeOf(err) != model.Invalid {
				t.Fatalf("%q: %v", text, err)
			}

			return
		}

		after := time.Unix(at%4_000_000_000, 0)
		next := c.Next(after)
		if !next.IsZero() && (!next.After(after) || !c.Next(next.Add(-time.Minute)).Equal(next)) {
			t.Fatalf("%q after %s: %s", text, after, next)
		}
	})
}
