// Package report stores the results of benchmarks, and generates the tables of docs/develop/benchmarks.md from them.
//
// A benchmark saves a Report as bench/SECTION.json. make bench-publish copies these files to the directory published
// in this package, and updates the page.
package report

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
)

// Report holds the results of one section of the benchmarks.
type Report struct {
	Section  string `json:"section"`
	Commit   string `json:"commit"` // ends with "-dirty" if the measured tree had uncommitted changes
	Date     string `json:"date"`   // such as 2026-12-29
	Machine  string `json:"machine"`
	Store    string `json:"store,omitempty"`    // Raft's log store; "" if the benchmark used the default
	Baseline string `json:"baseline,omitempty"` // what the rows with a baseline are compared with
	// Columns has the headings of Row.Values. If it is set, the rows have no baseline and no target.
	Columns []string `json:"columns,omitempty"`
	Rows    []Row    `json:"rows"`
}

// New returns a report without rows for a measurement that starts now, of the commit in the working directory.
func New(section, baseline string) Report {
	commit := "unknown" // a source archive has no history
	if out, err := exec.Command("git", "describe", "--always", "--dirty", "--abbrev=8").Output(); err == nil {
		commit = strings.TrimSpace(string(out))
	}

	return Report{
		Section:  section,
		Commit:   commit,
		Date:     time.Now().Format(time.DateOnly),
		Machine:  fmt.Sprintf("%s/%s, %d cores, %s", runtime.GOOS, runtime.GOARCH, runtime.NumCPU(), runtime.Version()),
		Baseline: baseline,
	}
}

// Save writes the report to dir, which it creates if necessary. It replaces an earlier report of the same section.
func (r Report) Save(dir string) error {
	data, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return fmt.Errorf("encode the results of %s: %w", r.Section, err)
	}

	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}

	return os.WriteFile(filepath.Join(dir, r.Section+".json"), append(data, '\n'), 0o644)
}

// Load reads the report of a section that Save has written to dir.
func Load(dir, section string) (r Report, err error) {
	data, err := os.ReadFile(filepath.Join(dir, section+".json"))
	if err != nil {
		return r, err
	}

	if err := json.Unmarshal(data, &r); err != nil {
		return r, fmt.Errorf("read the results of %s: %w", section, err)
	}

	return r, nil
}

// Find returns the row with a name.
func (r Report) Find(name string) (Row, bool) {
	for _, row := range r.Rows {
		if row.Name == name {
			return row, true
		}
	}

	return Row{}, false
}

// Print writes the report as a table for a terminal.
func (r Report) Print(w io.Writer) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprintln(table, strings.Join(r.headings(), "\t")) // Flush returns the errors
	for _, row := range r.Rows {
		remark := row.Note
		if !row.Holds {
			remark = strings.TrimSpace("MISSED " + row.Note)
		}

		_, _ = fmt.Fprintln(table, strings.Join(append(r.cells(row), remark), "\t"))
	}

	return table.Flush()
}

// Markdown returns the report as a table, followed by its commit and date. Results that miss their target are bold.
func (r Report) Markdown() string {
	var text strings.Builder
	writeLine := func(cells []string) { fmt.Fprintf(&text, "| %s |\n", strings.Join(cells, " | ")) }
	writeLine(r.headings())
	text.WriteString(strings.Repeat("|---", len(r.headings())) + "|\n")
	for _, row := range r.Rows {
		cells := r.cells(row)
		if !row.Holds {
			judged := 1
			if row.Baseline != 0 {
				judged = 3
			}

			cells[judged] = "**" + cells[judged] + "**"
		}

		writeLine(cells)
	}

	store := ""
	if r.Store != "" {
		store = " with the log store `" + r.Store + "`"
	}

	fmt.Fprintf(&text, "\nMeasured on %s at commit `%s`%s (%s).\n", r.Date, r.Commit, store, r.Machine)
	return text.String()
}

func (r Report) headings() []string {
	if r.Columns != nil {
		return append([]string{"Operation"}, r.Columns...)
	}

	if r.Baseline == "" {
		return []string{"Measurement", "Muster", "Target"}
	}

	return []string{"Measurement", "Muster", r.Baseline, "Ratio", "Target"}
}

// cells returns the text of a row under each heading.
func (r Report) cells(row Row) []string {
	if r.Columns != nil {
		cells := []string{row.Name}
		for _, value := range row.Values {
			cells = append(cells, formatNumber(value))
		}

		return cells
	}

	value := formatNumber(row.Value)
	if row.Note == NotMeasured {
		value = NotMeasured
	}

	switch {
	case r.Baseline == "":
		return []string{row.Name, value, row.Target.String()}
	case row.Baseline == 0:
		return []string{row.Name, value, "", "", row.Target.String()}
	default:
		return []string{row.Name, value, formatNumber(row.Baseline), formatNumber(row.Ratio), row.Target.String()}
	}
}

// NotMeasured is the note of a row that a failed benchmark has no value for.
const NotMeasured = "not measured"

// formatNumber rounds a number that is not negative to three significant digits, or to a whole number with commas.
func formatNumber(v float64) string {
	if v < 100 {
		rounded, _ := strconv.ParseFloat(strconv.FormatFloat(v, 'g', 3, 64), 64) // it was just formatted
		return strconv.FormatFloat(rounded, 'f', -1, 64)
	}

	digits := strconv.FormatFloat(math.Round(v), 'f', 0, 64)
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}

	return digits
}
