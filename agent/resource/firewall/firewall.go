// Package firewall manages named sets of rules in the nftables table "inet muster".
//
// One file holds all sets as an nft script, which is also loaded at boot. nft prints rules in its own form, which
// varies between versions. To detect drift, the package therefore loads the script into an empty network namespace, and
// compares what nft prints there with what it prints for the real table.
package firewall

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

const (
	dir        = "/var/lib/muster-firewall"
	scriptFile = dir + "/rules.nft"
	bootFile   = dir + "/boot" // the id of the boot in which the agent last loaded the rules
	maxListing = 16 << 20      // bytes
)

// The unit follows nftables.service, which deletes all tables.
const unit = `[Unit]
Description=Firewall rules of Muster
DefaultDependencies=no
RequiresMountsFor=` + dir + `
After=nftables.service
Wants=network-pre.target
Before=network-pre.target muster-agent.service
[Service]
Type=oneshot
`

func bootJob() sys.BootJob {
	return sys.BootJob{Name: "muster-firewall", Argv: []string{"nft", "-f", scriptFile}, Unit: unit, Early: true}
}

// Type implements resource.Type, Watcher, Restorer and Coupler. An id is the name of a set.
type Type struct {
	sys *sys.Machine

	mu              sync.Mutex // all sets share the table
	script, listing string     // the last argument and result of expectedListing
	stored          string     // the last intact content of scriptFile
}

// New returns the resource type for a machine.
func New(m *sys.Machine) *Type { return &Type{sys: m} }

// Name returns "firewall".
func (c *Type) Name() string { return "firewall" }

// Coupled returns true, because Apply replaces the whole table. Loading only part of it is not safe, because one set
// may allow what another drops.
func (c *Type) Coupled() bool { return true }

// snapshot is the state of the machine's firewall: the stored rule sets and script, and the live table.
type snapshot struct {
	sets    sets
	script  string
	listing string // "" if there is no table
}

func (c *Type) run(ctx context.Context, input string, argv ...string) (string, error) {
	r, err := c.sys.Run(ctx, sys.Command{Argv: argv, Stdin: []byte(input), Limit: maxListing})
	switch {
	case errors.Is(err, fs.ErrNotExist) && argv[0] == "nft":
		return "", fmt.Errorf("the firewall needs the package nftables: %w", err)
	case err != nil:
		return "", err
	case r.ExitCode != 0:
		return "", fmt.Errorf("%s %w", argv[0], &resource.ExitError{Code: r.ExitCode, Stderr: r.Stderr})
	case r.Truncated:
		return "", fmt.Errorf("the %s is larger than %d MiB", table, maxListing>>20)
	}

	return r.Stdout, nil
}

// withSnapshot reads the stored rule sets and the live table, and calls do with them. Meanwhile it holds c.mu against
// other calls, and a lock on the directory, if that exists, against other agent processes.
func (c *Type) withSnapshot(ctx context.Context, do func(snap snapshot) error) error {
	if c.sys.Confined() {
		return fmt.Errorf("firewall: %w", resource.ErrUnavailable)
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	lock, script, err := lockAndReadScript()
	if lock != nil {
		defer lock.Close()
	}

	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read the firewall rules: %w", err)
	}

	snap := snapshot{script: string(script), sets: parseScript(string(script))}
	tables, err := c.run(ctx, "", "nft", "list", "tables", "inet")

	// Listing a missing table would fail. An empty listing stands for that case.
	if slices.Contains(linesOf(tables), table) {
		snap.listing, err = c.run(ctx, "", "nft", "--stateless", "--numeric-protocol", "list "+table)
	}

	if err != nil {
		return err
	}

	// If the file was deleted or damaged, correcting one set must not take the others out of the table: one may allow what
	// another drops.
	switch {
	case len(snap.sets) > 0:
		c.stored = snap.script
	case snap.listing != "":
		snap.sets = parseScript(c.stored)
	}

	return do(snap)
}

// lockAndReadScript locks the directory, and reads the script file in it. The caller closes lock even after an error.
// It is nil if the directory could not be opened.
func lockAndReadScript() (lock *os.File, script []byte, err error) {
	lock, err = os.Open(dir)
	if err != nil {
		return nil, nil, err
	}

	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		return lock, nil, err
	}

	script, err = os.ReadFile(scriptFile)
	return lock, script, err
}

