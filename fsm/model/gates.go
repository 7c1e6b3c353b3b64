package model

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// Gates restrict the changes to the hosts of an environment. The zero value restricts nothing.
type Gates struct {
	// ApprovalAbove is how many hosts one person may change in an hour without approval. At 0, sessions need approval too.
	ApprovalAbove *int     `json:"approvalAbove,omitempty"`
	MaxHosts      string   `json:"maxHosts,omitempty"` // hosts in progress across all rollouts: "5" or "25%"
	Windows       []string `json:"windows,omitempty"`  // in which changes may begin, like "sat 02:00-06:00 Europe/Brussels"
}

// Limits of Gates.
const (
	maxApprovalAbove = 1000
	maxWindows       = 20
)

// IsZero reports whether there is no gate.
func (g Gates) IsZero() bool { return g.ApprovalAbove == nil && !g.Paces() }

// Paces reports whether hosts may have to wait for a window or for other hosts.
func (g Gates) Paces() bool { return g.MaxHosts != "" || len(g.Windows) > 0 }

// Validate returns Invalid if a gate is impossible.
func (g Gates) Validate() error {
	if n := g.ApprovalAbove; n != nil && (*n < 0 || *n > maxApprovalAbove) {
		return Errorf(Invalid, "gates: approvalAbove is %d: give a number of hosts from 0 to %d", *n, maxApprovalAbove)
	}

	if g.MaxHosts == BatchAll || (Waves{Batch: g.MaxHosts}).Validate() != nil {
		return Errorf(Invalid,
			"gates: maxHosts is %.40q: give a number of hosts like 5, or a share from 1%% to 100%%", g.MaxHosts)
	}

	if len(g.Windows) > maxWindows {
		return Errorf(Invalid, "gates: these are %d windows, and the limit is %d", len(g.Windows), maxWindows)
	}

	for _, text := range g.Windows {
		if _, err := parseWindow(text); err != nil {
			return err
		}
	}

	return nil
}

// Weakens reports whether g may let a change pass that old holds back. Each window that old lacks counts, even one
// within another.
func (g Gates) Weakens(old Gates) bool {
	previous, wasShare := Waves{Batch: old.MaxHosts}.batch()
	is, isShare := Waves{Batch: g.MaxHosts}.batch()
	added := func(window string) bool { return !slices.Contains(old.Windows, window) }
	return (old.ApprovalAbove != nil && (g.ApprovalAbove == nil || *g.ApprovalAbove > *old.ApprovalAbove)) ||
		(previous > 0 && (is == 0 || is > previous || isShare != wasShare)) ||
		(len(old.Windows) > 0 && (len(g.Windows) == 0 || slices.ContainsFunc(g.Windows, added)))
}

// Opens returns the first time from now on at which a change may begin. That is now while a window is open, or without
// windows. It is zero if no window can be read, since this node lacks their time zones.
func (g Gates) Opens(now time.Time) (first time.Time) {
	if len(g.Windows) == 0 {
		return now
	}

	for _, text := range g.Windows {
		if w, err := parseWindow(text); err == nil {
			if at := w.opens(now); first.IsZero() || at.Before(first) {
				first = at
			}
		}
	}

	return first
}

// String describes the gates for people.
func (g Gates) String() string {
	var parts []string
	if g.ApprovalAbove != nil {
		parts = append(parts, "approval above "+strconv.Itoa(*g.ApprovalAbove)+" hosts")
	}

	if g.MaxHosts != "" {
		parts = append(parts, "at most "+g.MaxHosts+" at once")
	}

	for _, w := range g.Windows {
		parts = append(parts, "window "+w)
	}

	if parts == nil {
		return "no gates"
	}

	return strings.Join(parts, ", ")
}

// window is a period that recurs each week. from and to are minutes since the midnight of one of its days.
type window struct {
	days     [7]bool // by time.Weekday
	from, to int
	zone     *time.Location
}

const minutesInDay = 24 * 60

// parseWindow parses "[DAYS] HH:MM-HH:MM [ZONE]". Error: Invalid.
func parseWindow(text string) (window, error) {
	w, clock, ok := parseWeekly(text, time.UTC)
	from, to, _ := strings.Cut(clock, "-")
	w.from = parseClock(from)
	w.to = parseClock(to)
	if !ok || w.from < 0 || w.from == minutesInDay || w.to < 0 || w.from == w.to {
		return w, Errorf(Invalid, "gates: a window is %.100q: give days, times and a time zone, "+
			"like \"sat 02:00-06:00 Europe/Brussels\" or \"mon-fri 22:00-02:00\"", text)
	}

	if w.to < w.from {
		w.to += minutesInDay
	}

	return w, nil
}

// parseWeekly parses the days and the zone of "[DAYS] CLOCK [ZONE]", and returns the word between them.
func parseWeekly(text string, zone *time.Location) (w window, clock string, ok bool) {
	words := strings.Split(text, " ")
	if strings.Contains(words[0], ":") {
		words = slices.Insert(words, 0, "sun-sat")
	}

	if len(text) > 100 || len(words) < 2 || len(words) > 3 {
		return w, "", false
	}

	w.zone = zone
	if len(words) == 3 {
		var err error

		// nodes differ in that
		w.zone, err = time.LoadLocation(words[2])
		if err != nil || words[2] == "" || strings.HasPrefix(strings.ToLower(words[2]), "local") {
			return w, "", false
		}
	}

	names := []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}
	for part := range strings.SplitSeq(strings.ToLower(words[0]), ",") {
		first, last, isRange := strings.Cut(part, "-")
		if !isRange {
			last = first
		}

		day := slices.Index(names, first)
		end := slices.Index(names, last)
		if day < 0 || end < 0 {
			return w, "", false
		}

		for w.days[end] = true; day != end; day = (day + 1) % len(names) {
			w.days[day] = true
		}
	}

	return w, words[1], true
}

