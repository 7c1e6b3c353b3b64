package model

// SealKey describes the keys of an organization, without the keys: first its data key, then those for its agents.
type SealKey struct {
	ID         string `json:"id"`         // "" before anything was sealed
	Created    string `json:"created"`    // a time
	ClusterKey string `json:"clusterKey"` // id of the cluster key that wraps it
	Rotating   bool   `json:"rotating"`   // rows with the previous key are being sealed again

	// Generation is the number of times that the keys for messages to and from agents have been rotated.
	Generation uint64 `json:"generation"`
	// AgentsWithOldKeys is the number of agents that have not yet confirmed the current keys or replaced their own,
	// usually because they are offline.
	AgentsWithOldKeys int `json:"agentsWithOldKeys"`
}
