package vuln

import (
	"errors"
	"fmt"
	"iter"
	"strings"
	"unicode"
	"unicode/utf8"
)

// MaxTableBytes is the maximum size of a table's text.
const MaxTableBytes = 64 << 20

// A table's text has a header, a line for each record, a line for each CVE that only other releases have, and then a
// line for each package that is followed by the package's rows. Tabs separate the fields of a line, and spaces the
// items of a list.
const (
	tableHeader   = "muster-advisories\t1\t" // RELEASE
	recordPrefix  = "A\t"                    // ID, CVES, NAMED CVES, SUMMARY
	foreignPrefix = "F\t"                    // CVE, FAMILIES OF PACKAGES
	packagePrefix = "P\t"                    // NAME
	rowPrefix     = "R\t"                    // ID, SEVERITY, INTRODUCED, FIXED, LAST AFFECTED, STREAMS
)

// record is a CVE or an advisory.
type record struct {
	cves    []string // the CVEs that its rows apply to
	named   []string // its other CVEs, which have records of their own
	summary string
}

func (r record) line(id string) string {
	fields := []string{id, strings.Join(r.cves, " "), strings.Join(r.named, " "), r.summary}
	return recordPrefix + strings.Join(fields, "\t") + "\n"
}

// row is a range of versions of a package that a record applies to. An empty bound means that there is none.
type row struct {
	id                              string
	severity                        Severity
	introduced, fixed, lastAffected string
	streams                         string // the module streams that a modular fix is for, if the record names them
}

// afterID returns the part of the row's line that follows its ID.
func (r row) afterID() string {
	fields := []string{"", r.severity.String(), r.introduced, r.fixed, r.lastAffected, r.streams}
	return strings.Join(fields, "\t") + "\n"
}

// parseRow parses a line that starts with rowPrefix.
func parseRow(line string) (r row, ok bool) {
	fields := strings.Split(strings.TrimSuffix(line[len(rowPrefix):], "\n"), "\t")
	if len(fields) != 6 {
		return r, false
	}

	return row{fields[0], severityNamed(fields[1]), fields[2], fields[3], fields[4], fields[5]}, true
}

// Table has the advisories for one release. It is safe for concurrent use.
//
// Most rows are about packages that no host has, so a table keeps its text, and parses rows only when it needs them.
type Table struct {
	Release Release
	Rows    int

	distribution  distribution
	records       map[string]record
	summaries     map[string]string   // by CVE
	sections      map[string]string   // the lines of a package's rows, by name
	families      map[string][]string // the names of the packages, by familyOf
	foreign       map[string]string   // the list of affected families, by CVE that only other releases have
	hasOwnRecords bool

	cache cache
}

// UnmarshalBinary decodes and validates the text of a Snapshot.
func (t *Table) UnmarshalBinary(data []byte) error {
	text := string(data)
	isForbidden := func(r rune) bool { return unicode.IsControl(r) && r != '\t' && r != '\n' }
	if !utf8.ValidString(text) || strings.ContainsFunc(text, isForbidden) || !strings.HasSuffix(text, "\n") {
		return errors.New("the table is damaged")
	}

	header, text, _ := strings.Cut(text, "\n")
	name, ok := strings.CutPrefix(header, tableHeader)
	if !ok {
		return errors.New("the table has an unknown format: save it with the same version of Muster")
	}

	var err error
	if t.Release, err = ParseRelease(name); err != nil {
		return err
	}

	t.distribution = t.Release.distribution()
	t.records = map[string]record{}
	t.summaries = map[string]string{}
	t.sections = map[string]string{}
	t.families = map[string][]string{}
	t.foreign = map[string]string{}
	parts := strings.Split("\n"+text, "\n"+packagePrefix)
	for line := range strings.Lines(parts[0]) {
		if rest, isForeign := strings.CutPrefix(line, foreignPrefix); isForeign {
			cve, families, _ := strings.Cut(rest, "\t")
			t.foreign[cve] = families
		} else if line != "\n" && !t.addRecord(line) {
			return fmt.Errorf("the table has the invalid line %.80q", line)
		}
	}

	for _, part := range parts[1:] {
		if err := t.addSection(part); err != nil {
			return err
		}
	}

	return nil
}

// addRecord adds the record on a line, and reports whether the line is valid.
func (t *Table) addRecord(line string) bool {
	line, ok := strings.CutPrefix(strings.TrimSuffix(line, "\n"), recordPrefix)
	fields := strings.Split(line, "\t")
	if !ok || len(fields) != 4 {
		return false
	}

	id := fields[0]
	rec := record{cves: strings.Fields(fields[1]), named: strings.Fields(fields[2]), summary: fields[3]}
	t.records[id] = rec
	t.hasOwnRecords = t.hasOwnRecords || isCVE(id)
	for _, cves := range [][]string{rec.cves, rec.named} {
		for _, cve := range cves {
			if t.summaries[cve] == "" || cve == id {
				t.summaries[cve] = rec.summary
			}
		}
	}

	return true
}

// addSection adds the rows of a package, which follow a line with its name.
func (t *Table) addSection(text string) error {
	name, section, _ := strings.Cut(text, "\n")
	if _, ok := t.sections[name]; ok {
		return fmt.Errorf("the table has the package %.80q twice", name)
	}

	t.sections[name] = section
	family := familyOf(name)
	t.families[family] = append(t.families[family], name)
	for line := range strings.Lines(section) {
		if !strings.HasPrefix(line, rowPrefix) {
			return fmt.Errorf("the table has the invalid line %.80q", line)
		}

		row, ok := parseRow(line)
		if _, known := t.records[row.id]; !ok || !known {
			return fmt.Errorf("the table has the invalid line %.80q", line)
		}

		t.Rows++
	}

	return nil
}

// rows yields the rows of some packages.
func (t *Table) rows(names ...string) iter.Seq[row] {
	return func(yield func(row) bool) {
		for _, name := range names {
			for line := range strings.Lines(t.sections[name]) {
				if r, _ := parseRow(line); !yield(r) { // addSection has validated the line
					return
				}
			}
		}
	}
}

// listsUnfixed reports whether a package without a matching row is known not to be affected. Otherwise the table has
// only fixes, and all that can be said is that there is no advisory.
func (t *Table) listsUnfixed() bool { return t.distribution.listsUnfixed && t.hasOwnRecords }
