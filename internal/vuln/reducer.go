package vuln

import (
	"archive/zip"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

// maxRecordBytes limits a record in a dump. Ubuntu's records about the kernel list thousands of binary packages.
const maxRecordBytes = 64 << 20

// reducer collects the records of a dump, one at a time.
type reducer struct {
	wanted []Release // empty for all
	drafts map[Release]*draft

	// hasOwnRecord has the CVEs that the dump has a record of their own for, in any release. Only that record says which
	// releases and packages are affected. A notice such as a USN lists all its CVEs for all its packages.
	hasOwnRecord map[string]bool
	modified     time.Time

	// families has the families of packages that each CVE affects in any release, as the position of a sorted list.
	families map[distributionCVE]int32

	// Many rows have equal parts, so drafts refer to them by their positions in texts.
	texts     []string
	positions map[string]int32
}

// distributionCVE is a CVE in all releases of the distribution with an ID.
type distributionCVE struct{ distribution, cve string }

// draft is a table that is being collected.
type draft struct {
	records       map[string]*record
	rows          map[string][]draftRow // by package
	size          int                   // an upper bound for its text
	hasOwnRecords bool
}

// draftRow has the positions of a row's ID, and of the rest of its line.
type draftRow struct{ id, rest int32 }

// Reduce reads a dump of the OSV database, and returns a snapshot for each of the wanted releases that the dump has
// advisories for, sorted by release. If wanted is empty, it returns all releases. The snapshots lack the time of the
// download. Any damaged record is an error, because skipping it would hide a vulnerability.
func Reduce(ctx context.Context, dump *zip.Reader, wanted []Release) ([]Snapshot, error) {
	r := &reducer{
		wanted:       wanted,
		drafts:       map[Release]*draft{},
		hasOwnRecord: map[string]bool{},
		families:     map[distributionCVE]int32{},
		positions:    map[string]int32{},
	}

	for _, file := range dump.File {
		if err := ctx.Err(); err != nil {
			return nil, err
		}

		if !strings.HasSuffix(file.Name, ".json") {
			continue
		}

		if err := r.addFile(file); err != nil {
			return nil, fmt.Errorf("read the record %.80q: %w", file.Name, err)
		}
	}

	var snapshots []Snapshot
	for _, release := range slices.Sorted(maps.Keys(r.drafts)) {
		if s := r.finish(release); s.Rows > 0 {
			snapshots = append(snapshots, s)
		}
	}

	return snapshots, nil
}

func (r *reducer) addFile(file *zip.File) error {
	content, err := file.Open()
	if err != nil {
		return err
	}

	defer content.Close()

	// UnmarshalRead reads to the end, which makes package zip verify the checksum.
	var osv osvRecord
	err = jsonv2.UnmarshalRead(io.LimitReader(content, maxRecordBytes), &osv,
		jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))
	if err != nil {
		return err
	}

	return r.add(&osv)
}

// target is a package in a release.
type target struct {
	release Release
	name    string
}

func (r *reducer) add(osv *osvRecord) error {
	id := NormalizeID(strings.ReplaceAll(clean(osv.ID), " ", "-"))
	if id == "" {
		return errors.New("it has no id")
	}

	if modified := osv.modified(); modified.After(r.modified) {
		r.modified = modified
	}

	if isCVE(id) {
		r.hasOwnRecord[id] = true
	}

	cves := osv.cves(id)
	if osv.isWithdrawn() || len(cves) == 0 {
		return nil
	}

	r.addFamilies(osv, cves)
	return r.addRows(id, &record{cves: cves, summary: osv.summary()}, r.rowsOf(osv))
}

// addFamilies notes which packages a record's CVEs affect, even in the releases that are not wanted.
func (r *reducer) addFamilies(osv *osvRecord, cves []string) {
	byDistribution := map[string][]string{}
	for i := range osv.Affected {
		p := osv.Affected[i].Package
		if release, _ := releaseOfEcosystem(p.Ecosystem); release != "" {
			id := release.distribution().id
			byDistribution[id] = append(byDistribution[id], familyOf(clean(p.Name)))
		}
	}

	for id, added := range byDistribution {
		for _, cve := range cves {
			key := distributionCVE{id, cve}
			families := added
			if known, ok := r.families[key]; ok {
				families = append(strings.Fields(r.texts[known]), added...)
			}

			families = slices.Compact(slices.Sorted(slices.Values(families)))
			r.families[key] = r.intern(strings.Join(families, " "))
		}
	}
}

// foreignLines returns the sorted lines for the CVEs that only the distribution's other releases have. Without them,
// such a CVE would look like a mistyped ID.
func (r *reducer) foreignLines(release Release, d *draft) (lines []string) {
	isOwn := map[string]bool{}
	for _, rec := range d.records {
		for _, cve := range rec.cves {
			isOwn[cve] = true
		}
	}

	id := release.distribution().id
	for key, families := range r.families {
		if key.distribution == id && !isOwn[key.cve] {
			lines = append(lines, foreignPrefix+key.cve+"\t"+r.texts[families]+"\n")
		}
	}

	slices.Sort(lines)
	return lines
}

