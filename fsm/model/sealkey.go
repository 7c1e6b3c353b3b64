package model

// SealKey describes the keys of an organization, without the keys: first its data key, then those for its agents.
type SealKey struct {
	ID         string `json:"id"`         // "" before anything was sealed
	Created    string `json:"created"`    // a time
	ClusterKey string `json:"clusterKey"` // id of the cluster key that wraps it
	Rotating   bool   `json:"rotating"`   // rows with the previous key are being sealed again

	Generation        uint64 `json:"generation"`        // how often the keys for the messages to and from agents were replaced
	AgentsWithOldKeys int    `json:"agentsWithOldKeys"` // have not confirmed the current ones or replaced their own yet, usually because they are offline
}
