// Package patch defines the data that the server and the agent exchange about operating system updates. That is the
// inventory document of available updates, and the arguments and output of the steps that patch and reboot a machine.
package patch

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"
	"unicode"

	jsonv2 "github.com/go-json-experiment/json"

	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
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
	// Unclassified says why the machine cannot tell which of its updates are for security.
	Unclassified string   `json:"unclassified,omitempty"`
	Packages     []Update `json:"packages"`          // sorted by name
	Reboot       []string `json:"reboot,omitempty"`  // reasons for a reboot
	Restart      []string `json:"restart,omitempty"` // units that run deleted code, and that patching may restart
	Spared       []string `json:"spared,omitempty"`  // units that run deleted code, but that patching never restarts
	Broken       []string `json:"broken,omitempty"`  // units that a patch or a reboot has left out of order
}

// Update is an installed package that has a newer version or a successor in the index, or that is only partly
// installed.
type Update struct {
	Name      string `json:"name"`
	Installed string `json:"installed"`
	Offered   string `json:"offered"`             // the same as Installed if the package is only unfinished
	Successor string `json:"successor,omitempty"` // the package that replaces it, whose version Offered then is
	Security  bool   `json:"security,omitempty"`
	Held      string `json:"held,omitempty"` // why patching does not install Offered
	// Unfinished says that the installation of the version Installed has failed or was interrupted.
	Unfinished bool `json:"unfinished,omitempty"`
}

// IsNewer reports whether the update offers anything but the installed version.
func (u Update) IsNewer() bool { return u.Offered != u.Installed || u.Successor != "" }

// Upgrade returns the upgrade that installs the update.
func (u Update) Upgrade() Upgrade {
	return Upgrade{Name: u.Name, Before: u.Installed, After: u.Offered, Successor: u.Successor}
}

// The values of Update.Held.
const (
	Hold     = "hold"      // by the package manager's own means
	Pinned   = "pinned"    // an application specifies its version
	Phased   = "phased"    // the distribution has not released it to this machine yet
	KeptBack = "kept back" // it needs a removal, or a change of a package that must stay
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
		if err := p.Upgrade().validate(); err != nil {
			return u, err
		}

		if !slices.Contains([]string{"", Hold, Pinned, Phased, KeptBack}, p.Held) {
			return u, fmt.Errorf("package %s is held for the unknown reason %.40q", p.Name, p.Held)
		}
	}

	texts := slices.Concat([]string{u.Manager, u.Error, u.Unclassified}, u.Reboot, u.Restart, u.Spared, u.Broken)
	for _, text := range texts {
		if len(text) > MaxText || strings.ContainsFunc(text, unicode.IsControl) {
			return u, fmt.Errorf("%.40q is too long or has control characters", text)
		}
	}

	if u.Refreshed.IsZero() && u.Error == "" {
		return u, errors.New("it has neither the time of a refresh nor an error")
	}

	return u, nil
}

// ResourceType is the resource type of the steps that patch and reboot. It has no resources that could be watched.
const ResourceType = "machine"

// The verbs of these steps.
const (
	VerbUpgrade = "patch"         // its arguments are a list of Upgrade
	VerbRestart = "restart-stale" // its arguments are a Restart
	VerbReboot  = "reboot"        // its arguments are a Reboot
	VerbVerify  = "verify"        // its arguments are a Verify
)

// IsVerb reports whether verb is one of these.
func IsVerb(verb string) bool { return NewArguments(verb) != nil }

// NewArguments returns a pointer to empty arguments for one of these verbs, and nil for other verbs.
func NewArguments(verb string) any {
	switch verb {
	case VerbUpgrade:
		return new([]Upgrade)
	case VerbRestart:
		return new(Restart)
	case VerbReboot:
		return new(Reboot)
	case VerbVerify:
		return new(Verify)
	}

	return nil
}

// Upgrade takes a package from one version to another.
type Upgrade struct {
	Name   string `json:"name"`
	Before string `json:"before,omitempty"` // "" for a new dependency
	After  string `json:"after"`
	// Successor is the package that replaces it. After is then the successor's version.
	Successor string `json:"successor,omitempty"`
	Note      string `json:"note,omitempty"` // Repair, Unfinished or ""
}

// The values of Upgrade.Note.
const (
	Repair     = "repair"     // the version stays, and its installation is completed
	Unfinished = "unfinished" // the package is only partly installed afterward
)

// IsChange reports whether the upgrade changes the machine.
func (u Upgrade) IsChange() bool { return u.Before != u.After || u.Successor != "" || u.Note == Repair }

// String returns a line such as "openssl 3.0.14 -> 3.0.15", "old 1.0 -> new 2.0" or "db 2 -> 2 (repair)".
func (u Upgrade) String() string {
	line := strings.TrimSpace(u.Name+" "+u.Before) + " -> " + strings.TrimSpace(u.Successor+" "+u.After)
	if u.Note != "" {
		line += " (" + u.Note + ")"
	}

	return line
}

