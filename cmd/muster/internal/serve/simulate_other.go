//go:build !linux

package serve

import (
	"errors"
	"log/slog"
)

// newMachines fails: simulated machines are agents, which run on Linux only.
func newMachines(string, string, []string, *slog.Logger) (machineDriver, error) {
	return nil, errors.New("--simulate works only on Linux, because simulated machines run the agent: omit the flag")
}
