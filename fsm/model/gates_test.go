package model

import (
	"testing"
	"time"
	_ "time/tzdata"
)

func utc(t *testing.T, text string) time.Time {
	t.Helper()
	at, err := time.Parse("2006-01-02 15:04", text)
	if err != nil {
		t.Fatal(err)
	}

	return at
}

func TestWindowsOpenInTheirTimeZone(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ window, now, opens string }{
		{"sat 02:00-06:00 Europe/Brussels", "2026-01-28 12:00", "2026-01-31 01:00"},
		{"sat 02:00-06:00 Europe/Brussels", "2026-01-31 04:59", "2026-01-31 04:59"},
		{"sat 02:00-06:00 Europe/Brussels", "2026-01-31 05:00", "2026-02-07 01:00"},
		{"sat 02:00-06:00 Europe/Brussels", "2026-07-01 12:00", "2026-07-04 00:00"},
		{"sun 02:00-03:00 Europe/Brussels", "2026-03-28 12:00", "2026-04-05 00:00"}, // summer time skips this hour
		{"sun 02:00-06:00 America/New_York", "2026-03-07 12:00", "2026-03-08 07:00"},
		{"sun 00:00-02:30 America/New_York", "2026-03-08 06:45", "2026-03-08 06:45"},
		{"sun 04:00-06:00 America/New_York", "2026-03-07 12:00", "2026-03-08 08:00"},
		{"sun 00:00-02:00 Europe/Brussels", "2026-10-25 00:30", "2026-10-31 23:00"}, // the first 02:30 of that night
		{"sun 03:00-04:00 Europe/Brussels", "2026-10-24 12:00", "2026-10-25 02:00"},
		{"mon 08:00-09:00 Pacific/Auckland", "2026-02-01 12:00", "2026-02-01 19:00"},
		{"mon-fri 22:00-02:00", "2026-01-31 01:00", "2026-01-31 01:00"},
		{"mon-fri 22:00-02:00", "2026-01-31 22:00", "2026-02-02 22:00"},
		{"fri-mon,wed 00:00-24:00", "2026-02-03 10:00", "2026-02-04 00:00"},
		{"03:00-04:00", "2026-01-31 04:00", "2026-02-01 03:00"},
	} {
		g := Gates{Windows: []string{c.window}}
		err := g.Validate()
		got := g.Opens(utc(t, c.now))
		if err != nil || !got.Equal(utc(t, c.opens)) {
			t.Errorf("%s at %s: opens at %s (%v), want %s", c.window, c.now, got, err, c.opens)
		}
	}

	for _, bad := range []string{
		"", "sat", "sat 2-6", "sat 02:00", "sat 02:00-02:00", "caturday 02:00-03:00", "02:00-25:00",
		"02:00-03:00 Local", "02:00-03:00 Mars/Base", "02:00-03:00 ",
	} {
		if err := (Gates{Windows: []string{bad}}).Validate(); CodeOf(err) != Invalid {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

func TestAtIsTheNextSuchTimeWithinAWeek(t *testing.T) {
	t.Parallel()

	// A Saturday.
	now := utc(t, "2026-01-31 02:30")
	zone := time.FixedZone("", -3600)
	for text, want := range map[string]string{
		"sat 02:00":            "2026-01-31 03:00",
		"sat 02:00 UTC":        "2026-02-07 02:00",
		"01:30":                "2026-02-01 02:30",
		"2026-02-01 10:00":     "2026-02-01 11:00",
		"2026-02-01T10:00:00Z": "2026-02-01 10:00",
		"2026-01-30T10:00:00Z": "",
		"2026-02-08T10:00:00Z": "",
		"soon":                 "",
		"":                     "",
	} {
		if got, err := ParseAt(text, now, zone); (err != nil) != (want == "") || (err == nil && !got.Equal(utc(t, want))) {
			t.Errorf("%q: %s, %v; want %q", text, got, err, want)
		}
	}
}

func TestDateInASkippedHourIsNotEarly(t *testing.T) {
	t.Parallel()
	zone, err := time.LoadLocation("America/New_York")
	if err != nil {
		t.Fatal(err)
	}

	if got, err := ParseAt("2026-03-08 02:30", utc(t, "2026-03-07 12:00"), zone); err != nil ||
		!got.Equal(utc(t, "2026-03-08 07:00")) {
		t.Errorf("%s, %v; want the end of the skipped hour", got, err)
	}
}

func TestGatesWeaken(t *testing.T) {
	t.Parallel()
	a := "sat 02:00-06:00"
	b := "sun 02:00-06:00"
	for _, c := range []struct{ strict, weak Gates }{
		{Gates{ApprovalAbove: new(0)}, Gates{}},
		{Gates{ApprovalAbove: new(1)}, Gates{ApprovalAbove: new(2)}},
		{Gates{MaxHosts: "1"}, Gates{}},
		{Gates{MaxHosts: "10%"}, Gates{MaxHosts: "11%"}},
		{Gates{Windows: []string{a}}, Gates{}},
		{Gates{Windows: []string{a}}, Gates{Windows: []string{b, a}}},
	} {
		if !c.weak.Weakens(c.strict) || c.strict.Weakens(c.weak) || c.strict.Weakens(c.strict) {
			t.Errorf("(%s) must be stricter than (%s)", c.strict, c.weak)
		}
	}

	if !(Gates{MaxHosts: "5%"}).Weakens(Gates{MaxHosts: "10"}) {
		t.Error("a share may be more than a number")
	}
}

// FuzzWindow checks that each valid window opens within 15 days, and that each accepted time is in the future.
func FuzzWindow(f *testing.F) {
	for _, seed := range []string{
		"sat 02:00-06:00 Europe/Brussels", "fri-mon,wed 22:00-02:00", "00:00-24:00", "sat 02:00", "24:00",
	} {
		f.Add(seed, uint32(1774745000))
	}

	f.Fuzz(func(t *testing.T, text string, seconds uint32) {
		now := time.Unix(int64(seconds), 0)
		g := Gates{Windows: []string{text}}
		if at := g.Opens(now); g.Validate() == nil &&
			(at.Before(now) || at.Sub(now) > 15*24*time.Hour || !g.Opens(at).Equal(at)) {
			t.Errorf("at %s it opens at %s", now, at)
		}

		if at, err := ParseAt(text, now, time.UTC); err == nil && !at.After(now) {
			t.Errorf("at %s it is %s", now, at)
		}
	})
}
