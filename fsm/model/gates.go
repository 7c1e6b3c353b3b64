package model

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// Gates restrict the changes to the hosts of an environment. The zero value restricts nothing.
type Gates struct {
	futureFields

	// ApprovalAbove is how many hosts one person may change in an hour without approval. Sessions count too.
	ApprovalAbove *int   `json:"approvalAbove,omitempty"`
	MaxHosts      string `json:"maxHosts,omitempty"` // hosts in progress across all rollouts: "5" or "25%"
	// Windows are the maintenance windows in which changes may start, such as "sat 02:00-06:00 Europe/Brussels".
	Windows []string `json:"windows,omitempty"`
}

// Limits of Gates.
const (
	maxApprovalAbove = 1000
	maxWindows       = 20
)

// IsZero reports whether there is no gate.
func (g Gates) IsZero() bool {
	return g.ApprovalAbove == nil && !g.Paces() && g.futureFields == futureFields{}
}

// Paces reports whether the gates can make hosts wait for a maintenance window or for other hosts.
func (g Gates) Paces() bool { return g.MaxHosts != "" || len(g.Windows) > 0 }

// Validate returns an Invalid error if a gate has an invalid value.
func (g Gates) Validate() error {
	if n := g.ApprovalAbove; n != nil && (*n < 0 || *n > maxApprovalAbove) {
		return InvalidAt("gates.approvalAbove",
			"gates: approvalAbove is %d: specify a number of hosts from 0 to %d", *n, maxApprovalAbove)
	}

	if g.MaxHosts == BatchAll || (Waves{Batch: g.MaxHosts}).Validate() != nil {
		return InvalidAt("gates.maxHosts",
			"gates: maxHosts is %.40q: specify a number of hosts like 5, or a share from 1%% to 100%%", g.MaxHosts)
	}

	if len(g.Windows) > maxWindows {
		return InvalidAt("gates.windows", "gates: these are %d windows, and the limit is %d", len(g.Windows), maxWindows)
	}

	for i, text := range g.Windows {
		if _, err := parseWindow(text); err != nil {
			return InField(ItemPath("gates.windows", i), err)
		}
	}

	return nil
}

// Weakens reports whether g might allow a change that the old gates would hold back. The comparison is conservative:
// any window that old doesn't list weakens the gates, even if it lies within an old window.
func (g Gates) Weakens(old Gates) bool {
	looserApproval := old.ApprovalAbove != nil && (g.ApprovalAbove == nil || *g.ApprovalAbove > *old.ApprovalAbove)

	// A number of hosts can't be compared with a percentage, so switching between them is assumed to raise the limit.
	oldLimit, wasPercent := Waves{Batch: old.MaxHosts}.batch()
	limit, isPercent := Waves{Batch: g.MaxHosts}.batch()
	looserLimit := oldLimit > 0 && (limit == 0 || limit > oldLimit || isPercent != wasPercent)

	isNew := func(window string) bool { return !slices.Contains(old.Windows, window) }
	looserWindows := len(old.Windows) > 0 && (len(g.Windows) == 0 || slices.ContainsFunc(g.Windows, isNew))

	return looserApproval || looserLimit || looserWindows
}

// Opens returns the earliest time, at or after now, at which a change may start. That is now itself if a window is open
// or there are no windows. It returns the zero time if no window can be parsed, which happens if this node lacks their
// time zones.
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

// String returns a human-readable description of the gates.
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

// parseWindow parses "[DAYS] HH:MM-HH:MM [ZONE]". It can return an Invalid error.
func parseWindow(text string) (window, error) {
	w, clock, ok := parseWeekly(text, time.UTC)
	from, to, _ := strings.Cut(clock, "-")
	w.from = parseClock(from)
	w.to = parseClock(to)
	validStart := w.from >= 0 && w.from != minutesInDay
	validEnd := w.to >= 0 && w.to != w.from
	if !ok || !validStart || !validEnd {
		return w, Errorf(Invalid, "gates: a window is %.100q: specify days, times and a time zone, "+
			"like \"sat 02:00-06:00 Europe/Brussels\" or \"mon-fri 22:00-02:00\"", text)
	}

	// A window such as 22:00-02:00 ends on the next day.
	if w.to < w.from {
		w.to += minutesInDay
	}

	return w, nil
}

// parseWeekly parses a weekly time of the form "[DAYS] CLOCK [ZONE]", such as "mon-fri 22:00 Europe/Brussels". It
// returns a window with only the days and the time zone set, and leaves CLOCK for the caller to parse. DAYS defaults to
// every day, and ZONE defaults to zone.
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
		w.zone, err = time.LoadLocation(words[2])

		// Reject "Local" and "localtime", which can mean a different zone on each node.
		if err != nil || words[2] == "" || strings.HasPrefix(strings.ToLower(words[2]), "local") {
			return w, "", false
		}
	}

	if w.days, ok = parseDays(words[0]); !ok {
		return w, "", false
	}

	return w, words[1], true
}

