package files

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"

	"github.com/muster-hq/muster/agent/resource"
)

// CheckTransition implements resource.TransitionChecker. It refuses to drop keepContent from a file that has neither
// the old nor the new declared content.
func (c *Type) CheckTransition(ctx context.Context, id string, previous, raw json.RawMessage) error {
	old, oldContent, _ := parse(id, previous) // it was applied
	want, content, err := parse(id, raw)
	if err != nil {
		return fmt.Errorf("file %s: %w", id, err)
	}

	if !old.KeepContent || want.KeepContent || want.Ensure == resource.Absent {
		return nil
	}

	state, err := c.Read(ctx, id)
	if err != nil || state["present"] == false {
		return err
	}

	if state["digest"] == declaredDigest(old, oldContent) || state["digest"] == declaredDigest(want, content) {
		return nil
	}

	return fmt.Errorf("file %s: its content on this host would be lost, because keepContent was removed; "+
		"restore keepContent, or move the file away and apply again", id)
}

// declaredDigest returns the SHA-256 of the content that the results of parse describe.
func declaredDigest(w Want, content []byte) string {
	return cmp.Or(w.Digest, fmt.Sprintf("%x", sha256.Sum256(content)))
}
