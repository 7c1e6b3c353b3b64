// Package allow defines the permissions that a machine's owner can grant the server. Agents enforce them, and the
// server uses them to predict which requests an agent will refuse.
package allow

import (
	"fmt"
	"slices"
	"strings"
)

// Permission is a kind of access to a machine.
type Permission string

// The permissions.
const (
	Inventory Permission = "inventory" // always allowed
	Changes   Permission = "changes"   // applications, handlers, dry runs, enforcement, agent upgrades; root access
	Files     Permission = "files"     // reading files and sensors
	Patch     Permission = "patch"     // updates and reboots
	Commands  Permission = "commands"  // commands, scripts and checks
	Sessions  Permission = "sessions"  // SSH
)

// Fact is the name of the fact that has a machine's List.
const Fact = "allow"

// All returns all permissions.
func All() List { return List{Inventory, Changes, Files, Patch, Commands, Sessions} }

// List is the set of permissions that a machine grants. A nil List allows everything. List implements flag.Value.
type List []Permission

// Set adds the permissions in a comma-separated string. It fails if a permission is unknown or empty.
func (l *List) Set(text string) error {
	for word := range strings.SplitSeq(text, ",") {
		p := Permission(strings.TrimSpace(word))
		if !slices.Contains(All(), p) {
			return fmt.Errorf("%.40q is not one of %s", p, All())
		}

		*l = append(*l, p)
	}

	return nil
}

// String returns all that l allows, in the order of All and separated by commas.
func (l List) String() string {
	var words []string
	for _, p := range All() {
		if l.Check(p) == nil {
			words = append(words, string(p))
		}
	}

	return strings.Join(words, ",")
}

// Check returns an error that says what to do if l does not allow p.
func (l List) Check(p Permission) error {
	if l == nil || p == Inventory || slices.Contains(l, p) {
		return nil
	}

	return fmt.Errorf("the machine does not allow %s: its owner can add that to allow in /etc/muster-agent/agent.yaml", p)
}

// ForVerb returns the permission that a step of an order needs. It returns false for an unknown verb.
func ForVerb(verb string) (Permission, bool) {
	switch verb {
	case "apply", "act", "forget", "release", "upgrade":
		return Changes, true
	case "patch", "restart-stale", "reboot", "verify":
		return Patch, true
	}

	return "", false
}