func (u Upgrade) validate() error {
	for _, name := range []string{u.Name, cmp.Or(u.Successor, u.Name)} {
		if !pkgname.Valid(name) {
			return fmt.Errorf("%.80q cannot be the name of a package", name)
		}
	}

	if !slices.Contains([]string{"", Repair, Unfinished}, u.Note) {
		return fmt.Errorf("package %s has the unknown note %.40q", u.Name, u.Note)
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

// Format returns a line for each upgrade.
func Format(all []Upgrade) string {
	var b strings.Builder
	for _, u := range all {
		fmt.Fprintln(&b, u)
	}

	return b.String()
}

var outputLine = pattern.Lazy(`^(\S+) (?:(\S+) )?-> (?:(\S+) )??([^\s(]+)(?: \((\w+)\))?$`)

// ParseOutput returns the upgrades in the output of a step. It ignores lines that Format has not written.
func ParseOutput(text string) (all []Upgrade) {
	for line := range strings.Lines(text) {
		m := outputLine().FindStringSubmatch(strings.TrimSpace(line))
		if m == nil {
			continue
		}

		u := Upgrade{Name: m[1], Before: m[2], Successor: m[3], After: m[4], Note: m[5]}

		// A new dependency has no earlier version to validate.
		complete := u
		complete.Before = cmp.Or(u.Before, u.After)
		if complete.validate() == nil {
			all = append(all, u)
		}
	}

	return all
}

// ServicesUnchecked is the output of a verify step on a machine whose services the agent can't check.
const ServicesUnchecked = "the services were not checked, because the machine doesn't use systemd"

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
	// Packages adds a reason for IfNeeded: a service that only a reboot replaces runs old code of one of them.
	Packages []string `json:"packages,omitempty"`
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

// Restart is the arguments of a step that restarts stale services.
type Restart struct {
	// Except has comma-separated patterns of the units that must not be restarted.
	Except string `json:"except,omitempty"`
	// Known has the units that were stale at the time of the plan. It is only shown, because the updates add more.
	Known []string `json:"known,omitempty"`
	// Packages, unless it is empty, limits the restart to the units that run old code of these packages.
	Packages []string `json:"packages,omitempty"`
}

var unitPatterns = pattern.Lazy(`^[\w:.@*-]+(,[\w:.@*-]+)*$`)

// Validate returns an error unless Except is empty or a list of patterns.
func (r Restart) Validate() error {
	if r.Except != "" && (len(r.Except) > MaxText || !unitPatterns().MatchString(r.Except)) {
		return fmt.Errorf("%.40q is not a list of services: separate names or patterns with commas, as in mysql,php*",
			r.Except)
	}

	return nil
}

// ParseRestart decodes and validates the arguments of a step that restarts stale services.
func ParseRestart(args []byte) (r Restart, err error) {
	if err := jsonv2.Unmarshal(args, &r); err != nil {
		return r, fmt.Errorf("read the arguments of the restart: %w", err)
	}

	return r, r.Validate()
}

// Excludes reports whether Except matches a unit. A pattern may omit ".service".
func (r Restart) Excludes(unit string) bool {
	return slices.ContainsFunc(strings.Split(r.Except, ","), func(pattern string) bool {
		matches, _ := path.Match(strings.TrimSuffix(pattern, ".service")+".service", unit) // Validate checks the syntax
		return matches
	})
}

// Verify is the arguments of the step that ends a patch or a reboot, and checks that the machine still works.
type Verify struct {
	// Open describes the requested updates that the patch cannot install. It is only shown.
	Open []string `json:"open,omitempty"`
	// Blocked has the packages whose security updates are kept back although nobody has held them. They fail the step.
	Blocked []string `json:"blocked,omitempty"`
	// Fix is set if the patch is for one vulnerability.
	Fix *Fix `json:"fix,omitempty"`
}

// Fix says how to tell whether a host still has a vulnerability after a patch. That doesn't fail the step, because a
// held package or a pending reboot should not stop a rollout.
type Fix struct {
	Obstacle string   `json:"obstacle,omitempty"` // why patching can't remove the vulnerability, if the plan knows that
	Packages []string `json:"packages,omitempty"` // whose old code must have stopped
	IsKernel bool     `json:"isKernel,omitempty"` // no reboot must be pending
}

// NotFixed begins the line of a verify step's output that says why the host may still have the vulnerability.
const NotFixed = "not fixed: "

// ParseVerify decodes the arguments of a step that verifies.
func ParseVerify(args []byte) (v Verify, err error) {
	if err := jsonv2.Unmarshal(args, &v); err != nil {
		return v, fmt.Errorf("read the arguments of the check: %w", err)
	}

	return v, nil
}
