package inventory

import (
	"strings"
	"testing"
)

func TestSecondYAMLDocumentIsRefused(t *testing.T) {
	if v, err := parseYAML("---\na: 1\n---\nb: 2\n"); err == nil ||
		!strings.Contains(err.Error(), "second document begins in line 4") {
		t.Errorf("two documents: %v, %v", v, err)
	}

	for _, text := range []string{"---\na: 1\n...\n", "a: 1\n---\n"} {
		if _, err := parseYAML(text); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
}
