package ui

import "testing"

func TestTrimmedSourceKeepsCodeAndLineNumbers(t *testing.T) {
	source := "// a\n/**\n * b\n */\nif (c) {\n  /** @type {D} */ (d).get(\"http://e/*\"); // f\n}"
	want := "\n\n\n\nif (c) {\n (d).get(\"http://e/*\"); // f\n}"
	if got := string(trimSource([]byte(source))); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
