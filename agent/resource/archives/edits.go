package archives

import (
	"context"
	"os"
	"strings"

	"github.com/muster-hq/muster/agent/edits"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// saveEdits saves copies of the edited members that the change overwrites or deletes.
func (ch *change) saveEdits(ctx context.Context) error {
	for _, name := range paths(ch.have.Members) {
		if resourcetype.Excludes(ch.want.Exclude, strings.TrimPrefix(name, ch.want.Path+"/")) {
			continue // removeObsolete keeps its edit
		}

		m := ch.have.Members[name]
		if !ch.hasOtherContent(ctx, name, m) || ch.isLeftover(ctx, name, m) {
			continue
		}

		if err := edits.From(ctx).Save(ch.sys, name); err != nil {
			return err
		}
	}

	return nil
}

// hasOtherContent reports whether something other than m may be at a path.
func (ch *change) hasOtherContent(ctx context.Context, name string, m *member) bool {
	how, err := ch.differenceOf(ctx, name, m)
	return err != nil || how == "content" || how == "replaced"
}

// isLeftover reports whether a member differs only because an earlier change was interrupted. That change has then
// restored the member's original, or has listed the new version without writing it.
func (ch *change) isLeftover(ctx context.Context, name string, m *member) bool {
	if m.Original != nil && !ch.hasOtherContent(ctx, name, m.Original) {
		return true
	}

	if ch.have.Complete {
		return false
	}

	listed, err := os.Stat(ch.store.path(manifestFile))
	if err != nil {
		return false
	}

	info, err := ch.sys.Lstat(name)
	return err == nil && info.Changed.Before(listed.ModTime())
}