// expectedListing returns what nft would list after loading script, which it finds out in an empty network namespace.
// It caches the last result. The caller must hold c.mu.
func (c *Type) expectedListing(ctx context.Context, script string) (string, error) {
	if script != c.script {
		listing, err := c.run(ctx, script, "unshare", "-n", "sh", "-c",
			"nft -f - && exec nft --stateless --numeric-protocol list "+table)
		if err != nil {
			return "", fmt.Errorf("load the rules into an empty network namespace: %w", err)
		}

		c.script = script
		c.listing = listing
	}

	return c.listing, nil
}

// Read returns the rules of a set that are in force, as nft lists them.
func (c *Type) Read(ctx context.Context, id string) (state resource.State, err error) {
	err = c.withSnapshot(ctx, func(f snapshot) error {
		_, stored := f.sets[id]
		own := slices.DeleteFunc(linesOf(f.listing), func(line string) bool { return !strings.HasSuffix(line, comment(id)) })
		state = resource.State{"present": stored && f.listing != "", "table": own}
		return nil
	})

	return state, err
}

// Check implements resource.Type.
func (c *Type) Check(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	return c.converge(ctx, id, want, false)
}

// Apply replaces the whole table in one transaction.
func (c *Type) Apply(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	return c.converge(ctx, id, want, true)
}

// converge implements Check and Apply. It compares the rule set id with its attributes, and with apply also removes the
// difference.
func (c *Type) converge(
	ctx context.Context, id string, raw json.RawMessage, apply bool,
) (d resource.Diff, err error) {
	want := &resourcetype.Firewall{}
	if err := resourcetype.Decode(id, raw, want); err != nil {
		return d, fmt.Errorf("firewall rule set %s: %w", id, err)
	}

	if want.Ensure == resource.Absent {
		want = nil
	}

	err = c.withSnapshot(ctx, func(f snapshot) (err error) {
		if d, err = c.compareSet(ctx, f, id, want); err != nil || d.Empty() || !apply {
			return err
		}

		return c.write(ctx, f.sets, id, want, "")
	})

	return d, err
}

// compareSet compares the rule set id with want, which is nil if the set should be absent. It compares three things:
// the stored set with want, the live table with the stored sets, and whether the rules will be loaded at boot.
func (c *Type) compareSet(
	ctx context.Context, snap snapshot, id string, want *resourcetype.Firewall,
) (diff resource.Diff, err error) {
	current, stored := snap.sets[id]
	if want == nil {
		if stored || strings.Contains(snap.listing, comment(id)) {
			diff.Add("present", false, true)
		}

		return diff, nil
	}

	if !stored || snap.listing == "" {
		diff.Add("present", true, false)
		if stored {
			diff.Context = resource.State{"reason": "its rules are not loaded"}
		}

		return diff, nil
	}

	if orderOf(current) != orderOf(*want) {
		diff.Add("order", orderOf(*want), orderOf(current))
	}

	if len(current.Rules)+len(want.Rules) > 0 && !reflect.DeepEqual(current.Rules, want.Rules) {
		diff.Add("rules", want.Rules, current.Rules)
	}

	if !reflect.DeepEqual(current.Policy, want.Policy) {
		diff.Add("policy", want.Policy, current.Policy)
	}

	// nft prints rules in its own form, so compare the live table with what nft prints for the stored sets.
	script := snap.sets.script()
	expected, err := c.expectedListing(ctx, script)
	if err != nil {
		return diff, err
	}

	if missing, foreign := snap.sets.compare(id, expected, snap.listing); len(missing)+len(foreign) > 0 {
		diff.Add("table", summarize(missing), summarize(foreign))
	}

	atBoot, err := c.sys.HasBootJob(bootJob())

	// The boot job loads the script file, so that file must be intact too.
	if !atBoot || script != snap.script {
		diff.Add("loadedAtBoot", true, false)
	}

	return diff, err
}

func summarize(lines []string) string {
	return fmt.Sprintf("%.1000s", cmp.Or(strings.Join(lines, "; "), "no such rule"))
}

