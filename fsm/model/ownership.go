package model

// OwnerMark is the part of a document that says in whose name an object acts, such as a schedule or a webhook.
type OwnerMark struct {
	// Owner is the user or API key whose current permissions limit the object. Not in the contract.
	Owner string `json:"owner,omitempty" readonly:"true"`
	// OwnerProblem explains why the object has stopped acting. Not in the contract.
	OwnerProblem string `json:"ownerProblem,omitempty" readonly:"true"`
}

// Actor is the user or API key in whose name something acts later, such as a schedule, a token or a webhook.
type Actor struct {
	UserID string `json:"userId,omitempty"`
	KeyID  string `json:"keyId,omitempty"` // set for an API key
	Name   string `json:"name"`
}

// IsNobody reports whether the actor is neither a user nor an API key. Objects that the server creates by itself have
// such an owner.
func (a Actor) IsNobody() bool { return a.UserID == "" && a.KeyID == "" }

// Offboarding reports what removing a person from an organization has stopped, and what is left for people to do.
type Offboarding struct {
	Organization string            `json:"organization"`
	Username     string            `json:"username"`
	Items        []OffboardingItem `json:"items"` // what the person had, and what happens to it
	// Keys has the API keys that were transferred. Their new secrets are returned only once.
	Keys []ApplicationKey `json:"keys,omitempty"`
}

// OffboardingItem is one line of an Offboarding.
type OffboardingItem struct {
	Kind   string `json:"kind"` // such as "API key", "workflow" or "secret read"
	Name   string `json:"name"`
	Result string `json:"result"` // what offboarding does with it, or what you should do
}
