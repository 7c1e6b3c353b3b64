package spec

import (
	"cmp"
	"fmt"
	"math"
	"reflect"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
)

// Page returns the page of l that follows the sort key after, as a List with at most limit items in the order of
// SortKey. If more items follow, more is true and last is the key to pass for the next page. Paging by key instead of
// by offset keeps pages stable when items are added or removed.
func (l List[T]) Page(after string, limit int) (page any, last string, more bool) {
	type placed struct {
		place string
		item  T
	}

	rest := make([]placed, 0, len(l.Items))
	for _, item := range l.Items {
		if p := SortKey(item); p > after {
			rest = append(rest, placed{p, item})
		}
	}

	slices.SortStableFunc(rest, func(a, b placed) int { return cmp.Compare(a.place, b.place) })
	more = len(rest) > limit
	if more {
		rest = rest[:limit]
		last = rest[limit-1].place
	}

	out := List[T]{Items: make([]T, 0, len(rest))}
	for _, p := range rest {
		out.Items = append(out.Items, p.item)
	}

	out.Count = len(out.Items)
	return out, last, more
}

// identifiers returns the fields that can identify an item in its collection (contract section 1.1), in order of
// preference. Names come before ids, which is the order that people expect.
func identifiers() []string {
	return []string{"OrderNum", "Name", "Key", "Application", "Username", "ID", "UUID"}
}

// SortKey returns the string by which an item is ordered and paged. It usually consists of the item's first nonempty
// identifier, followed by fields that break ties. It is "" for an item without an identifier.
func SortKey(item any) string {
	if own, ok := item.(interface{ sortKey() string }); ok {
		return own.sortKey()
	}

	if s, ok := item.(model.HostSession); ok { // newest first
		return fmt.Sprintf("%020d %s", math.MaxInt64-s.Began.UnixMicro(), s.ID)
	}

	v := reflect.Indirect(reflect.ValueOf(item))
	if v.Kind() != reflect.Struct {
		return ""
	}

	if about := v.FieldByName("Subject"); about.Kind() == reflect.Struct { // of a waiver or a question
		return sortable(about, "Environment") + "\x00" + sortable(about, "Host") + "\x00" + sortable(about, "Resource")
	}

	place := ""
	for _, name := range identifiers() {
		place = sortable(v, name)
		if place != "" {
			break
		}
	}

	if place == "" {
		return ""
	}

	// Items with the same identifier differ in these fields, which never change.
	for _, name := range []string{"UUID", "ID"} {
		place += "\x00" + sortable(v, name)
	}

	if v.FieldByName("ExpectedState").IsValid() { // the name of a compliance error is unique in its application and type
		place += "\x00" + sortable(v, "Application") + "\x00" + sortable(v, "Type")
	}

	return place
}

// sortable returns a field as a string that sorts like its value; "" if the field does not exist.
func sortable(v reflect.Value, name string) string {
	f := v.FieldByName(name)
	switch {
	case !f.IsValid():
		return ""
	case f.Kind() == reflect.String:
		return f.String()
	case f.CanInt() && f.Int() >= 0:
		return fmt.Sprintf("%020d", f.Int())
	case f.CanUint():
		return fmt.Sprintf("%020d", f.Uint())
	}

	return ""
}