// parseDays parses a list of weekdays and ranges, such as "mon,wed-fri", into a set indexed by time.Weekday. A range
// may wrap around the end of the week.
func parseDays(text string) (days [7]bool, ok bool) {
	names := []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}
	for part := range strings.SplitSeq(strings.ToLower(text), ",") {
		first, last, isRange := strings.Cut(part, "-")
		if !isRange {
			last = first
		}

		start := slices.Index(names, first)
		end := slices.Index(names, last)
		if start < 0 || end < 0 {
			return days, false
		}

		for day := start; day != end; day = (day + 1) % len(names) {
			days[day] = true
		}

		days[end] = true
	}

	return days, true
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
		from := w.firstInstant(year, month, day, w.from)
		to := w.firstInstant(year, month, day, w.to)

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

// nextStart returns the first start of the window after now. If the window is open now, that is the following one.
func (w window) nextStart(now time.Time) time.Time {
	for from := now; ; from = from.Add(time.Minute) {
		if next := w.opens(from); next.After(from) {
			return next
		}
	}
}

// firstInstant returns the first instant at which the clocks in the window's zone reach the given minute of the given
// day. time.Date can't be used for this, because it may be off by an hour for a time that daylight saving time skips or
// repeats.
func (w window) firstInstant(year int, month time.Month, day, minute int) time.Time {
	clock := time.Date(year, month, day, 0, minute, 0, 0, time.UTC)
	_, before := clock.Add(-24 * time.Hour).In(w.zone).Zone()
	at := clock.Add(-time.Duration(before) * time.Second).In(w.zone)
	_, after := at.Zone()
	if after == before {
		return at
	}

	// The offset changed in between. Use the new offset, or the moment of the change if the clocks jumped over the time.
	changed, _ := at.ZoneBounds()
	return slices.MaxFunc([]time.Time{changed, clock.Add(-time.Duration(after) * time.Second)}, time.Time.Compare)
}

// ParseAt parses the time at which a scheduled request should run. text is a timestamp as for ParseTime, a local
// "2006-01-02 15:04", or a weekly time "[DAYS] HH:MM [ZONE]", which means its next occurrence. zone is the default time
// zone.
//
// The result is in UTC. It returns an Invalid error unless the time is after now and within RequestLife.
func ParseAt(text string, now time.Time, zone *time.Location) (time.Time, error) {
	runAt, err := ParseTime("at", text)
	if err != nil {
		if runAt, err = time.Parse("2006-01-02 15:04", text); err == nil {
			runAt = window{zone: zone}.firstInstant(runAt.Year(), runAt.Month(), runAt.Day(), runAt.Hour()*60+runAt.Minute())
		}
	}

	if w, clock, ok := parseWeekly(text, zone); ok && parseClock(clock) >= 0 {
		// Treat the weekly time as the start of a window. The window lasts two hours, so that it still opens on a day when
		// daylight saving time skips an hour.
		w.from = parseClock(clock)
		w.to = w.from + 2*60
		runAt = w.nextStart(now)
		err = nil
	}

	switch {
	case err != nil || runAt.IsZero():
		return runAt, Errorf(Invalid,
			"at is %.100q: specify a time like \"sat 02:00\", \"sat 02:00 Europe/Brussels\" or 2026-01-31T02:00:00Z", text)
	case !runAt.After(now) || runAt.Sub(now) > RequestLife+time.Hour: // daylight saving time can add an hour
		return runAt, Errorf(Invalid, "at is %s: specify a time within the next 7 days", FormatTime(runAt))
	}

	return runAt.UTC(), nil
}

// Clearance records how a rollout passed the gates.
type Clearance struct {
	Person    string `json:"person,omitempty"`    // id of the user whose changes it counts as
	Approved  bool   `json:"approved,omitempty"`  // a second person has approved it
	Approver  string `json:"approver,omitempty"`  // id of that person
	Emergency bool   `json:"emergency,omitempty"` // no gate holds it back
	AnyTime   bool   `json:"anyTime,omitempty"`   // it needs no window

	// OwnedBy is who started or last resumed the rollout. Its revisions reach more hosts only while that actor may deploy.
	OwnedBy Actor `json:"ownedBy,omitzero"`
}

// GateUseRow records one user's recent activity in an environment that requires approval.
type GateUseRow struct {
	EnvID    string               `json:"envId"`
	Person   string               `json:"person"`
	Changed  map[string]time.Time `json:"changed,omitempty"`  // when each host was last changed without approval, by id
	Sessions map[string]time.Time `json:"sessions,omitempty"` // until when each host is open for sessions, by id
	Consoles map[string]Console   `json:"consoles,omitempty"` // open graphical consoles, by a random ID
}

// Console is an open graphical console. Unlike an SSH session it has no row, so this is what the gates count.
type Console struct {
	HostID string    `json:"hostId"`
	Until  time.Time `json:"until"` // when it is closed at the latest, even if its node has failed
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

// RunningIn returns the range of an environment's hosts that are currently running in any rollout.
func RunningIn(envID string) string { return OpenRolloutHostsOf("running/" + envID) }
