package posix

import "fmt"

// Abbreviate returns the first names of a list of files and the number of the others, for a report.
func Abbreviate(names []string) []string {
	const shown = 10
	out := append([]string{}, names[:min(len(names), shown)]...)
	if len(names) > shown {
		out = append(out, fmt.Sprintf("(%d more)", len(names)-shown))
	}

	return out
}
