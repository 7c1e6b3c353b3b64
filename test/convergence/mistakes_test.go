package convergence

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
)

// mistake is a damaged version of one file of a site.
type mistake struct {
	title     string
	file      string
	content   string
	isDeleted bool
}

// randomMistake damages one of the files. It knows nothing about YAML apart from indentation.
func randomMistake(random *rand.Rand, files snapshot) mistake {
	// Every line is equally likely.
	var names []string
	for _, name := range files.below("") {
		names = append(names, slices.Repeat([]string{name}, strings.Count(files[name], "\n"))...)
	}

	m := mistake{file: names[random.IntN(len(names))]}
	lines := slices.Collect(strings.Lines(files[m.file]))
	start := random.IntN(len(lines))
	end := start + 1
	if random.IntN(2) == 0 {
		end = endOfBlock(lines, start)
	}

	part := strings.Join(lines[start:end], "")
	var verb string
	switch n := random.IntN(20); {
	case n == 0:
		return mistake{title: "Delete " + m.file, file: m.file, isDeleted: true}
	case n == 1:
		return mistake{title: "Empty " + m.file, file: m.file}
	case n == 2:
		verb, part, end = "Cut off", "", len(lines)
	case n < 7:
		verb, part = "Delete", ""
	case n < 9:
		verb, part = "Duplicate", part+part
	case n < 11:
		verb, part = "Indent", regexp.MustCompile(`(?m)^.`).ReplaceAllString(part, "  $0")
	case n < 13:
		verb, part = "Unindent", regexp.MustCompile(`(?m)^  `).ReplaceAllString(part, "")
	default:
		verb, part = "Misspell a word in", misspell(random, part)
	}

	m.title = fmt.Sprintf("%s lines %d to %d of %s", verb, start+1, end, m.file)
	m.content = strings.Join(slices.Replace(lines, start, end, part), "")
	return m
}

// endOfBlock returns the index of the first line after start that isn't indented further.
func endOfBlock(lines []string, start int) int {
	indentation := func(line string) int { return len(line) - len(strings.TrimLeft(line, " ")) }
	end := start + 1
	for end < len(lines) && indentation(lines[end]) > indentation(lines[start]) {
		end++
	}

	return end
}

// misspell swaps two neighboring characters of a word, or drops one of them.
func misspell(random *rand.Rand, text string) string {
	words := regexp.MustCompile(`\w\w+`).FindAllStringIndex(text, -1)
	if len(words) == 0 {
		return text
	}

	word := words[random.IntN(len(words))]
	i := word[0] + random.IntN(word[1]-word[0]-1)
	if random.IntN(2) == 0 {
		return text[:i] + text[i+1:]
	}

	return text[:i] + text[i+1:i+2] + text[i:i+1] + text[i+2:]
}
