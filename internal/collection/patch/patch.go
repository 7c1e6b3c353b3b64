// Package patch defines the data that the server and the agent exchange about operating system updates. That is the
// inventory document of available updates, and the arguments and output of the steps that patch and reboot a machine.
package patch

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	jsonv2 "github.com/go-json-experiment/json"

	"github.com/muster-hq/muster/internal/collection/pkgname"
)

// MaxIndexAge is the age from which a package index no longer shows whether a machine has updates.
const MaxIndexAge = 3 * 24 * time.Hour

// OldIndex is the error of a document whose index is older than MaxIndexAge.
const OldIndex = "the package index is older than 3 days"

// Updates is the value of the inventory document updates.
type Updates struct {
	Manager   string    `json:"manager,omitempty"`
	Refreshed time.Time `json:"refreshed,omitzero"` // when the agent last fetched the whole index
	Error     string    `json:"error,omitempty"`    // why Packages may be incomplete
	Packages  []Update  `json:"packages"`           // sorted by name
	Reboot    []string  `json:"reboot,omitempty"`   // reasons for a reboot
	Restart   []string  `json:"restart,omitempty"`  // units that run deleted programs or libraries
}

// Update is an installed package of which the index has a newer version.
type Update struct {
	Name      string `json:"name"`
	Installed string `json:"installed"`
	Offered   string `json:"offered"`
	Security  bool   `json:"security,omitempty"`
	Held      string `json:"held,omitempty"` // why patching leaves it alone
}

// The values of Update.Held.
const (
	Hold     = "hold"      // by the package manager's own means
	Pinned   = "pinned"    // an application specifies its version
	Phased   = "phased"    // the distribution has not released it to this machine yet
	KeptBack = "kept back" // it needs a removal, or a change of a held package
)

// MaxText is the maximum length of an error or a reason, in bytes.
const MaxText = 1000

// ParseUpdates decodes and validates the inventory document of available updates. It checks package names and versions,
// and limits free-form strings to MaxText bytes without control characters. A document must contain a refresh time or
// an error.
func ParseUpdates(data []byte) (u Updates, err error) {
	if err := jsonv2.Unmarshal(data, &u); err != nil {
		return u, err
	}

	for _, p := range u.Packages {
		if err := (Upgrade{p.Name, p.Installed, p.Offered}).validate(); err != nil {
			return u, err
		}

		if !slices.Contains([]string{"", Hold, Pinned, Phased, KeptBack}, p.Held) {
			return u, fmt.Errorf("package %s is held for the unknown reason %.40q", p.Name, p.Held)
		}
	}

	for _, text := range slices.Concat([]string{u.Manager, u.Error}, u.Reboot, u.Restart) {
		if len(text) > MaxText || strings.ContainsFunc(text, unicode.IsControl) {
			return u, fmt.Errorf("%.40q is too long or has control characters", text)
		}
	}

	if u.Refreshed.IsZero() && u.Error == "" {
		return u, errors.New("it has neither the time of a refresh nor an error")
	}

	return u, nil
}

// Collection is the collection of the steps that patch and reboot. It has no resources that could be watched.
const Collection = "machine"

// The verbs of these steps.
const (
	VerbUpgrade = "patch"         // its arguments are a list of Upgrade
	VerbRestart = "restart-stale" // it has no arguments
	VerbReboot  = "reboot"        // its arguments are a Reboot
)

// IsVerb reports whether verb is VerbUpgrade, VerbRestart or VerbReboot.
func IsVerb(verb string) bool {
	return verb == VerbUpgrade || verb == VerbRestart || verb == VerbReboot
}

// Upgrade takes a package from one version to another.
type Upgrade struct {
	Name   string `json:"name"`
	Before string `json:"before,omitempty"` // "" for a new dependency
	After  string `json:"after"`
}

func (u Upgrade) validate() error {
	if !pkgname.Valid(u.Name) {
		return fmt.Errorf("%.80q cannot be the name of a package", u.Name)
	}

	for _, version := range []string{u.Before, u.After} {
		if pkgname.CheckVersion(version) != nil {
			return fmt.Errorf("%.80q cannot be a version of package %s", version, u.Name)
		}
	}

	return nil
}

// ParseUpgrades decodes and validates the arguments of a step that patches.
func ParseUpgrades(args []byte) (all []Upgrade, err error) {
	if err := jsonv2.Unmarshal(args, &all); err != nil {
		return nil, fmt.Errorf("read the list of packages: %w", err)
	}

	for _, u := range all {
		if err := u.validate(); err != nil {
			return nil, err
		}
	}

	return all, nil
}

// Format returns a line for each upgrade: "openssl 3.0.14 -> 3.0.15".
func Format(all []Upgrade) string {
	var b strings.Builder
	for _, u := range all {
		fmt.Fprintln(&b, strings.TrimSpace(u.Name+" "+u.Before), "->", u.After)
	}

	return b.String()
}

// ParseOutput returns the upgrades in the output of a step. It ignores lines that Format has not written.
func ParseOutput(text string) (all []Upgrade) {
	for line := range strings.Lines(text) {
		left, after, _ := strings.Cut(strings.TrimSpace(line), " -> ")
		name, before, replaces := strings.Cut(left, " ")
		if (replaces && (Upgrade{name, before, after}).validate() == nil) ||
			(!replaces && (Upgrade{name, after, after}).validate() == nil) {
			all = append(all, Upgrade{name, before, after})
		}
	}

	return all
}

// RebootPending begins the line of a step's output that gives the reasons for a reboot.
const RebootPending = "a reboot is pending: "

// Limits of Reboot.Timeout.
const (
	MinTimeout     = time.Second
	DefaultTimeout = 15 * time.Minute
	MaxTimeout     = 2 * time.Hour
)

// Reboot is the arguments of a step that reboots.
type Reboot struct {
	IfNeeded bool `json:"ifNeeded,omitempty"`
	Seconds  int  `json:"seconds"` // within which the machine must be back
}

// ParseReboot decodes the arguments of a step that reboots.
func ParseReboot(args []byte) (r Reboot, err error) {
	if err := jsonv2.Unmarshal(args, &r); err != nil {
		return r, fmt.Errorf("read the arguments of the reboot: %w", err)
	}

	if r.Seconds < int(MinTimeout.Seconds()) || r.Seconds > int(MaxTimeout.Seconds()) {
		return r, fmt.Errorf("the timeout of the reboot, %d seconds, is out of range", r.Seconds)
	}

	return r, nil
}

// Timeout returns the time within which the machine must be back.
func (r Reboot) Timeout() time.Duration { return time.Duration(r.Seconds) * time.Second }
