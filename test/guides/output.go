package guides

import (
	"regexp"
	"slices"
	"strings"
)

// Patterns for the parts of an output that differ from one run to the next.
const (
	idPattern = `[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9A-Za-z]{20,}|[0-9a-fA-F]{12,}|[a-z][2-7][a-z2-7]{6}`

	datePattern     = `(?:(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun) )?\d{4}-\d\d-\d\d(?:T[\d:.]+(?:Z|\+0000))?`
	timePattern     = `\d\d:\d\d(?::\d\d)?`
	addressPattern  = `\d+\.\d+\.\d+\.\d+`
	durationPattern = `(?:[\d.]+(?:ms|[smhd]))+|\d+ (?:second|minute|hour|day)s?`
	sizePattern     = `[\d.]+ ?[kKMG]i?B`
	commitPattern   = `[0-9a-f]{7}, [A-Z]\w+` // with its author; muster.lock has the version of the build
)

// wildcard stands for any text within a line, or for any number of lines if it is alone on its line.
const wildcard = "..."

// match compares the output that a page shows with what a command has printed. If they agree, it also returns the
// printed ID for each ID on the page.
func match(shown, printed []string, unordered bool) (ids map[string]string, ok bool) {
	var pattern strings.Builder
	var shownIDs []string
	for _, line := range canonical(shown, unordered) {
		if line == wildcard {
			pattern.WriteString(`(?:.*\n)*?`)
			continue
		}

		expression, lineIDs := linePattern(line)
		pattern.WriteString(expression + `\n`)
		shownIDs = append(shownIDs, lineIDs...)
	}

	var text strings.Builder
	for _, line := range canonical(printed, unordered) {
		text.WriteString(line + "\n")
	}

	found := regexp.MustCompile(`\A` + pattern.String() + `\z`).FindStringSubmatch(text.String())
	if found == nil {
		return nil, false
	}

	ids = map[string]string{}
	for i, id := range shownIDs {
		ids[id] = found[i+1]
	}

	return ids, true
}

// containsMessage reports whether a message occurs anywhere in an output, even if it is wrapped.
func containsMessage(output, message string) bool {
	expression, _ := linePattern(collapseSpaces(message))
	return regexp.MustCompile(expression).MatchString(collapseSpaces(output))
}

// linePattern returns a regular expression for a line of a page, and the line's IDs. Each ID has a group.
func linePattern(line string) (expression string, ids []string) {
	kinds := []string{idPattern, datePattern, timePattern, addressPattern, durationPattern, sizePattern, commitPattern}
	varying := regexp.MustCompile(`\.\.\.|\b(?:(` + strings.Join(kinds, `)|(`) + `))\b`)
	end := 0
	for _, m := range varying.FindAllStringSubmatchIndex(line, -1) {
		expression += regexp.QuoteMeta(line[end:m[0]])
		end = m[1]

		// Groups that did not match have negative offsets.
		switch kind := slices.IndexFunc(m[2:], func(offset int) bool { return offset >= 0 }); kind {
		case -1:
			expression += `.*`
		case 0:
			expression += `(` + idPattern + `)`
			ids = append(ids, line[m[0]:m[1]])
		default:
			expression += `(?:` + kinds[kind/2] + `)`
		}
	}

	return expression + regexp.QuoteMeta(line[end:]), ids
}

// shortenLike returns a new output with the wildcards of the old output. It keeps a wildcard line only if the lines
// around it are still there, because it could otherwise hide the very line that has changed.
func shortenLike(old, output []string) []string {
	output = slices.Clone(output)
	find := func(shown string, from int) int {
		for i := from; i < len(output); i++ {
			if _, ok := match([]string{shown}, output[i:i+1], false); ok {
				return i
			}
		}

		return -1
	}

	position := 0
	for i, line := range old {
		if line != wildcard {
			if at := find(line, position); at >= 0 && strings.Contains(line, wildcard) {
				output[at] = line
			}

			continue
		}

		start := 0
		if i > 0 {
			start = find(old[i-1], position) + 1
		}

		end := len(output)
		if i < len(old)-1 {
			end = find(old[i+1], start)
		}

		if hasLineBefore := i == 0 || start > 0; hasLineBefore && end >= 0 {
			output = slices.Replace(output, start, end, wildcard)
			position = start + 1
		}
	}

	return output
}

// findIDs returns the IDs of an output in their order.
func findIDs(lines []string) []string {
	return regexp.MustCompile(`\b(?:`+idPattern+`)\b`).FindAllString(strings.Join(lines, "\n"), -1)
}

// canonical removes the differences that come from the width of columns, and from the order in which hosts finish.
func canonical(lines []string, unordered bool) []string {
	hostLine := regexp.MustCompile(`^  \w\S*  `)
	result := make([]string, len(lines))
	start := 0 // of the lines that may come in any order
	for i, line := range lines {
		result[i] = collapseSpaces(line)
		if unordered || hostLine.MatchString(line) {
			slices.Sort(result[start : i+1])
		} else {
			start = i + 1
		}
	}

	return result
}

func collapseSpaces(text string) string { return strings.Join(strings.Fields(text), " ") }

// screenLines returns the lines that remain on a terminal, without colors and without overwritten progress lines.
func screenLines(raw string) []string {
	raw = regexp.MustCompile(`\x1b\[[0-?]*[ -/]*[@-~]`).ReplaceAllString(raw, "")
	var lines []string
	for line := range strings.Lines(raw) {
		if strings.HasSuffix(line, "\n") {
			line = strings.TrimRight(line, "\r\n")
		}

		line = line[strings.LastIndex(line, "\r")+1:]
		lines = append(lines, strings.TrimRight(line, " \t"))
	}

	for len(lines) > 0 && lines[len(lines)-1] == "" {
		lines = lines[:len(lines)-1]
	}

	return lines
}
