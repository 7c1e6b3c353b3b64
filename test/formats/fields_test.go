package formats

import (
	"fmt"
	"go/types"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/state"
)

// Loading the source takes seconds, so these checks share it.
func TestFields(t *testing.T) {
	t.Parallel()
	source, err := Load()
	must(t, err)

	t.Run("released fields are unchanged", func(t *testing.T) {
		var released []Field
		for _, dir := range releases(t) {
			released = append(released, parseFields(t, string(readFile(t, dir, FieldsFile)))...)
		}

		for _, problem := range incompatibilities(released, source.Fields(), int(state.Schema)) {
			t.Errorf("%s; see test/formats/DESIGN.md", problem)
		}
	})

	t.Run("every struct is part of a format", func(t *testing.T) {
		var others []string
		for dir, pkg := range source.packages {
			for _, name := range pkg.Types.Scope().Names() {
				declared, ok := pkg.Types.Scope().Lookup(name).(*types.TypeName)
				if ok && hasJSONTags(declared) && !source.reached[declared] && !slices.Contains(sharedPackages(), dir) {
					others = append(others, dir+"."+name)
				}
			}
		}

		for _, name := range slices.Sorted(slices.Values(others)) {
			if !slices.Contains(otherTypes(), name) {
				t.Errorf("%s is not part of a format: add it to namedFormats or otherTypes in roots.go", name)
			}
		}

		for _, name := range otherTypes() {
			if !slices.Contains(others, name) {
				t.Errorf("%s is gone or part of a format: remove it from otherTypes in roots.go", name)
			}
		}
	})

	t.Run("every kind of message is listed", func(t *testing.T) {
		var kinds []wire.Kind
		for _, value := range constantsOf(source.packages["dispatch/wire"].Types.Scope().Lookup("Kind").Type()) {
			kinds = append(kinds, wire.Kind(strings.Trim(value, `"`)))
		}

		kinds = append(kinds, "succession") // it is not exported
		slices.Sort(kinds)
		if listed := slices.Sorted(maps.Keys(messageKinds())); !slices.Equal(kinds, listed) {
			t.Errorf("the package wire has the kinds\n%v, but messageKinds has\n%v", kinds, listed)
		}
	})
}

func hasJSONTags(declared *types.TypeName) bool {
	t, ok := declared.Type().Underlying().(*types.Struct)
	if !ok || declared.IsAlias() {
		return false
	}

	for i := range t.NumFields() {
		if strings.Contains(t.Tag(i), `json:"`) {
			return true
		}
	}

	return false
}

func parseFields(t *testing.T, text string) (fields []Field) {
	t.Helper()
	for line := range strings.Lines(text) {
		columns := strings.Split(strings.TrimSpace(line), "\t")
		schema, err := strconv.Atoi(columns[2])
		must(t, err)
		fields = append(fields, Field{Path: columns[0], Type: columns[1], Schema: schema})
	}

	return fields
}

// incompatibilities describes how today's fields break the released ones. schema is the newest that today's code knows.
func incompatibilities(released, today []Field, schema int) (problems []string) {
	report := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }

	old := map[string]Field{}
	frozen := 0
	for _, field := range released {
		old[field.Path] = field
		frozen = max(frozen, field.Schema)
	}

	for _, field := range today {
		before, isReleased := old[field.Path]
		delete(old, field.Path)
		switch {
		case isReleased && field.Type != before.Type:
			report("%s has changed its type from %s to %s", field.Path, before.Type, field.Type)
		case isReleased && field.Schema != before.Schema:
			report("%s has moved from schema %d to %d", field.Path, before.Schema, field.Schema)
		case isReleased || field.Type == enumValue:
		case field.Schema <= frozen:
			report(`%s was added to the released schema %d: tag it with since:"%d"`, field.Path, field.Schema, frozen+1)
		case field.Schema > schema:
			report("%s needs schema %d: raise state.Schema", field.Path, field.Schema)
		case field.isAlwaysWritten:
			report("%s needs omitempty or omitzero, or older programs refuse even its zero value", field.Path)
		}
	}

	for _, path := range slices.Sorted(maps.Keys(old)) {
		report("%s has disappeared, but released versions store or send it", path)
	}

	return problems
}

func TestIncompatibilities(t *testing.T) {
	t.Parallel()
	name := Field{Path: "row/host.name", Type: "string", Schema: 1}
	for _, test := range []struct {
		today []Field
		want  string
	}{
		{[]Field{name}, ""},
		{[]Field{name, {Path: "row/host.zone", Type: "string", Schema: 2}}, ""},
		{[]Field{name, {Path: `row/host.name="new"`, Type: enumValue, Schema: 1}}, ""},
		{nil, "row/host.name has disappeared"},
		{[]Field{{Path: name.Path, Type: "list", Schema: 1}}, "from string to list"},
		{[]Field{{Path: name.Path, Type: "string", Schema: 2}}, "from schema 1 to 2"},
		{[]Field{name, {Path: "row/host.zone", Type: "string", Schema: 1}}, `tag it with since:"2"`},
		{[]Field{name, {Path: "row/host.zone", Type: "string", Schema: 3}}, "raise state.Schema"},
		{[]Field{name, {Path: "row/host.zone", Type: "string", Schema: 2, isAlwaysWritten: true}}, "needs omitempty"},
	} {
		got := strings.Join(incompatibilities([]Field{name}, test.today, 2), "\n")
		if !strings.Contains(got, test.want) || (test.want == "" && got != "") {
			t.Errorf("%v: got %q, want %q", test.today, got, test.want)
		}
	}
}
