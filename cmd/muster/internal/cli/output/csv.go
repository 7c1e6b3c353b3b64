package output

import (
	"encoding/csv"
	"encoding/json"
	"regexp"
	"strconv"
	"strings"
)

// printCSV prints objects as CSV with a heading.
func (p Printer) printCSV(items []json.RawMessage, cols []Column) error {
	rows := make([][]string, 1, len(items)+1)
	for _, col := range cols {
		rows[0] = append(rows[0], col.Title)
	}

	for _, item := range items {
		doc := Parse(item)
		cells := make([]string, len(cols))
		for i, col := range cols {
			cells[i] = Field(doc, col.Field)
		}

		rows = append(rows, cells)
	}

	return p.writeCSV(rows)
}

func (p Printer) writeCSV(rows [][]string) error {
	for _, row := range rows {
		for i := range row {
			row[i] = csvCell(row[i])
		}
	}

	return csv.NewWriter(p.W).WriteAll(rows)
}

// formulaAfterSemicolon matches a formula after a semicolon, which spreadsheets treat as a cell separator in some
// locales.
var formulaAfterSemicolon = regexp.MustCompile(`;([ "]*[=+@-])`)

// csvCell makes untrusted text safe to open in a spreadsheet. It removes control characters except newlines, and puts
// an apostrophe before anything that would run as a formula.
func csvCell(text string) string {
	lines := strings.Split(text, "\n")
	for i := range lines {
		lines[i] = OneLine(lines[i])
	}

	text = formulaAfterSemicolon.ReplaceAllString(strings.Join(lines, "\n"), ";'$1")
	start := strings.TrimSpace(text)
	if _, err := strconv.ParseFloat(start, 64); err != nil && len(start) > 1 && strings.ContainsAny(start[:1], "=+-@") {
		return "'" + text
	}

	return text
}
