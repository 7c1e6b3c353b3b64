package output

import (
	"io"
	"slices"
	"strings"
	"time"

	"github.com/mattn/go-runewidth"

	"github.com/muster-hq/muster/api/spec"
)

const (
	minColumnWidth = 8 // the first column is only truncated when the others are narrower
	maxCellLines   = 4 // of the last cell of a row in a list

	// Columns up to the width of a time are only truncated when the long ones have minColumnWidth.
	shortColumn = len(ReadableLayout)
)

// PrintTable prints rows, which must have equal lengths, as aligned columns. Except with -o wide, it fits the table
// into the terminal: the last column is wrapped to at most maxLines lines, where 0 means no limit, and the other
// columns are truncated. Without a terminal, each row is one complete line, as programs such as grep expect.
func (p Printer) PrintTable(rows [][]string, maxLines int) error {
	if p.Format == CSV {
		return p.writeCSV(rows)
	}

	widths := make([]int, len(rows[0]))
	for _, row := range rows {
		for i, cell := range row {
			widths[i] = max(widths[i], runewidth.StringWidth(cell))
		}
	}

	if width := ScreenWidth(p.W); width > 0 && p.Format != Wide {
		// Two spaces separate the columns.
		shrink(widths, width-2*(len(widths)-1))
	}

	var b strings.Builder
	for _, row := range rows {
		line := ""
		last := len(row) - 1
		for i, cell := range row[:last] {
			line += runewidth.FillRight(runewidth.Truncate(cell, widths[i], "…"), widths[i]+2)
		}

		for i, part := range Wrap(row[last], widths[last], maxLines) {
			if i > 0 {
				line = strings.Repeat(" ", runewidth.StringWidth(line))
			}

			b.WriteString(strings.TrimRight(line+part, " ") + "\n")
		}
	}

	_, err := io.WriteString(p.W, b.String())
	return err
}

// shrink reduces widths in place until their sum is at most maxTotal. It narrows long columns first, then short ones
// such as times, and last the first column, which holds the names.
func shrink(widths []int, maxTotal int) {
	sum := 0
	for _, w := range widths {
		sum += w
	}

	original := slices.Clone(widths)

	// The column with the highest priority is narrowed next. Capping the priority protects a column until the others
	// have shrunk to that cap.
	priority := func(i int) int {
		switch {
		case i == 0:
			return min(widths[0], minColumnWidth)
		case original[i] <= shortColumn:
			return min(widths[i], minColumnWidth+1)
		}

		return widths[i]
	}

	for ; sum > maxTotal; sum-- {
		widest := 0
		for i := range widths {
			if priority(i) > priority(widest) {
				widest = i
			}
		}

		if widths[widest] <= 1 {
			return
		}

		widths[widest]--
	}
}

// Wrap splits a string into lines of at most width columns, at spaces and after slashes where possible. If there are
// more than most lines, the last ends with "…"; 0 means any number.
func Wrap(text string, width, most int) (lines []string) {
	for runewidth.StringWidth(text) > width {
		if len(lines) == most-1 {
			return append(lines, runewidth.Truncate(text, width, "…"))
		}

		part := runewidth.Truncate(text, width, "")
		if i := strings.LastIndexAny(part, " /"); i > 0 && text[len(part)] != ' ' {
			part = part[:i+1]
		}

		if part == "" { // one character is wider than the column
			break
		}

		lines = append(lines, strings.TrimRight(part, " "))
		text = strings.TrimLeft(text[len(part):], " ")
	}

	return append(lines, text)
}

// ReadableLayout is the human-readable format of times.
const ReadableLayout = time.DateTime + " UTC"

// ReadableTime returns a timestamp of the API without fractions of a second, and with its zone. Other strings are
// returned unchanged.
func ReadableTime(text string) string {
	for _, layout := range []string{spec.TimeFormat, time.RFC3339} {
		if at, err := time.Parse(layout, text); err == nil {
			return at.UTC().Format(ReadableLayout)
		}
	}

	return text
}
