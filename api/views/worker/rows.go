package worker

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"golang.org/x/text/collate"
	"golang.org/x/text/language"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/api/views"
)

// row is an emitted row with its decoded key.
type row struct {
	spec.ViewRow
	key any
}

// parseKey decodes JSON. Any other text is a string, so that users need not quote names.
func parseKey(text string) (key any) {
	if json.Unmarshal([]byte(text), &key) != nil {
		return text
	}

	return key
}

// selectRows returns the rows between the keys of a job, in its order.
func (o keyOrder) selectRows(rows []row, job views.Job) []row {
	direction := 1
	if job.Descending {
		direction = -1
	}

	start := parseKey(job.StartKey)
	end := parseKey(job.EndKey)
	rows = slices.DeleteFunc(rows, func(r row) bool {
		return (job.StartKey != "" && direction*o.compare(r.key, start) < 0) ||
			(job.EndKey != "" && direction*o.compare(r.key, end) > 0)
	})

	slices.SortStableFunc(rows, func(a, b row) int {
		return direction * cmp.Or(o.compare(a.key, b.key), cmp.Compare(a.ID, b.ID))
	})
	return rows
}

// groupKey returns the part of a key by which rows are reduced.
func groupKey(key any, level int) any {
	if level == 0 {
		return nil
	}

	if list, ok := key.([]any); ok {
		return list[:min(level, len(list))]
	}

	return key
}

// keyOrder compares keys. It is not safe for concurrent use.
type keyOrder struct{ strings *collate.Collator }

func newKeyOrder() keyOrder { return keyOrder{collate.New(language.Und)} }

// compare orders keys as CouchDB does: null, false, true, numbers, strings, lists, objects. Strings follow the Unicode
// Collation Algorithm: _, 1, a, A, e, é, z.
func (o keyOrder) compare(a, b any) int {
	if c := cmp.Compare(typeRank(a), typeRank(b)); c != 0 {
		return c
	}

	switch a := a.(type) {
	case float64:
		return cmp.Compare(a, b.(float64))
	case string:
		return o.strings.CompareString(a, b.(string))
	case []any:
		return slices.CompareFunc(a, b.([]any), o.compare)
	case map[string]any:
		return o.compare(members(a), members(b.(map[string]any)))
	}

	return 0
}

func members(object map[string]any) (list []any) {
	for _, name := range slices.Sorted(maps.Keys(object)) {
		list = append(list, name, object[name])
	}

	return list
}

func typeRank(key any) int {
	switch key := key.(type) {
	case nil:
		return 0
	case bool:
		if key {
			return 2
		}

		return 1
	case float64:
		return 3
	case string:
		return 4
	case []any:
		return 5
	}

	return 6
}
