// Package textdiff compares untrusted texts line by line, with bounded memory.
package textdiff

import (
	"fmt"
	"strings"

	"github.com/aymanbagabas/go-udiff"
)

// maxLines limits both versions together. A line takes about 100 bytes during a comparison, even if it is empty.
const maxLines = 200_000

// Check returns an error if two versions have too many lines to compare.
func Check(before, after string) error {
	if strings.Count(before, "\n")+strings.Count(after, "\n") > maxLines {
		return fmt.Errorf("the two versions have more than %d lines together", maxLines)
	}

	return nil
}

// Edits returns the edits that turn before into after. It fails if they have too many lines.
func Edits(before, after string) ([]udiff.Edit, error) {
	if before == after {
		return nil, nil
	}

	if err := Check(before, after); err != nil {
		return nil, err
	}

	return udiff.Lines(before, after), nil
}

// Unified returns a unified diff with the labels from and to, or "" if the versions are equal. It fails like Edits.
func Unified(from, to, before, after string) (string, error) {
	edits, err := Edits(before, after)
	if err != nil {
		return "", err
	}

	return udiff.ToUnified(from, to, before, edits, udiff.DefaultContextLines)
}
