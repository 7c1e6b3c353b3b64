package resource

import "context"

// Detector is a resource type that chooses among several tools by looking at the machine.
type Detector interface {
	// Provider returns the current choice. It is cheap and changes nothing.
	Provider(ctx context.Context) Provider
}

// Provider is the tool through which a resource type works on this machine.
type Provider struct {
	Name   string `json:"name"`   // "dnf"; "" if the machine has no supported tool
	Reason string `json:"reason"` // what the agent saw: "/etc/os-release names fedora, and /usr/bin/dnf exists"
}