// write replaces the set id, or deletes it if set is nil, and loads the result into the kernel. If load is not empty,
// that script is loaded instead. Deleting the last set also removes the boot job and the directory.
//
// The file is written last. An interrupted call therefore leaves a difference, and rules that the kernel rejects are
// never loaded at boot.
func (c *Type) write(ctx context.Context, all sets, id string, set *resourcetype.Firewall, load string) error {
	delete(all, id)
	if set != nil {
		all[id] = *set
	}

	script := all.script()
	if _, err := c.run(ctx, cmp.Or(load, script), "nft", "-f", "-"); err != nil {
		return err
	}

	c.stored = script
	if len(all) == 0 {
		if err := c.sys.DeleteBootJob(bootJob()); err != nil {
			return err
		}

		return os.RemoveAll(dir)
	}

	if err := errors.Join(os.MkdirAll(dir, 0o700), c.sys.CreateBootJob(bootJob())); err != nil {
		return err
	}

	// This tells LoadAfterBoot that the rules were already loaded in this boot.
	if err := os.WriteFile(bootFile, []byte(sys.BootID()), 0o600); err != nil {
		return err
	}

	return c.sys.WriteFile(scriptFile, []byte(script), sys.Attr{Perm: 0o600})
}

// LoadAfterBoot loads the stored rules if the table is missing at the first call after a boot. Without systemd, the
// boot job may come after the agent, or never.
func (c *Type) LoadAfterBoot(ctx context.Context) error {
	last, err := os.ReadFile(bootFile)
	if err != nil || string(last) == sys.BootID() || c.sys.Confined() {
		return nil //nolint:nilerr // Check reports a missing table
	}

	return c.withSnapshot(ctx, func(f snapshot) error {
		if f.listing == "" {
			if _, err := c.run(ctx, f.sets.script(), "nft", "-f", "-"); err != nil {
				return err
			}
		}

		return os.WriteFile(bootFile, []byte(sys.BootID()), 0o600)
	})
}

// Record implements resource.Restorer. Besides the rule set, it stores a copy of the whole live table, which an undo
// reloads.
func (c *Type) Record(
	ctx context.Context, id string, _ json.RawMessage, copies resource.Copies,
) (o resource.Original, err error) {
	err = c.withSnapshot(ctx, func(f snapshot) (err error) {
		if set, ok := f.sets[id]; ok {
			if o, err = resource.Found(set); err != nil {
				return err
			}
		}

		o.Copy, err = copies.Keep(strings.NewReader(deleteTable + f.listing))
		return err
	})

	return o, err
}

// Restore implements resource.Restorer. It plans to restore the recorded rule set, or to remove the set if there was
// none. Undoing a risky change reloads the whole recorded table, including manual edits, because these may be what kept
// the machine reachable.
func (c *Type) Restore(ctx context.Context, id string, r resource.Release) (plan resource.Plan, err error) {
	// old stays nil if the set is to be removed: none was recorded, or the release is a purge.
	var old *resourcetype.Firewall
	var recordedTable []byte
	if r.Undo {
		recordedTable, err = r.Copies.Copy(r.Copy)
	}

	if !r.Purge {
		err = errors.Join(err, r.Decode(&old))
	}

	if err != nil {
		return plan, err
	}

	err = c.withSnapshot(ctx, func(snap snapshot) error {
		current, stored := snap.sets[id]
		switch {
		// Each live rule carries the name of its set in a comment, so this finds no trace of the set.
		case old == nil && !stored && !r.Undo && !strings.Contains(snap.listing, comment(id)):
			plan.Effect = resource.Missing
			return nil
		case old == nil:
			plan.Effect = resource.Removed
		case reflect.DeepEqual(current, *old) && !r.Undo:
			plan = resource.Unchanged()
			return nil
		default:
			plan.Effect = resource.Restored
			plan.Detail = "rules"
		}

		// The plan runs later, so it takes a new snapshot.
		plan.Do = func(ctx context.Context) error {
			return c.withSnapshot(ctx, func(snap snapshot) error {
				return c.write(ctx, snap.sets, id, old, string(recordedTable))
			})
		}

		return nil
	})

	return plan, err
}

// SELinux implements resource.FileOwner.
func (c *Type) SELinux() *sys.SELinux { return c.sys.SELinux() }

// Files implements resource.FileOwner. It returns the files that load the rules at boot.
func (c *Type) Files(context.Context, string, json.RawMessage) ([]string, error) {
	return append(bootJob().Paths(), scriptFile), nil
}
