package entries

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/internal/resourcetype"
)

type blocks struct{ editor *textfile.Editor }

// findBlock returns the indexes of the lines of the block name, which is the text between a begin and an end marker
// (two comment lines), including the markers. A marker without a partner appears in both results. The lines next to it
// are not included, because we can't tell where that block starts or ends.
func findBlock(lines []string, name string) (indexes, unpaired []int) {
	// begin is the index of the begin marker that still lacks its end, or -1.
	begin := -1
	for i, line := range lines {
		switch markerName, begins := resourcetype.ParseMarker(line); {
		case markerName == "":
		case markerName == name && !begins && begin >= 0:
			for ; begin <= i; begin++ {
				indexes = append(indexes, begin)
			}

			begin = -1
		default:
			// Any other marker before the expected end leaves the open begin marker without a partner.
			if begin >= 0 {
				indexes = append(indexes, begin)
				unpaired = append(unpaired, begin)
				begin = -1
			}

			if markerName == name && begins {
				begin = i
			} else if markerName == name {
				indexes = append(indexes, i)
				unpaired = append(unpaired, i)
			}
		}
	}

	if begin >= 0 {
		indexes = append(indexes, begin)
		unpaired = append(unpaired, begin)
	}

	return indexes, unpaired
}

// placeBlock returns the index at which a block starts, or at which to insert it if it is missing. It never returns a
// position inside another block.
func placeBlock(lines []string, name string, a *resourcetype.Block) int {
	if own, _ := findBlock(lines, name); len(own) > 0 {
		return own[0]
	}

	at := placeLine(lines, &resourcetype.Line{After: a.After, Before: a.Before})
	for i := at; i < len(lines); i++ {
		if other, begins := resourcetype.ParseMarker(lines[i]); begins {
			break
		} else if other != "" && a.Before == "" {
			return i + 1
		} else if other != "" {
			around, _ := findBlock(lines, other)
			return around[0]
		}
	}

	return at
}

func (k blocks) part(id string, a *resourcetype.Block) (p textfile.Part, name string) {
	file, name, _ := strings.Cut(id, "#")
	return textfile.Part{
		Path:     file,
		Moves:    true,
		Validate: validator(k.editor, a.Validator, strings.TrimSpace(a.Content)),
		Select: func(lines []string) []int {
			indexes, _ := findBlock(lines, name)
			return indexes
		},
		Place: func(lines []string) (int, string) { return placeBlock(lines, name, a), "" },
	}, name
}

func (k blocks) Parts(_ context.Context, id string, a *resourcetype.Block) ([]textfile.Part, error) {
	p, _ := k.part(id, a)
	return []textfile.Part{p}, nil
}

// Read reports only whether the block exists, because its text may be secret.
func (k blocks) Read(_ context.Context, id string) (resource.State, error) {
	p, _ := k.part(id, new(resourcetype.Block))
	found, err := k.editor.Lines(p)
	return resource.State{"present": len(found) > 0}, err
}

// Plan implements textfile.Kind. It compares the lines between the block's begin and end markers with the declared
// content, and returns the difference and a function that removes it. If a marker has no partner, that function refuses
// to edit the file, because the extent of the block is unknown.
func (k blocks) Plan(ctx context.Context, id string, block *resourcetype.Block) (resource.Diff, func() error, error) {
	part, name := k.part(id, block)
	fileLines, err := k.editor.Lines(textfile.AllLines(part.Path))
	if err != nil {
		return resource.Diff{}, nil, err
	}

	indexes, unpaired := findBlock(fileLines, name)
	diff := textfile.Presence(block.Ensure, len(indexes) > 0)
	want := block.Lines(name)
	switch {
	case block.Ensure == resource.Absent:
		want = nil
	case len(unpaired) > 0:
		diff = textfile.Ineffective(nameLines(part.Path, unpaired) + ": a marker is alone")
	case len(indexes) > 0:
		diff = compareBlock(fileLines[indexes[0]:indexes[len(indexes)-1]+1], want, block.Content)
	}

	return diff, func() error {
		if len(unpaired) > 0 {
			return fmt.Errorf(
				"%w: in %s a marker of the block is alone: add the other one, or remove it with the lines of the block",
				errAmbiguous, nameLines(part.Path, unpaired))
		}

		if want != nil {
			if err := prepareNew(ctx, k.editor, &part, block.Create, block.Owner, block.Mode); err != nil {
				return err
			}
		}

		// Edit treats an empty replacement as a deletion, which would lose the block's empty lines. So delete all old lines
		// and insert the new ones.
		return k.editor.Edit(ctx, part, func(old []string) []string { return append(make([]string, len(old)), want...) })
	}, nil
}

// compareBlock compares the lines from the first to the last marker of a block with the wanted ones.
func compareBlock(found, want []string, content string) (d resource.Diff) {
	inner := found[1 : len(found)-1]
	switch {
	case slices.ContainsFunc(inner, func(line string) bool {
		name, _ := resourcetype.ParseMarker(line)
		return name != ""
	}):
		return textfile.Ineffective("the file has the block more than once")
	case found[0] != want[0] || found[len(found)-1] != want[len(want)-1]:
		return textfile.Ineffective("its markers are other comments")
	case !slices.Equal(found, want):
		d.Add("content", content, textfile.Clip(strings.Join(append(slices.Clone(inner), ""), "\n")))
	}

	return d
}
