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
	type keyed struct {
		place string
		item  T
	}

	remaining := make([]keyed, 0, len(l.Items))
	for _, item := range l.Items {
		if p := SortKey(item); p > after {
			remaining = append(remaining, keyed{p, item})
		}
	}

	slices.SortStableFunc(remaining, func(a, b keyed) int { return cmp.Compare(a.place, b.place) })
	more = len(remaining) > limit
	if more {
		remaining = remaining[:limit]
		last = remaining[limit-1].place
	}

	out := List[T]{Items: make([]T, 0, len(remaining))}
	for _, p := range remaining {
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

	// Sessions sort newest first, so the key counts down from the largest number.
	if s, ok := item.(model.HostSession); ok {
		return fmt.Sprintf("%020d %s", math.MaxInt64-s.Began.UnixMicro(), s.ID)
	}

	v := reflect.Indirect(reflect.ValueOf(item))
	if v.Kind() != reflect.Struct {
		return ""
	}

	// Waivers have a Subject: the drifted resource of a host that they are about.
	if subject := v.FieldByName("Subject"); subject.Kind() == reflect.Struct {
		return sortable(subject, "Environment") + "\x00" + sortable(subject, "Host") + "\x00" + sortable(subject, "Resource")
	}

	key := ""
	for _, name := range identifiers() {
		key = sortable(v, name)
		if key != "" {
			break
		}
	}

	if key == "" {
		return ""
	}

	// Items with the same identifier differ in these fields, which never change.
	for _, name := range []string{"UUID", "ID"} {
		key += "\x00" + sortable(v, name)
	}

	// Only drift reports have this field. Their names are only unique within an application and a resource type.
	if v.FieldByName("ExpectedState").IsValid() {
		key += "\x00" + sortable(v, "Application") + "\x00" + sortable(v, "Type")
	}

	return key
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
