package entries

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/resourcetype"
)

type ini struct{ editor *textfile.Editor }

// findKey returns the assignments of key in every section with the given name. last is the final key or heading of
// those sections, or nil if there is no such section.
func findKey(all []statement, section, key string) (found []statement, last *statement) {
	for i, s := range all {
		if s.section == section {
			last = &all[i]
			if s.key == key {
				found = append(found, s)
			}
		}
	}

	return found, last
}

func indexesOf(statements []statement) (indexes []int) {
	for _, s := range statements {
		indexes = append(indexes, s.indexes...)
	}

	return indexes
}

// iniPart returns the lines that assign a key. id is FILE#SECTION#KEY. A new key goes at the end of its section, which
// is appended to the file if it is missing. A key without a section goes before the first heading.
func iniPart(id string) textfile.Part {
	file, rest, _ := strings.Cut(id, "#")
	section, key, _ := strings.Cut(rest, "#")
	return textfile.Part{
		Path: file,
		Select: func(lines []string) []int {
			found, _ := findKey(scanStatements(lines), section, key)
			return indexesOf(found)
		},
		Place: func(lines []string) (int, string) {
			if _, last := findKey(scanStatements(lines), section, key); last != nil {
				return last.last() + 1, ""
			}

			if section != "" {
				// The second result is a heading to insert before the new key.
				return len(lines), "[" + section + "]"
			}

			if i := slices.IndexFunc(lines, func(line string) bool {
				_, isHeading := cutHeading(line)
				return isHeading
			}); i >= 0 {
				return i, ""
			}

			return len(lines), ""
		},
	}
}

// withValue returns line with its value replaced. It preserves the indentation and the spaces around "=".
func withValue(line, value string) string {
	before, after, _ := strings.Cut(line, "=")
	return before + "=" + strings.TrimSuffix(after, strings.TrimLeft(after, " \t")) + value
}

// separator returns "=" or " = ", whichever the file's first assignment uses.
func separator(lines []string) string {
	for _, line := range lines {
		if key, value := splitKey(line); value != "" && !isShellCondition(line) {
			if strings.Contains(line, key+"=") {
				break
			}

			return " = "
		}
	}

	return "="
}

func (k ini) Parts(_ context.Context, id string, _ *resourcetype.INIKey) ([]textfile.Part, error) {
	return []textfile.Part{iniPart(id)}, nil
}

// Read reports only whether the key exists, because its value may be secret.
func (k ini) Read(_ context.Context, id string) (resource.State, error) {
	found, err := k.editor.Lines(iniPart(id))
	return resource.State{"present": len(found) > 0}, err
}

// dropIn matches the path of a file that adds to a unit of systemd.
var dropIn = pattern.Lazy(
	`[./](service|socket|timer|path|mount|automount|swap|slice|scope|target|network|conf)\.d/[^/]+\.conf$`)

// inEffect returns the assignments after the last reset, which is an empty assignment that empties a list. In a drop-in
// file of systemd the list may come from another file, so there a reset needs no assignment after it.
func inEffect(found []statement, file, value string) []statement {
	mayEndWithReset := value != "" && strings.Contains(file, "/systemd/") && dropIn().MatchString(file)
	for i, s := range slices.Backward(found) {
		if s.value == "" && (i < len(found)-1 || mayEndWithReset) {
			return found[i+1:]
		}
	}

	return found
}

// checkExtent returns an error if it is not certain where a value ends.
func checkExtent(file string, all, changed []statement) error {
	for _, s := range changed {
		switch {
		case s.doubtful > 0:
			return fmt.Errorf(
				"%w: %s is indented deeper than the key above it, so it may continue its value: align or remove it",
				errAmbiguous, nameLines(file, []int{s.doubtful}))
		case s.isOpen():
			return fmt.Errorf(
				"%w: the value in %s has no closing quote or bracket: put it on one line, or describe the whole file",
				errAmbiguous, nameLines(file, s.indexes))
		}
	}

	for _, s := range all {
		if s.value == "" && s.doubtful > 0 && slices.Contains(indexesOf(changed), s.doubtful) {
			return checkExtent(file, nil, []statement{s})
		}
	}

	return nil
}

