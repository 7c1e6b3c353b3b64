package entries

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/internal/collection"
)

type ini struct{ editor *textfile.Editor }

// splitKey returns the key and the value of a line. Comments and empty lines have no key.
func splitKey(line string) (key, value string) {
	key, value, _ = strings.Cut(line, "=")
	if key = strings.TrimSpace(key); strings.HasPrefix(key, "#") || strings.HasPrefix(key, ";") {
		return "", ""
	}
	return key, strings.TrimSpace(value)
}

// endsWithBackslash reports whether the next line continues a value. Without the space, the backslash may as well end a path of Windows.
func endsWithBackslash(line string) bool { return strings.HasSuffix(line, ` \`) }

// scanSection returns the lines of a key in all sections of a name, with their continuations. end is the index after the last key or
// heading of these sections, or -1.
func scanSection(lines []string, section, key string) (found []int, end int) {
	var currentSection, currentKey string
	end, continued := -1, false
	for i, line := range lines {
		heading, _, closed := strings.Cut(strings.TrimSpace(line), "]")
		isHeading := closed && strings.HasPrefix(heading, "[") && !continued
		if isHeading {
			currentSection, currentKey = strings.TrimSpace(heading[1:]), ""
		} else if !continued {
			currentKey, _ = splitKey(line)
		}
		continued = currentKey != "" && endsWithBackslash(line)
		if currentSection == section && (isHeading || currentKey != "") {
			if end = i + 1; currentKey == key {
				found = append(found, i)
			}
		}
	}
	return found, end
}

func iniPart(id string) textfile.Part {
	file, rest, _ := strings.Cut(id, "#")
	section, key, _ := strings.Cut(rest, "#")
	return textfile.Part{
		Path: file,
		Select: func(lines []string) []int {
			found, _ := scanSection(lines, section, key)
			return found
		},
		Place: func(lines []string) (int, string) {
			if _, end := scanSection(lines, section, key); end >= 0 {
				return end, ""
			}
			if section != "" {
				return len(lines), "[" + section + "]"
			}
			if i := slices.IndexFunc(lines, func(line string) bool { return strings.HasPrefix(strings.TrimSpace(line), "[") }); i >= 0 {
				return i, ""
			}
			return len(lines), ""
		},
	}
}

// withValue returns a line that keeps the indentation and the spaces of an old one.
func withValue(line, value string) string {
	before, after, _ := strings.Cut(line, "=")
	return before + "=" + strings.TrimSuffix(after, strings.TrimLeft(after, " \t")) + value
}

// separator returns the equals sign as the first key of a file has it.
func separator(lines []string) string {
	for _, line := range lines {
		if key, value := splitKey(line); value != "" {
			if strings.Contains(line, key+"=") {
				break
			}
			return " = "
		}
	}
	return "="
}

func (k ini) Parts(_ context.Context, id string, _ *collection.INIKey) ([]textfile.Part, error) {
	return []textfile.Part{iniPart(id)}, nil
}

// Read returns no value, which may be secret.
func (k ini) Read(_ context.Context, id string) (resource.State, error) {
	found, err := k.editor.Lines(iniPart(id))
	return resource.State{"present": len(found) > 0}, err
}

func (k ini) Plan(ctx context.Context, id string, a *collection.INIKey) (resource.Diff, func() error, error) {
	p, value := iniPart(id), strings.TrimSpace(*cmp.Or(a.Value, new(string)))
	p.Validate = validator(k.editor, a.Validator, value)
	old, err := k.editor.Lines(p)
	d := textfile.Presence(a.Ensure, len(old) > 0)
	if a.Ensure == resource.Absent {
		return d, func() error { return k.editor.Set(ctx, p) }, err
	}
	for _, line := range old {
		if key, observed := splitKey(line); key == a.Key && observed != value {
			d.Add("value", *a.Value, textfile.Clip(observed))
		}
	}
	return d, func() error {
		if len(old) > 0 {
			return k.editor.Set(ctx, p, withValue(old[0], value))
		}
		all, err := k.editor.Lines(textfile.AllLines(p.Path))
		if err = cmp.Or(err, prepareNew(ctx, k.editor, &p, a.Create, a.Owner, a.Mode)); err != nil {
			return err
		}
		if at, _ := p.Place(all); at > 0 {
			if key, _ := splitKey(all[at-1]); key != "" && endsWithBackslash(all[at-1]) {
				return fmt.Errorf("line %d of %s ends with a backslash, so a new line would continue it: remove the backslash", at, p.Path)
			}
		}
		return k.editor.Set(ctx, p, a.Key+separator(all)+value)
	}, err
}
