//go:build load

package main

import (
	"strings"
	"testing"
)

// TestCommitsSection runs real nodes of both systems for a short time.
func TestCommitsSection(t *testing.T) {
	lines, err := results(t, options{sections: []section{commitsSection()}, store: storeWAL, quick: true})
	if err != nil {
		t.Fatal(err)
	}

	for _, l := range lines {
		if strings.Contains(l, `"ratio":0,`) {
			t.Errorf("not measured: %s", l)
		}
	}
}