// addRows adds a record with its rows to the drafts of their releases.
func (r *reducer) addRows(id string, rec *record, byTarget map[target][]row) error {
	for t, rows := range byTarget {
		if r.drafts[t.release] == nil {
			r.drafts[t.release] = &draft{records: map[string]*record{}, rows: map[string][]draftRow{}}
		}

		d := r.drafts[t.release]
		if d.records[id] == nil {
			d.records[id] = rec
			d.size += len(rec.line(id))
			d.hasOwnRecords = d.hasOwnRecords || isCVE(id)
		}

		if d.rows[t.name] == nil {
			d.size += len(packagePrefix) + len(t.name) + 1
		}

		for _, row := range rows {
			rest := row.afterID()
			d.rows[t.name] = append(d.rows[t.name], draftRow{r.intern(id), r.intern(rest)})
			d.size += len(rowPrefix) + len(id) + len(rest)
		}

		if d.size > MaxTableBytes {
			return fmt.Errorf("the advisories for %s take more than %d MiB", t.release, MaxTableBytes>>20)
		}
	}

	return nil
}

// intern returns the position of a string in r.texts.
func (r *reducer) intern(text string) int32 {
	position, ok := r.positions[text]
	if !ok {
		position = int32(len(r.texts))
		r.texts = append(r.texts, text)
		r.positions[text] = position
	}

	return position
}

// rowsOf returns the rows of a record for the packages of the wanted releases.
func (r *reducer) rowsOf(osv *osvRecord) map[target][]row {
	standard := map[target][]row{}
	pro := map[target][]row{}
	for i := range osv.Affected {
		a := &osv.Affected[i]
		release, isPro := releaseOfEcosystem(a.Package.Ecosystem)
		t := target{release, clean(a.Package.Name)}
		isWanted := len(r.wanted) == 0 || slices.Contains(r.wanted, release)
		if release == "" || t.name == "" || !isWanted {
			continue
		}

		rows := a.rows(release.distribution().compare)
		for j := range rows {
			rows[j].severity = severityOf(osv, a)
			if isModular(rows[j].fixed) {
				rows[j].streams = strings.Join(streamName.FindAllString(osv.Summary, -1), " ")
			}
		}

		if isPro {
			pro[t] = append(pro[t], rows...)
		} else {
			standard[t] = append(standard[t], rows...)
		}
	}

	// Ubuntu Pro has fixes that the standard repositories never get. A machine with such a fix is not affected.
	hasFix := func(r row) bool { return r.fixed != "" }
	for t, rows := range pro {
		if !slices.ContainsFunc(standard[t], hasFix) && (len(standard[t]) == 0 || slices.ContainsFunc(rows, hasFix)) {
			standard[t] = rows
		}
	}

	for t, rows := range standard {
		standard[t] = earliestFixes(rows, t.release.distribution().compare)
	}

	addKernelImages(standard)
	return standard
}

// addKernelImages completes the rows of a record about AlmaLinux's kernel. Dozens of these records name only a few
// binary packages, such as kernel-doc, and not the package that runs.
func addKernelImages(byTarget map[target][]row) {
	var parts []target
	for t := range byTarget {
		isPart := t.name == "kernel" || t.name == "kernel-doc" || t.name == "kernel-tools-libs-devel"
		if isPart && t.release.distribution().namesBinaries && byTarget[target{t.release, "kernel-core"}] == nil {
			parts = append(parts, t)
		}
	}

	// The first part counts, and must not depend on the order of the map.
	slices.SortFunc(parts, func(a, b target) int { return strings.Compare(a.name, b.name) })
	for _, t := range parts {
		for _, name := range []string{"kernel-core", "kernel-64k-core", "kernel-rt-core"} {
			if image := (target{t.release, name}); byTarget[image] == nil {
				byTarget[image] = byTarget[t]
			}
		}
	}
}

// earliestFixes keeps only the first fix on each branch. AlmaLinux also lists later builds, some of them from optional
// repositories that a fully updated machine doesn't use.
func earliestFixes(rows []row, compare func(a, b string) int) []row {
	if len(rows) < 2 {
		return rows
	}

	type key struct{ introduced, major string }
	earliest := map[key]string{}
	keyOf := func(r row) key { return key{r.introduced, branch(r.fixed, 1)} }
	for _, r := range rows {
		if known := earliest[keyOf(r)]; known == "" || compare(r.fixed, known) < 0 {
			earliest[keyOf(r)] = r.fixed
		}
	}

	return slices.DeleteFunc(rows, func(r row) bool { return r.fixed != earliest[keyOf(r)] })
}

// finish encodes the table of a release. The text is sorted, so it changes only if the advisories do.
func (r *reducer) finish(release Release) Snapshot {
	d := r.drafts[release]
	delete(r.drafts, release)
	s := Snapshot{Release: release, Modified: r.modified}
	text := bytes.NewBufferString(tableHeader + string(release) + "\n")
	foreign := strings.Join(r.foreignLines(release, d), "")
	text.Grow(d.size + len(foreign))
	for _, id := range slices.Sorted(maps.Keys(d.records)) {
		rec := record{summary: d.records[id].summary}
		for _, cve := range d.records[id].cves {
			// A release that the distribution no longer tracks has only notices, so they must count.
			if cve != id && d.hasOwnRecords && r.hasOwnRecord[cve] {
				rec.named = append(rec.named, cve)
			} else {
				rec.cves = append(rec.cves, cve)
			}
		}

		text.WriteString(rec.line(id))
	}

	text.WriteString(foreign)
	for _, name := range slices.Sorted(maps.Keys(d.rows)) {
		slices.SortFunc(d.rows[name], func(a, b draftRow) int {
			return cmp.Or(strings.Compare(r.texts[a.id], r.texts[b.id]), strings.Compare(r.texts[a.rest], r.texts[b.rest]))
		})

		text.WriteString(packagePrefix + name + "\n")
		for _, row := range slices.Compact(d.rows[name]) {
			s.Rows++
			text.WriteString(rowPrefix)
			text.WriteString(r.texts[row.id])
			text.WriteString(r.texts[row.rest])
		}
	}

	s.Text = text.Bytes()
	return s
}
