//go:build load

package main

import "testing"

// TestCommitsSection runs real nodes of both systems for a short time.
func TestCommitsSection(t *testing.T) {
	s := commitsSection()
	r := &run{options: options{store: storeBolt, quick: true}, dir: t.TempDir()}
	if err := s.run(t.Context(), r); err != nil {
		t.Fatal(err)
	}

	for _, row := range complete(s, r.rows) {
		if row.Value == 0 {
			t.Errorf("not measured: %s", row.Name)
		}
	}
}
