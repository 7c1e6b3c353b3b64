package entries

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/slicesx"
)

type lines struct{ editor *textfile.Editor }

// set returns the lineSet for a line resource, which selects the lines of the file that the resource manages. It also
// loads the claims, the agent's record of which resource added which line. id is FILE#NAME, or FILE#~PATTERN for a
// resource that replaces all lines that match the pattern. An anchor (the attribute "after" or "before") restricts the
// set to a region of the file.
func (k lines) set(id string, want *resourcetype.Line) (*lineSet, error) {
	file, name, _ := strings.Cut(id, "#")
	s := &lineSet{
		editor: k.editor,
		absent: want.Ensure == resource.Absent,
		part: textfile.Part{
			Path:     file,
			Validate: validator(k.editor, want.Validator, want.Line),
			Place:    func(lines []string) (int, string) { return placeLine(lines, want), "" },
		},
		identity: func(line string) string { return line },
		same:     func(string, string) bool { return true },
		replaces: func(string) bool { return false },
	}

	if want.Line != "" {
		s.declared = []string{want.Line}
	}

	if want.After+want.Before != "" {
		s.part.Moves = true
		s.region = func(lines []string) region {
			return findRegion(lines, want, func(line string) bool { return s.selects(line, true) })
		}
	}

	// A plain name may also begin with ~. It is only a pattern if the resource declares "match", or declares no line.
	if pattern, ok := strings.CutPrefix(name, "~"); ok && (want.Match != "" || want.Line == "") {
		match, err := regexp.Compile(pattern)
		if err != nil {
			return nil, fmt.Errorf("match: %w", err)
		}

		s.replaces = match.MatchString
		s.unique = true
	}

	// The anchor may start a block, such as an INI section or a Match block of OpenSSH. Identify that block by its first
	// line. Two resources that declare the same text in different blocks then own separate lines, instead of sharing one.
	if s.region != nil {
		all, err := k.editor.Lines(textfile.AllLines(file))
		if err != nil {
			return nil, err
		}

		if r := findRegion(all, want, s.replaces); r.block && r.from > 0 {
			s.block = blockMark + digest(all[r.from-1])
		} else if r.block {
			s.block = blockMark
		}
	}

	return s, s.load(id)
}

func placeLine(lines []string, a *resourcetype.Line) int {
	if a.After == "" && a.Before == "" {
		return len(lines)
	}

	found := textfile.Where(regexp.MustCompile(a.After + a.Before).MatchString)(lines) // one is empty, the other valid
	switch {
	case len(found) == 0:
		return len(lines)
	case a.Before != "":
		return found[0]
	}

	return found[len(found)-1] + 1
}

func (k lines) Parts(_ context.Context, id string, a *resourcetype.Line) ([]textfile.Part, error) {
	s, err := k.set(id, a)
	if err != nil {
		return nil, err
	}

	return s.parts(), nil
}

// Read reports only whether the line exists, because its text may be secret. It ignores the pattern in the id, with
// which a caller could otherwise guess the content of any file.
func (k lines) Read(_ context.Context, id string) (resource.State, error) {
	s, err := k.set(id, new(resourcetype.Line))
	if err != nil {
		return nil, err
	}

	s.part.Select = textfile.Where(func(line string) bool { return s.mine[s.digest(line)] })
	found, err := k.editor.Lines(s.part)
	return resource.State{"present": len(found) > 0}, err
}

// Plan implements textfile.Kind. It returns how a line of a text file differs from its desired state, and a function
// that removes the difference. The line differs if it is missing, if another line has to be replaced by it, or if it is
// on the wrong side of its anchor (the line that the attribute "after" or "before" matches).
func (k lines) Plan(ctx context.Context, id string, want *resourcetype.Line) (resource.Diff, func() error, error) {
	set, err := k.set(id, want)
	if err != nil {
		return resource.Diff{}, nil, err
	}

	old, diff, err := set.compare(func(diff *resource.Diff, old []string) {
		if i := slices.IndexFunc(old, func(line string) bool { return line != want.Line }); i >= 0 {
			diff.Add("line", want.Line, textfile.Clip(old[i]))
		} else { // the line is right, but duplicated
			diff.Add("line", want.Line, want.Line+"\n"+want.Line)
		}
	})
	if err != nil {
		return diff, nil, err
	}

	fileLines, err := k.editor.Lines(textfile.AllLines(want.Path))
	indexes := set.part.Select(fileLines)

	// This also tells set.apply to move the line instead of editing it in place.
	set.moves = isMisplaced(set, fileLines, indexes)
	if set.moves && diff.Empty() {
		diff = textfile.Ineffective(nameLines(want.Path, indexes) + ": it is on the wrong side of its anchor")
	}

	return diff, func() error {
		if err := checkUnambiguous(set, want, fileLines, indexes); err != nil {
			return err
		}

		if err := prepareNew(ctx, k.editor, &set.part, want.Create, want.Owner, want.Mode); err != nil {
			return err
		}

		return set.apply(ctx, old)
	}, err
}

// checkUnambiguous returns errAmbiguous if writing the line would probably not mean what its author intended. all is
// the file, and indexes are the lines that the resource selects in it.
//
// A block is a section of the file, or a Match or Host block of OpenSSH. The same line means something else in each.
func checkUnambiguous(s *lineSet, want *resourcetype.Line, all []string, indexes []int) error {
	if s.absent {
		return nil
	}

	// A resource with a pattern replaces all matching lines by one, which would drop the setting from the other blocks.
	if s.unique && spansBlocks(all, indexes) {
		return fmt.Errorf("%w: %s match, but are in different blocks: name the block with before or after, or narrow match",
			errAmbiguous, nameLines(want.Path, indexes))
	}

	// The remaining checks concern the position of a new line.
	if len(indexes) > 0 {
		return nil
	}

	if i := findUnintendedBlock(all, want); i >= 0 {
		return fmt.Errorf("%w: a new line at its end would be in the block that starts in %s: "+
			"use before or after to specify an anchor that matches",
			errAmbiguous, nameLines(want.Path, []int{i}))
	}

	if at := placeLine(all, want); at > 0 && endsWithBackslash(all[at-1]) && !isContinuation(want.Line) {
		return fmt.Errorf("%w: %s ends with a backslash, so the new line would continue it: specify another anchor, "+
			"or indent the line if you mean that",
			errAmbiguous, nameLines(want.Path, []int{at - 1}))
	}

	return nil
}

// isContinuation reports whether a line is written like a part of a longer one.
func isContinuation(line string) bool { return indentation(line) != "" || endsWithBackslash(line) }

// isMisplaced reports whether the file has lines of the set, but an edit in place would leave none in its region.
func isMisplaced(s *lineSet, all []string, indexes []int) bool {
	if s.region == nil || s.absent || len(indexes) == 0 {
		return false
	}

	old := slicesx.Map(indexes, func(i int) string { return all[i] })

	r := s.region(all)
	kept := s.rewrite(old)
	for n, i := range indexes {
		if kept[n] != "" && r.contains(i) {
			return false
		}
	}

	return true
}
