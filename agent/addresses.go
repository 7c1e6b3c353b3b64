package agent

import (
	"math/rand/v2"
	"path/filepath"
	"slices"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/atomicfile"
)

// readAddresses returns the addresses of the bus that the orchestrator has last sent.
func readAddresses(dir string) (stored wire.Addresses) {
	_ = atomicfile.ReadJSON(filepath.Join(dir, addressesFile), &stored) // the orchestrator repairs a damaged file
	return stored
}

// handleAddresses adopts the current addresses of the bus. They are used even if they cannot be stored.
func (a *Agent) handleAddresses(current wire.Addresses) {
	a.addresses.Store(&current)
	a.log.Info("learned the addresses of the bus", "addresses", current.URLs)
	if err := atomicfile.WriteJSON(filepath.Join(a.stateDir, addressesFile), current); err != nil {
		a.log.Warn("the addresses of the bus are not stored", "error", err)
	}
}

// learnedURLs returns the orchestrator's addresses of the bus, in a random order that stays the same while the agent
// runs. All agents would otherwise use the first address.
func (a *Agent) learnedURLs() []string {
	urls := slices.Clone(a.addresses.Load().URLs)
	shuffle := rand.New(rand.NewPCG(uint64(a.started.UnixNano()), 0)).Shuffle
	shuffle(len(urls), func(i, j int) { urls[i], urls[j] = urls[j], urls[i] })
	return urls
}
