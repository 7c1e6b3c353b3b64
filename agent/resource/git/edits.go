package git

import (
	"context"
	"fmt"
	"path"
	"strings"

	"github.com/muster-hq/muster/agent/edits"
)

// saveEdits saves copies of the tracked files that were edited.
func (co *checkout) saveEdits(ctx context.Context) error {
	if co.hasMarker(writing) { // they may be the agent's own, and recover stashes them
		return nil
	}

	for _, name := range co.editedPaths {
		if err := edits.From(ctx).Save(co.sys, name); err != nil {
			return err
		}
	}

	return nil
}

// saveUntracked saves a copy of an untracked file, or of the files in an untracked directory.
func (co *checkout) saveUntracked(ctx context.Context, name string) error {
	below, err := co.git(ctx, "ls-files", "-z", "--others", "--", ":(literal)"+name)
	if err != nil {
		return err
	}

	// Git doesn't list name if it is in a submodule.
	for file := range strings.SplitSeq(below+name, "\x00") {
		if err := edits.From(ctx).Save(co.sys, path.Join(co.dir, file)); err != nil {
			return err
		}
	}

	return nil
}

func refuseUntracked(_ context.Context, name string) error {
	return fmt.Errorf(`the untracked %q would be overwritten: move it away, or set "force": true`, name)
}
