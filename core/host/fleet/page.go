package fleet

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// PageRequest asks for a part of a sorted list.
type PageRequest struct {
	Sort   string // a key; with a minus before it, the order is descending
	After  string // the position that the previous page returned
	Offset int    // items to skip after that
	Limit  int
}

// Placed is an item with its sort position. Items are sorted by value and then by name, which is unique.
type Placed[T any] struct {
	Value, Name string
	Item        T
}

// Paginate sorts the items and returns the page that req asks for. If more items follow, next is the cursor for the
// next page. It overwrites all.
//
// The cursor contains the sort position of the last item, so adding or deleting items does not shift the others. An
// item whose sort value changes between two requests can be skipped or repeated, so a caller that needs every item
// sorts by name.
func Paginate[T any](all []Placed[T], req PageRequest) (items []T, next string) {
	sign := 1
	if strings.HasPrefix(req.Sort, "-") {
		sign = -1
	}

	compare := func(a, b Placed[T]) int {
		if order := strings.Compare(a.Value, b.Value); order != 0 {
			return sign * order
		}

		return strings.Compare(a.Name, b.Name)
	}

	// A cursor consists of the last sort value, a NUL, and the last name. It is empty for the first page.
	if value, name, ok := strings.Cut(req.After, "\x00"); ok {
		last := Placed[T]{Value: value, Name: name}
		all = slices.DeleteFunc(all, func(p Placed[T]) bool { return compare(p, last) <= 0 })
	}

	offset := min(req.Offset, len(all))
	all = smallest(all, offset+req.Limit+1, compare) // The extra item shows whether another page follows.
	if len(all) > offset+req.Limit {
		all = all[:offset+req.Limit]
		last := all[len(all)-1]
		next = last.Value + "\x00" + last.Name
	}

	items = make([]T, len(all)-offset)
	for i := range items {
		items[i] = all[offset+i].Item
	}

	return items, next
}

// smallest returns the n smallest items in order, without sorting the others. It overwrites items.
func smallest[T any](items []T, n int, compare func(a, b T) int) []T {
	kept := items[:0]
	bounded := false
	for _, item := range items {
		if bounded && compare(item, kept[n-1]) > 0 {
			continue
		}

		kept = append(kept, item)
		if len(kept) == 2*n {
			slices.SortFunc(kept, compare)
			kept = kept[:n]
			bounded = true
		}
	}

	slices.SortFunc(kept, compare)
	return kept[:min(n, len(kept))]
}

// Page returns a page of the hosts, by default the most urgent first. Hosts with equal values are sorted by name and
// environment. It returns an Invalid error for an unknown sort key or too much work.
func (s *Selection) Page(req PageRequest) (hosts []*Host, next string, err error) {
	value, err := s.sortValue(cmp.Or(strings.TrimPrefix(req.Sort, "-"), keyState))
	if err != nil {
		return nil, "", model.Errorf(model.Invalid, "sort: %v", err)
	}

	all := make([]Placed[*Host], len(s.Hosts))
	for i, h := range s.Hosts {
		all[i] = Placed[*Host]{value(h), h.sortName, h}
	}

	hosts, next = Paginate(all, req)
	return hosts, next, s.matcher.checkWork()
}

// SortByName sorts the hosts by name and environment.
func (s *Selection) SortByName() {
	slices.SortFunc(s.Hosts, func(a, b *Host) int { return strings.Compare(a.sortName, b.sortName) })
}

// sortValue returns a function that maps a host to a string whose byte order is the sort order for key. Sort values are
// strings so that a cursor can hold them. Besides the keys "since" and "last-change", any selector key is allowed, and
// a host with several values is sorted by the first. It returns an error for an unknown key.
func (s *Selection) sortValue(key string) (func(h *Host) string, error) {
	switch canonicalKey(key) {
	case keyName:
		return func(h *Host) string { return h.Summary.Name }, nil
	case keyState:
		rank := memoize(func(status model.HostStatus) string { return sortableNumber(float64(urgency(status))) })
		return func(h *Host) string { return rank(h.Summary.Status) }, nil
	case keyDrift:
		count := memoize(sortableNumber)
		return func(h *Host) string { return count(float64(h.Summary.Drift)) }, nil
	case keyAddress:
		// Sort the numbers in an address by value, not digit by digit.
		return func(h *Host) string { return sortableText(h.Summary.Address) }, nil
	case "since":
		return func(h *Host) string { return h.Summary.Since }, nil
	case "lastchange", "last-change":
		return func(h *Host) string {
			if h.Summary.LastChange == nil {
				return ""
			}

			return h.Summary.LastChange.Time
		}, nil
	}

	// If the key is unknown, the function is returned along with the error and must not be called.
	f, err := s.matcher.field(key)
	var values []string
	return func(h *Host) string {
		values = s.matcher.distinctOf(f.values, h, values)
		if len(values) == 0 {
			return ""
		}

		if n, ok := number(values[0]); ok && !f.versions {
			return sortableNumber(n)
		}

		return sortableText(shorten(values[0]))
	}, err
}

// sortableNumber returns a string that sorts like the number.
func sortableNumber(n float64) string {
	if n < 0 {
		return fmt.Sprintf("%017x", ^math.Float64bits(n))
	}

	return fmt.Sprintf("%017x", math.Float64bits(n)|1<<63)
}

// sortableText puts the length before each run of digits, so that 10.0.0.9 sorts before 10.0.0.10. The result has no
// NUL bytes.
func sortableText(text string) string {
	out := make([]byte, 0, 64)
	length := -1 // index in out of the current run's length byte, or -1 outside a run
	for _, c := range []byte(strings.ToLower(text)) {
		switch {
		case c < '0' || c > '9':
			length = -1
		case length < 0:
			length = len(out)
			out = append(out, '1')
		case out[length] < math.MaxUint8:
			out[length]++
		}

		out = append(out, max(c, 1))
	}

	return string(out)
}
