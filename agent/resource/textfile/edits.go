package textfile

import (
	"bytes"
	"context"
	"strings"

	"github.com/muster-hq/muster/agent/edits"
)

// saveEdit saves a copy of a part's file if replacing old with updated may lose something that a person has written.
func (at location) saveEdit(ctx context.Context, p Part, old, updated File) error {
	keeper := edits.From(ctx)
	isReproducible := !keeper.PredatesRestore() && bytes.Equal(old.Data, p.Written)
	if p.Private || isReproducible || !dropsLines(old.Data, updated.Data) {
		return nil
	}

	return keeper.SaveIfDrifted(at.m, at.name)
}

func dropsLines(old, updated []byte) bool {
	kept := map[string]bool{"": true}
	for line := range strings.SplitSeq(string(updated), "\n") {
		kept[line] = true
	}

	for line := range strings.SplitSeq(string(old), "\n") {
		if !kept[line] {
			return true
		}
	}

	return false
}
