package wire

import (
	"encoding/json"
	"fmt"
	"time"
)

// VerbUpgrade replaces the agent's binary. The Args of the step are an Upgrade.
const VerbUpgrade Verb = "upgrade"

// Upgrade names a binary of the agent. The agent requests it by its digest, like the content of a file.
type Upgrade struct {
	Version      string        `json:"version"`
	Architecture string        `json:"architecture"` // as Go names it
	Digest       string        `json:"digest"`
	Trial        time.Duration `json:"trial"` // how long the binary may wait for the cluster
}

// ParseUpgrade decodes the Args of a step with VerbUpgrade. Errors wrap ErrMalformed.
func ParseUpgrade(args []byte) (Upgrade, error) {
	var u Upgrade
	if err := json.Unmarshal(args, &u); err != nil {
		return u, fmt.Errorf("%w: %w", ErrMalformed, err)
	}

	return u, CheckDigest(u.Digest)
}
