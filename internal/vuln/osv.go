package vuln

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

// osvRecord has the fields of an OSV record that tables need. See https://ossf.github.io/osv-schema/.
type osvRecord struct {
	ID         string        `json:"id"`
	Modified   string        `json:"modified"`
	Withdrawn  string        `json:"withdrawn"`
	Summary    string        `json:"summary"`
	Details    string        `json:"details"`
	Upstream   []string      `json:"upstream"`
	Aliases    []string      `json:"aliases"`
	Related    []string      `json:"related"`
	Severity   []osvScore    `json:"severity"`
	Affected   []osvAffected `json:"affected"`
	References []struct {
		URL string `json:"url"`
	} `json:"references"`
}

type osvScore struct {
	Score string `json:"score"`
}

type osvAffected struct {
	Package struct {
		Ecosystem string `json:"ecosystem"`
		Name      string `json:"name"`
	} `json:"package"`
	Ranges []struct {
		Type   string     `json:"type"`
		Events []osvEvent `json:"events"`
	} `json:"ranges"`
	Versions jsontext.Value `json:"versions"` // long, and only needed if there are no ranges
	Severity []osvScore     `json:"severity"`
	Specific struct {
		Urgency        string `json:"urgency"`
		UbuntuPriority string `json:"ubuntu_priority"`
	} `json:"ecosystem_specific"`
}

type osvEvent struct {
	Introduced   string `json:"introduced"`
	Fixed        string `json:"fixed"`
	LastAffected string `json:"last_affected"`
}

var (
	cvePattern = regexp.MustCompile(`CVE-\d{4}-\d{4,12}`)
	// ownRecordID matches the ID of a record about a single CVE, such as DEBIAN-CVE-2024-6387.
	ownRecordID = regexp.MustCompile(`^(?:[A-Z]+-)?(CVE-\d{4}-\d{4,12})$`)
	// bugFixID matches the IDs that AlmaLinux and Rocky Linux use for bug fixes and enhancements.
	bugFixID   = regexp.MustCompile(`^(AL|RL|RX)[BE]A-`)
	streamName = regexp.MustCompile(`\b[a-z0-9][\w.+-]*:[\w.]*\w`)
)

// NormalizeID returns the form in which tables have the ID of a CVE or an advisory.
func NormalizeID(id string) string {
	id = strings.ToUpper(id)
	if m := ownRecordID.FindStringSubmatch(id); m != nil {
		return m[1]
	}

	return id
}

func isCVE(id string) bool { return strings.HasPrefix(id, "CVE-") }

// cves returns the sorted CVEs that a record is about. A security advisory without any stands for itself, and the
// result is empty only for a bug fix.
func (r *osvRecord) cves(id string) []string {
	if isCVE(id) {
		return []string{id}
	}

	sources := [][]string{slices.Concat(r.Upstream, r.Aliases), r.Related}
	if !bugFixID.MatchString(id) {
		// A few advisories of AlmaLinux name their CVEs only in links.
		var links []string
		for _, reference := range r.References {
			links = append(links, reference.URL)
		}

		sources = append(sources, links)
	}

	for _, texts := range sources {
		if cves := cvePattern.FindAllString(strings.Join(texts, " "), -1); len(cves) > 0 {
			slices.Sort(cves)
			return slices.Compact(cves)
		}
	}

	if bugFixID.MatchString(id) {
		return nil
	}

	return []string{id}
}

func (r *osvRecord) modified() time.Time {
	t, _ := time.Parse(time.RFC3339, r.Modified) // a record without a valid time is not the newest
	return t
}

// isWithdrawn reports whether the record no longer applies. Some exporters write a zero time instead of omitting it.
func (r *osvRecord) isWithdrawn() bool {
	t, err := time.Parse(time.RFC3339, r.Withdrawn)
	return err == nil && t.Unix() > 0 && t.Before(time.Now())
}

// maxSummary is the length of a summary in characters.
const maxSummary = 120

func (r *osvRecord) summary() string {
	text := []rune(clean(cmp.Or(r.Summary, r.Details)))
	if len(text) > maxSummary {
		return string(text[:maxSummary-1]) + "…"
	}

	return string(text)
}

// clean returns a string on one line, without tabs or other control characters.
func clean(text string) string {
	isSeparator := func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }
	return strings.Join(strings.FieldsFunc(strings.ToValidUTF8(text, "?"), isSeparator), " ")
}

// rows returns the ranges of versions that are affected. They lack the record's ID, severity and streams.
func (a *osvAffected) rows(compare func(a, b string) int) (rows []row) {
	hasRange := false
	for _, r := range a.Ranges {
		if r.Type == "ECOSYSTEM" && len(r.Events) > 0 {
			hasRange = true
			rows = append(rows, rowsOfEvents(r.Events, compare)...)
		}
	}

	if hasRange {
		return rows
	}

	// A record that names a package without any versions clears none of them.
	var versions []string
	if jsonv2.Unmarshal(a.Versions, &versions) != nil || len(versions) == 0 {
		return []row{{}}
	}

	for _, version := range versions {
		rows = append(rows, row{introduced: clean(version), lastAffected: clean(version)})
	}

	return rows
}

// rowsOfEvents pairs the events of a range, which may be in any order.
func rowsOfEvents(events []osvEvent, compare func(a, b string) int) (rows []row) {
	// The version 0 comes before all others, even before 0~beta.
	position := func(e osvEvent) (rank int, version string) {
		if e.Introduced == "0" {
			return 0, "0"
		}

		return 1, cmp.Or(e.Introduced, e.Fixed, e.LastAffected)
	}

	slices.SortStableFunc(events, func(a, b osvEvent) int {
		rankA, versionA := position(a)
		rankB, versionB := position(b)
		if rankA != rankB {
			return rankA - rankB
		}

		return compare(versionA, versionB)
	})

	// Some of Alpine's records take the start of a range from another branch, so that it comes after the fix. Left open,
	// such a range would never end.
	isReversed := len(events) == 2 && events[0].Fixed != "" && events[1].Introduced != ""
	hasOnlyEnd := len(events) == 1 && events[0].Introduced == ""
	if isReversed || hasOnlyEnd {
		events = []osvEvent{{Introduced: "0"}, events[0]}
	}

	isOpen := false
	for _, e := range events {
		switch {
		case !isOpen && e.Introduced == "0":
			rows = append(rows, row{})
			isOpen = true
		case !isOpen && e.Introduced != "":
			rows = append(rows, row{introduced: clean(e.Introduced)})
			isOpen = true
		case isOpen && (e.Fixed != "" || e.LastAffected != ""):
			rows[len(rows)-1].fixed = clean(e.Fixed)
			rows[len(rows)-1].lastAffected = clean(e.LastAffected)
			isOpen = false
		}
	}

	// Debian and Alpine say "fixed in 0" about a package that was never affected.
	return slices.DeleteFunc(rows, func(r row) bool { return r.fixed == "0" })
}
