package files

import (
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/muster-hq/muster/agent/edits"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// saveEdit saves a copy of a file that is about to be deleted, or replaced with the content next. It does nothing if
// the file has that content already, or the content that the agent has last written and the server still knows.
func (c *Type) saveEdit(ctx context.Context, id string, next []byte) error {
	keeper := edits.From(ctx)
	last, needsCopy := keeper.LastApplied()
	if !needsCopy {
		return nil
	}

	last, _ = resourcetype.CutSecrets(last)
	applied, content, err := parse(id, last)
	if err != nil { // the file belongs to a resource of another type, such as a repository
		return keeper.SaveIfDrifted(c.sys, id)
	}

	_, digest, err := c.sys.Inspect(ctx, id, maxCopy)
	isReproducible := !keeper.PredatesRestore() && (digest == applied.Digest || digest == digestOf(content))
	if err == nil && (isReproducible || digest == digestOf(next)) {
		return nil
	}

	return keeper.Save(c.sys, id)
}

func digestOf(content []byte) string { return fmt.Sprintf("%x", sha256.Sum256(content)) }
