package inventory

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// The kinds of a Difference.
const (
	Added     = "added"
	Removed   = "removed"
	Changed   = "changed"
	Reordered = "reordered"
)

// Limits of a comparison.
const (
	maxDifferences = 10_000
	maxLines       = 200_000 // of two strings; longer ones are compared as a whole
	maxPath        = 500     // characters
)

// Difference is one difference between two values.
type Difference struct {
	Path     string // of a value, or of the list or text that has the element or line
	Kind     string
	From, To any
}

// Diff returns the differences between two decoded JSON values. Lists are compared by element and multi-line strings by
// line, regardless of position, because commands print lists in any order. It returns at most maxDifferences, and more
// is the number it omitted.
func Diff(from, to any) (differences []Difference, more int) {
	var d differ
	d.compare("", from, to)
	return d.found, d.total - len(d.found)
}

type differ struct {
	found []Difference
	total int
}

func (d *differ) add(next Difference) {
	d.total++
	if d.total <= maxDifferences {
		d.found = append(d.found, next)
	}
}

// compare records the differences between two values at path. It descends into objects, lists and strings of several
// lines, and reports any other difference as one changed value.
func (d *differ) compare(path string, from, to any) {
	if reflect.DeepEqual(from, to) {
		return
	}

	if reflect.TypeOf(from) == reflect.TypeOf(to) {
		switch from := from.(type) {
		case map[string]any:
			d.compareObjects(path, from, to.(map[string]any))
			return
		case []any:
			d.compareLists(path, from, to.([]any))
			return
		case string:
			if strings.Count(from, "\n")+strings.Count(to.(string), "\n") > maxLines {
				break
			}

			a := lines(from)
			b := lines(to.(string))
			if len(a) > 2 || len(b) > 2 {
				d.compareLists(path, a, b)
				return
			}
		}
	}

	d.add(Difference{path, Changed, from, to})
}

func lines(text string) (all []any) {
	for line := range strings.SplitSeq(text, "\n") {
		all = append(all, line)
	}

	return all
}

func (d *differ) compareObjects(path string, from, to map[string]any) {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(from)), maps.Keys(to))
	slices.Sort(keys)
	if path != "" {
		path += "."
	}

	for _, key := range slices.Compact(keys) {
		a, inFrom := from[key]
		b, inTo := to[key]
		switch at := fmt.Sprintf("%.*s", maxPath, path+key); {
		case !inFrom:
			d.add(Difference{at, Added, nil, b})
		case !inTo:
			d.add(Difference{at, Removed, a, nil})
		default:
			d.compare(at, a, b)
		}
	}
}

func (d *differ) compareLists(path string, from, to []any) {
	removed := subtract(from, to)
	added := subtract(to, from)
	for _, element := range removed {
		d.add(Difference{path, Removed, element, nil})
	}

	for _, element := range added {
		d.add(Difference{path, Added, nil, element})
	}

	if len(removed)+len(added) == 0 {
		d.add(Difference{Path: path, Kind: Reordered})
	}
}

// subtract returns the elements of a that remain after removing one occurrence for each element of b.
func subtract(a, b []any) (rest []any) {
	encode := func(element any) string {
		text, _ := json.Marshal(element) // it was decoded from JSON
		return string(text)
	}

	count := map[string]int{}
	for _, element := range b {
		count[encode(element)]++
	}

	for _, element := range a {
		key := encode(element)
		count[key]--
		if count[key] < 0 {
			rest = append(rest, element)
		}
	}

	return rest
}
