package output

import (
	"encoding/csv"
	"regexp"
	"strconv"
	"strings"
)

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
