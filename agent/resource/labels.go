package resource

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// FileOwner is a resource type whose resources keep files on the machine. The functions Check and Apply compare and
// correct the SELinux labels of these files, so the resource type doesn't have to.
type FileOwner interface {
	// SELinux returns the machine's policy, or nil if it has none.
	SELinux() *sys.SELinux
	// Files returns the files, directories and links of a resource that Check or Apply has just found in its desired
	// state. They need not all exist.
	Files(ctx context.Context, id string, want json.RawMessage) ([]string, error)
}

// findWrongLabels returns the files of a resource whose SELinux type differs from the policy's.
func findWrongLabels(ctx context.Context, c Type, id string, want json.RawMessage) ([]sys.WrongLabel, error) {
	owner, ok := c.(FileOwner)
	if !ok || owner.SELinux() == nil {
		return nil, nil
	}

	var declared struct{ Ensure string }
	if json.Unmarshal(want, &declared) == nil && declared.Ensure == Absent {
		return nil, nil
	}

	names, err := owner.Files(ctx, id, want)
	if err != nil {
		return nil, err
	}

	return owner.SELinux().FindWrongLabels(names)
}

// correctLabels relabels the files of a resource that have the wrong SELinux type, and returns them.
func correctLabels(ctx context.Context, c Type, id string, want json.RawMessage) ([]sys.WrongLabel, error) {
	wrong, err := findWrongLabels(ctx, c, id, want)
	for _, file := range wrong {
		if err := c.(FileOwner).SELinux().Relabel(file.Path); err != nil {
			return nil, fmt.Errorf("correct the SELinux label: %w", err)
		}
	}

	return wrong, err
}

// LabelDiff returns the difference that describes wrong labels. A label is not an attribute, so it cannot be adopted.
func LabelDiff(wrong []sys.WrongLabel) (d Diff) {
	switch {
	case len(wrong) == 1:
		d.Add(resourcetype.Differs, false, wrong[0].String())
	case len(wrong) > 1:
		d.Add(resourcetype.Differs, false, fmt.Sprintf("%s (%d wrong labels in total)", wrong[0], len(wrong)))
	}

	return d
}
