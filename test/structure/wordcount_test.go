package structure

import (
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

// countWords returns the number of words that a reader sees on a page, including its code blocks. Comments and markup
// that stands alone, such as a table's bars, are not words.
func countWords(page string) int {
	visible := regexp.MustCompile(`(?s)<!--.*?-->`).ReplaceAllString(page, "")
	return len(regexp.MustCompile(`\S*[\pL\pN]\S*`).FindAllString(visible, -1))
}

func TestWordCountIgnoresCommentsAndMarkup(t *testing.T) {
	const page = "# A title\n<!-- test:\nhidden\n-->\n| [one](a.md) | `-l` |\n|---|---|\n* 42\n"
	if got := countWords(page); got != 5 {
		t.Errorf("got %d words, want 5", got)
	}
}

func TestReadmeHasAtMost500Words(t *testing.T) {
	page, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}

	if words := countWords(string(page)); words > 500 {
		t.Errorf("README.md has %d words", words)
	}
}

func TestHandwrittenPagesHaveAtMost45000Words(t *testing.T) {
	total := 0
	for name, page := range sources(t, os.DirFS("../../docs")) {
		isGenerated := strings.HasPrefix(page, "<!-- Generated") || path.Dir(name) == "reference/cli" ||
			name == "reference/api.md"
		if path.Ext(name) == ".md" && !isGenerated && name != "reference/api-contract.md" {
			total += countWords(page)
		}
	}

	t.Logf("the handwritten pages have %d words", total)
	if total > 45000 {
		t.Error("that is more than 45,000 words; drop details instead of compressing sentences")
	}
}

func TestGuidesAreShortAndHaveAllParts(t *testing.T) {
	// The parts are in the order in which a guide must have them.
	parts := []struct{ name, pattern string }{
		{"a title followed by its goal", `(?m)^# .+\n\n[^#\n]`},
		{"the section Before you begin", `(?m)^## Before you begin$`},
		{"a first step", `(?m)^## 1\. `},
		{"a step that verifies the result", `(?m)^## \d+\. .*[Vv]erify`},
		{"the section Troubleshooting", `(?m)^## Troubleshooting$`},
		{"an error message as a heading", "(?m)^### `"},
		{"the section Next steps", `(?m)^## Next steps$`},
	}

	guides := sources(t, os.DirFS("../../docs/guides"))
	if len(guides) < 12 {
		t.Errorf("found only %d guides", len(guides))
	}

	for name, page := range guides {
		if words := countWords(page); words > 1200 {
			t.Errorf("%s has %d words, which is more than 1,200", name, words)
		}

		rest := page
		for _, part := range parts {
			match := regexp.MustCompile(part.pattern).FindStringIndex(rest)
			if match == nil {
				t.Errorf("%s lacks %s, or has it in the wrong place", name, part.name)
				continue
			}

			rest = rest[match[1]:]
		}
	}
}
