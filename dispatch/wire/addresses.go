package wire

import "strings"

// KindAddresses is the kind of Addresses, which is signed with the organization's key.
const KindAddresses Kind = "addresses"

// Addresses tells an agent where the bus is now. A replay is harmless: the agent keeps its configured addresses, and
// its next heartbeat makes the orchestrator send the current ones again.
type Addresses struct {
	URLs []string `json:"urls"`
}

// Digest identifies the addresses in a heartbeat.
func (a Addresses) Digest() string { return Digest([]byte(strings.Join(a.URLs, " ")))[:16] }
