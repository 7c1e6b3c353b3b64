package agent

import (
	"github.com/muster-hq/muster/agent/journal"
)

// Counts returns how many orders are unfinished and how many messages are unconfirmed.
func (a *Agent) Counts() journal.Counts { return a.journal.Counts() }