// parseClock returns the minutes of a time from 00:00 to 24:00, or -1.
func parseClock(text string) int {
	if text == "24:00" {
		return minutesInDay
	}

	t, err := time.Parse("15:04", text)
	if err != nil {
		return -1
	}

	return t.Hour()*60 + t.Minute()
}

// opens returns now if the window is open, or else its next start.
func (w window) opens(now time.Time) time.Time {
	year, month, today := now.In(w.zone).Date()
	for day := today - 1; ; day++ {
		from := w.reached(year, month, day, w.from)
		to := w.reached(year, month, day, w.to)

		// The start of summer time can leave nothing of a window.
		if !w.days[time.Date(year, month, day, 0, 0, 0, 0, time.UTC).Weekday()] || !now.Before(to) || !from.Before(to) {
			continue
		}

		if from.After(now) {
			return from.UTC()
		}

		return now
	}
}

// reached returns when the clocks of the zone first reach a minute of a day. For a time that summer time skips or
// repeats, time.Date may be an hour earlier or later.
func (w window) reached(year int, month time.Month, day, minute int) time.Time {
	clock := time.Date(year, month, day, 0, minute, 0, 0, time.UTC)
	_, before := clock.Add(-24 * time.Hour).In(w.zone).Zone()
	at := clock.Add(-time.Duration(before) * time.Second).In(w.zone)
	_, after := at.Zone()
	if after == before {
		return at
	}

	changed, _ := at.ZoneBounds()
	return slices.MaxFunc([]time.Time{changed, clock.Add(-time.Duration(after) * time.Second)}, time.Time.Compare)
}

// ParseAt returns the time at which a write is to run: a date with a time, or the next "[DAYS] HH:MM [ZONE]". zone is
// the default. Error: Invalid.
func ParseAt(text string, now time.Time, zone *time.Location) (time.Time, error) {
	at, err := ParseTime("at", text)
	if err != nil {
		if at, err = time.Parse("2006-01-02 15:04", text); err == nil {
			at = window{zone: zone}.reached(at.Year(), at.Month(), at.Day(), at.Hour()*60+at.Minute())
		}
	}

	if w, clock, ok := parseWeekly(text, zone); ok && parseClock(clock) >= 0 {
		// longer than the hour that summer time skips
		w.from = parseClock(clock)
		w.to = parseClock(clock) + 2*60
		at = now
		err = nil
		for from := now; !at.After(now); from = from.Add(time.Minute) {
			if next := w.opens(from); next.After(from) {
				at = next
			}
		}
	}

	switch {
	case err != nil || at.IsZero():
		return at, Errorf(Invalid,
			"at is %.100q: give a time like \"sat 02:00\", \"sat 02:00 Europe/Brussels\" or 2026-01-31T02:00:00Z", text)
	case !at.After(now) || at.Sub(now) > RequestLife+time.Hour: // a week may have another hour
		return at, Errorf(Invalid, "at is %s: give a time within the next 7 days", FormatTime(at))
	}

	return at.UTC(), nil
}

// Clearance says how a rollout has passed the gates.
type Clearance struct {
	Person    string `json:"person,omitempty"`    // id of the user whose changes it counts as
	Approved  bool   `json:"approved,omitempty"`  // a second person has approved it
	Emergency bool   `json:"emergency,omitempty"` // no gate holds it back
	AnyTime   bool   `json:"anyTime,omitempty"`   // it needs no window
}

// GateUseRow is what one person has recently done in an environment that asks for approval.
type GateUseRow struct {
	EnvID    string               `json:"envId"`
	Person   string               `json:"person"`
	Changed  map[string]time.Time `json:"changed,omitempty"`  // when each host was last changed without approval, by id
	Sessions map[string]time.Time `json:"sessions,omitempty"` // until when each host is open for sessions, by id
}

// Table names the table of uses.
func (*GateUseRow) Table() string { return "gateuse" }

// Key returns GateUseKey.
func (u *GateUseRow) Key() string { return GateUseKey(u.EnvID, u.Person) }

// Ranges returns the uses of the environment.
func (u *GateUseRow) Ranges() []string { return []string{ObjectsOf(u.EnvID)} }

// Parent returns the environment.
func (u *GateUseRow) Parent() (table, key string) { return "environment", u.EnvID }

// GateUseKey returns the key of a person's use of an environment.
func GateUseKey(envID, person string) string { return envID + "/" + person }

// GatedIn returns the range of an organization's environments that have gates.
func GatedIn(orgID string) string { return "gated/" + orgID }

// RunningIn returns the range of the hosts of rollouts whose turn is running in an environment.
func RunningIn(envID string) string { return OpenRolloutHostsOf("running/" + envID) }