// Plan implements textfile.Kind. It compares the assignments of an INI key that are in effect with the declared value,
// and returns the difference and a function that removes it. INI dialects differ, so that function refuses an edit
// whose meaning depends on the reader: if the key exists only in another spelling, has several different values, or has
// a value whose end is unclear.
func (k ini) Plan(ctx context.Context, id string, want *resourcetype.INIKey) (resource.Diff, func() error, error) {
	part := iniPart(id)
	value := strings.TrimSpace(*cmp.Or(want.Value, new(string)))
	part.Validate = validator(k.editor, want.Validator, value)
	lines, err := k.editor.Lines(textfile.AllLines(part.Path))
	statements := scanStatements(lines)
	assignments, _ := findKey(statements, want.Section, want.Key)

	// Look for keys that some programs read as this one, such as max-size for max_size.
	if other := slices.DeleteFunc(slices.Clone(statements), func(s statement) bool {
		return !s.mayBe(want.Section, want.Key)
	}); len(other) > 0 && len(assignments) == 0 {
		return refuse(nameLines(part.Path, indexesOf(other))+
			" may be this key in another spelling: spell it as the file does, or use lines", err)
	}

	if overrides := findOverrides(lines, want, assignments); len(overrides) > 0 {
		return refuse("a shell may get another value for the key because of "+nameLines(part.Path, overrides)+
			": make it a plain assignment, or use lines", err)
	}

	if want.Ensure == resource.Absent {
		return textfile.Presence(want.Ensure, len(assignments) > 0), func() error {
			if err := checkExtent(part.Path, statements, assignments); err != nil {
				return err
			}

			// Setting no lines deletes the assignments.
			return k.editor.Set(ctx, part)
		}, err
	}

	// An empty assignment resets a list, so only the assignments after the last such reset count.
	current := inEffect(assignments, part.Path, value)
	diff := textfile.Presence(want.Ensure, len(current) > 0)
	for _, s := range current {
		if s.value != value {
			diff.Add("value", *want.Value, textfile.Clip(s.value))
		}
	}

	return diff, func() error {
		switch {
		case len(assignments) == 0:
			return k.add(ctx, part, want, lines, value)
		case slices.ContainsFunc(current, func(s statement) bool { return s.value != current[0].value }):
			return fmt.Errorf("%w: %s give the key different values, and each may count: remove all but one, or use lines",
				errAmbiguous, nameLines(part.Path, indexesOf(current)))
		}

		if err := checkExtent(part.Path, statements, current); err != nil {
			return err
		}

		// The assignments that are not in effect stay as they are.
		return k.editor.Set(ctx, part, rewriteKey(lines, assignments, len(assignments)-len(current), value)...)
	}, err
}

// refuse returns the results of Plan for a key that can't be edited safely. err is the error of reading the file.
func refuse(reason string, err error) (resource.Diff, func() error, error) {
	return textfile.Ineffective(reason), func() error { return fmt.Errorf("%w: %s", errAmbiguous, reason) }, err
}

// findOverrides returns the indexes of the lines because of which a shell would not get the declared value.
func findOverrides(lines []string, want *resourcetype.INIKey, assignments []statement) []int {
	switch {
	case want.Section != "":
		return nil
	case want.Ensure == resource.Absent:
		// The plain assignments are removed, so only other commands could still set the variable.
		return slices.DeleteFunc(shellOverrides(lines, want.Key, -1), func(i int) bool {
			return slices.Contains(indexesOf(assignments), i) || strings.Contains(lines[i], "unset ")
		})
	case len(assignments) == 0:
		return nil // the new assignment goes at the end
	}

	last := assignments[len(assignments)-1]
	return slices.DeleteFunc(shellOverrides(lines, want.Key, last.indexes[0]), func(i int) bool {
		return slices.Contains(last.indexes[1:], i)
	})
}

// rewriteKey returns the replacement lines for a key's assignments. The first kept assignments stay as they are, and
// the others get value. If all of them are kept, it adds a new assignment.
func rewriteKey(lines []string, found []statement, kept int, value string) (rewritten []string) {
	for _, i := range indexesOf(found[:kept]) {
		rewritten = append(rewritten, lines[i])
	}

	for _, s := range found[kept:] {
		rewritten = append(append(rewritten, withValue(lines[s.indexes[0]], value)), make([]string, len(s.indexes)-1)...)
	}

	if kept == len(found) {
		rewritten = append(rewritten, withValue(lines[found[kept-1].indexes[0]], value))
	}

	return rewritten
}

// add inserts a key that the file does not have yet, copying the indentation of the preceding key and the file's
// spacing around "=". It refuses if the preceding line ends with a backslash, because the new line would continue that
// value.
func (k ini) add(ctx context.Context, p textfile.Part, a *resourcetype.INIKey, lines []string, value string) error {
	if err := prepareNew(ctx, k.editor, &p, a.Create, a.Owner, a.Mode); err != nil {
		return err
	}

	all := scanStatements(lines)
	indent := ""
	insertAt, heading := p.Place(lines)
	for _, s := range all {
		if s.last() != insertAt-1 || s.key == "" {
			continue
		}

		if endsWithBackslash(lines[insertAt-1]) {
			return fmt.Errorf("%w: line %d of %s ends with a backslash, so a new line would continue it: remove the backslash",
				errAmbiguous, insertAt, p.Path)
		}

		if heading == "" {
			indent = indentation(lines[s.indexes[0]])
		}
	}

	return k.editor.Set(ctx, p, indent+a.Key+separator(lines)+value)
}
