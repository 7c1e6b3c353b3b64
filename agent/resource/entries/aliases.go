package entries

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/agent/resource/textfile"
)

// takenAliases returns the note that lists the lines of /etc/hosts from which the host id has taken aliases. The
// resource's record cannot hold them, because later edits may add aliases. Each line of the note has the alias, the
// index of the original line, and its text.
func takenAliases(id string) textfile.Part {
	p := textfile.AllLines("aliases-" + digest(id))
	p.Private = true
	p.Disposable = true
	p.Perm = 0o600
	return p
}

func parseTaken(note string) (alias string, index int, line string) {
	alias, rest, _ := strings.Cut(note, " ")
	number, line, _ := strings.Cut(rest, " ")
	index, _ = strconv.Atoi(number) // a damaged note puts the line first
	return alias, max(index, 0), line
}

// aliasPart returns the lines of other hosts that have an alias.
func aliasPart(id, alias string) textfile.Part {
	return textfile.Part{
		Path: hostsFile,
		Select: textfile.Where(func(line string) bool {
			return parseHostsLine(line, alias).named && !parseHostsLine(line, id).isOwn()
		}),
	}
}

// Current implements textfile.Live. It returns the aliases that were taken from other lines, separated by spaces.
func (k hosts) Current(_ context.Context, id string) (string, error) {
	notes, err := k.editor.Lines(takenAliases(id))
	for i, note := range notes {
		notes[i], _, _ = parseTaken(note)
	}

	return strings.Join(canonicalSet(notes, ""), " "), err
}

func (k hosts) Revert(ctx context.Context, id, state string, restoreFiles func() error) error {
	return k.moveAliases(ctx, id, strings.Fields(state), restoreFiles)
}

// moveAliases makes the wanted aliases exclusive to the host id. It returns aliases that are no longer wanted to their
// original lines, calls edit to change the host's own lines, and removes the wanted aliases from all other lines.
func (k hosts) moveAliases(ctx context.Context, id string, wanted []string, edit func() error) error {
	notes, err := k.editor.Lines(takenAliases(id))
	if err != nil {
		return err
	}

	for i := len(notes) - 1; i >= 0; i-- {
		alias, index, line := parseTaken(notes[i])
		if slices.Contains(wanted, alias) {
			continue
		}

		if err := k.returnAlias(ctx, id, alias, index, line); err != nil {
			return err
		}

		notes = slices.Delete(notes, i, i+1)
		if err := k.editor.Set(ctx, takenAliases(id), notes...); err != nil {
			return err
		}
	}

	if err := edit(); err != nil {
		return err
	}

	for _, alias := range wanted {
		if err := k.takeAlias(ctx, id, alias); err != nil {
			return err
		}
	}

	return nil
}

// takeAlias removes an alias from the lines of other hosts, so that it resolves only to id. It saves those lines in a
// note first, so that returnAlias can restore them even after an interruption.
//
// A note is a private file of the agent, here with one line for each alias that was taken.
func (k hosts) takeAlias(ctx context.Context, id, alias string) error {
	part := aliasPart(id, alias)
	fileLines, err := k.editor.Lines(textfile.AllLines(hostsFile))
	indexes := part.Select(fileLines)
	if err != nil || len(indexes) == 0 {
		return err
	}

	err = k.editor.Edit(ctx, takenAliases(id), func(notes []string) []string {
		for _, i := range slices.Backward(indexes) {
			// A repeated call may have saved this line already.
			if note := fmt.Sprint(alias, " ", i, " ", fileLines[i]); !slices.Contains(notes, note) {
				notes = append(notes, note)
			}
		}

		return notes
	})
	if err != nil {
		return err
	}

	// A line that is left without names becomes empty, which deletes it.
	return k.editor.Edit(ctx, part, func(lines []string) []string {
		for i, line := range lines {
			h := parseHostsLine(line, alias)
			lines[i] = h.format(h.others)
		}

		return lines
	})
}

// returnAlias returns an alias to the line that it was taken from, which had the text line and was at index. If the
// rest of that line has been edited since, the alias gets a line of its own. It does nothing if the alias already has
// that address again, or if /etc/hosts is missing.
func (k hosts) returnAlias(ctx context.Context, id, alias string, index int, line string) error {
	previous := parseHostsLine(line, alias)
	lineWithoutAlias := previous.format(previous.others)
	linesWithAlias, err := k.editor.Lines(aliasPart(id, alias))
	if err != nil || slices.ContainsFunc(linesWithAlias, func(l string) bool {
		return parseHostsLine(l, alias).address == previous.address
	}) {
		return err
	}

	if f, err := k.editor.Get(textfile.AllLines(hostsFile)); err != nil || !f.Exists {
		return err
	}

	// Select what is left of the original line. If the alias was its only name, the line was deleted, and is inserted
	// again at its old index.
	part := textfile.Part{
		Path:   hostsFile,
		Select: textfile.Where(func(l string) bool { return l == cmp.Or(lineWithoutAlias, line) }),
		Place:  func(lines []string) (int, string) { return min(index, len(lines)), "" },
	}

	return k.editor.Edit(ctx, part, func(old []string) []string {
		if len(old) == 0 && lineWithoutAlias != "" {
			return []string{hostsLine{address: previous.address}.format([]string{alias})}
		}

		return append([]string{line}, old[min(1, len(old)):]...)
	})
}

// compareAliases returns a reason if another host has one of the wanted aliases, or if an alias that is no longer
// wanted has not been given back. Otherwise it returns "".
func (k hosts) compareAliases(ctx context.Context, id string, wanted []string) (string, error) {
	all, fileErr := k.editor.Lines(textfile.AllLines(hostsFile))
	taken, err := k.Current(ctx, id)
	if err = cmp.Or(fileErr, err); err != nil {
		return "", err
	}

	for _, alias := range wanted {
		if indexes := aliasPart(id, alias).Select(all); len(indexes) > 0 {
			return fmt.Sprintf("another host has the name %s, in %s", alias, nameLines(hostsFile, indexes)), nil
		}
	}

	for alias := range strings.FieldsSeq(taken) {
		if !slices.Contains(wanted, alias) {
			return "the former alias " + alias + " is not back on its line", nil
		}
	}

	return "", nil
}
