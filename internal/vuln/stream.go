package vuln

import (
	"maps"
	"slices"
	"strings"
)

// isOfStream reports whether a row is about the subject's module stream. Each stream is a separate product, and so is
// the package outside of any module.
func (t *Table) isOfStream(s subject, r row) bool {
	switch {
	case !t.distribution.isRPM || s.scope == anyVersion:
		return true
	case s.module == "" && !isModular(s.version):
		return !isModular(r.fixed)
	case !isModular(r.fixed):
		return false
	}

	streams := r.streams
	if streams == "" {
		streams = t.likelyStreams(r.id)
	}

	// If either side doesn't name its stream, the version must tell the streams apart.
	if streams == "" || s.module == "" {
		return branch(r.fixed, 2) == branch(s.version, 2)
	}

	// A module such as python39-devel has the remaining packages of the module python39.
	canonical := func(text string) string { return strings.ReplaceAll(text, "-devel:", ":") }
	return slices.Contains(strings.Fields(canonical(streams)), canonical(s.module))
}

// likelyStreams returns the streams of a modular advisory that doesn't name them, or "". They come from the other
// advisories that resemble it most. A single package can't tell, because streams share some of their versions.
func (t *Table) likelyStreams(id string) string {
	type advisoryKey string
	return cached(&t.cache, advisoryKey(id), func() (string, int) {
		scores := map[string]int{}
		for name, section := range t.sections {
			if strings.Contains(section, rowPrefix+id+"\t") {
				t.scoreStreams(scores, name, id)
			}
		}

		best := slices.Max(append(slices.Collect(maps.Values(scores)), 0))
		maps.DeleteFunc(scores, func(_ string, score int) bool { return score < best })
		return strings.Join(slices.Collect(maps.Keys(scores)), " "), 0
	})
}

// scoreStreams adds a point for each stream that has a package, and another if it has it on the same branch as the
// advisory with an ID.
func (t *Table) scoreStreams(scores map[string]int, name, id string) {
	rows := slices.Collect(t.rows(name))
	i := slices.IndexFunc(rows, func(r row) bool { return r.id == id })
	if i < 0 {
		return
	}

	own := rows[i]
	points := map[string]int{}
	for _, r := range rows {
		n := 1
		if branch(r.fixed, 2) == branch(own.fixed, 2) {
			n = 2
		}

		for stream := range strings.FieldsSeq(r.streams) {
			points[stream] = max(points[stream], n)
		}
	}

	for stream, n := range points {
		scores[stream] += n
	}
}
