// Package firewall manages sets of rules in the nftables table "inet muster". One file holds all sets as a script,
// which is also loaded at boot. nft prints rules in a form of its own, which differs between versions; so the table is
// compared with what nft prints after it has loaded the script into an empty network namespace.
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
	"github.com/muster-hq/muster/internal/collection"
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

// Collection implements resource.Collection, Watcher, Restorer and Coupler. An id is the name of a set.
type Collection struct {
	sys *sys.Machine

	mu              sync.Mutex // all sets share the table
	script, listing string     // the last result of expected
	stored          string     // the last intact content of scriptFile
}

// New returns the collection for a machine.
func New(m *sys.Machine) *Collection { return &Collection{sys: m} }

// Name returns "firewall".
func (c *Collection) Name() string { return "firewall" }

// Coupled returns true, since Apply replaces the whole table. A part of it is not safe to load: one set may allow what
// another drops.
func (c *Collection) Coupled() bool { return true }

// found is the firewall of the machine.
type found struct {
	sets    sets
	script  string
	listing string // "" if there is no table
}

func (c *Collection) run(ctx context.Context, input string, argv ...string) (string, error) {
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

// with calls do with the present firewall, which no other call or agent changes meanwhile.
func (c *Collection) with(ctx context.Context, do func(f found) error) error {
	if c.sys.Confined() {
		return fmt.Errorf("firewall: %w", resource.ErrUnavailable)
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	var script []byte
	lock, err := os.Open(dir)
	if err == nil {
		defer lock.Close()
		err = unix.Flock(int(lock.Fd()), unix.LOCK_EX)
	}

	if err == nil {
		script, err = os.ReadFile(scriptFile)
	}

	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read the firewall rules: %w", err)
	}

	f := found{script: string(script), sets: parseScript(string(script))}
	tables, err := c.run(ctx, "", "nft", "list", "tables", "inet")
	if slices.Contains(linesOf(tables), table) {
		f.listing, err = c.run(ctx, "", "nft", "--stateless", "--numeric-protocol", "list "+table)
	}

	if err != nil {
		return err
	}

	// If the file was deleted or damaged, correcting one set must not take the others out of the table: one may allow what
	// another drops.
	switch {
	case len(f.sets) > 0:
		c.stored = f.script
	case f.listing != "":
		f.sets = parseScript(c.stored)
	}

	return do(f)
}

// expected returns how nft lists the table of a script.
func (c *Collection) expected(ctx context.Context, script string) (string, error) {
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
func (c *Collection) Read(ctx context.Context, id string) (state resource.State, err error) {
	err = c.with(ctx, func(f found) error {
		_, stored := f.sets[id]
		own := slices.DeleteFunc(linesOf(f.listing), func(line string) bool { return !strings.HasSuffix(line, comment(id)) })
		state = resource.State{"present": stored && f.listing != "", "table": own}
		return nil
	})

	return state, err
}

// Check implements resource.Collection.
func (c *Collection) Check(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	return c.converge(ctx, id, want, false)
}

// Apply replaces the whole table in one transaction.
func (c *Collection) Apply(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	return c.converge(ctx, id, want, true)
}

func (c *Collection) converge(
	ctx context.Context, id string, raw json.RawMessage, apply bool,
) (d resource.Diff, err error) {
	want := &collection.Firewall{}
	if err := collection.Decode(id, raw, want); err != nil {
		return d, fmt.Errorf("firewall rule set %s: %w", id, err)
	}

	if want.Ensure == resource.Absent {
		want = nil
	}

	err = c.with(ctx, func(f found) (err error) {
		if d, err = c.differ(ctx, f, id, want); err != nil || d.Empty() || !apply {
			return err
		}

		return c.write(ctx, f.sets, id, want, "")
	})

	return d, err
}

// differ compares a set with want, which is nil if it should be absent.
func (c *Collection) differ(
	ctx context.Context, f found, id string, want *collection.Firewall,
) (d resource.Diff, err error) {
	is, stored := f.sets[id]
	if want == nil {
		if stored || strings.Contains(f.listing, comment(id)) {
			d.Add("present", false, true)
		}

		return d, nil
	}

	if !stored || f.listing == "" {
		d.Add("present", true, false)
		if stored {
			d.Context = resource.State{"reason": "its rules are not loaded"}
		}

		return d, nil
	}

	if orderOf(is) != orderOf(*want) {
		d.Add("order", orderOf(*want), orderOf(is))
	}

	if len(is.Rules)+len(want.Rules) > 0 && !reflect.DeepEqual(is.Rules, want.Rules) {
		d.Add("rules", want.Rules, is.Rules)
	}

	if !reflect.DeepEqual(is.Policy, want.Policy) {
		d.Add("policy", want.Policy, is.Policy)
	}

	script := f.sets.script()
	expected, err := c.expected(ctx, script)
	if err != nil {
		return d, err
	}

	if missing, foreign := f.sets.compare(id, expected, f.listing); len(missing)+len(foreign) > 0 {
		d.Add("table", summarize(missing), summarize(foreign))
	}

	atBoot, err := c.sys.HasBootJob(bootJob())
	if !atBoot || script != f.script {
		d.Add("loadedAtBoot", true, false)
	}

	return d, err
}

func summarize(lines []string) string {
	return fmt.Sprintf("%.1000s", cmp.Or(strings.Join(lines, "; "), "no such rule"))
}

// write replaces one set, or deletes it if set is nil. load is for the kernel instead of the sets' script, unless it is
// "". The file comes last, so that an interrupted call leaves a difference, and rules that the kernel refuses never
// reach a boot.
func (c *Collection) write(ctx context.Context, all sets, id string, set *collection.Firewall, load string) error {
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

	if err := os.WriteFile(bootFile, []byte(sys.BootID()), 0o600); err != nil {
		return err
	}

	return c.sys.WriteFile(scriptFile, []byte(script), sys.Attr{Perm: 0o600})
}

// LoadAfterBoot loads the stored rules if the table is missing at the first call after a boot. Without systemd, the
// boot job may come after the agent, or never.
func (c *Collection) LoadAfterBoot(ctx context.Context) error {
	last, err := os.ReadFile(bootFile)
	if err != nil || string(last) == sys.BootID() || c.sys.Confined() {
		return nil // checks report a missing table
	}

	return c.with(ctx, func(f found) error {
		if f.listing == "" {
			if _, err := c.run(ctx, f.sets.script(), "nft", "-f", "-"); err != nil {
				return err
			}
		}

		return os.WriteFile(bootFile, []byte(sys.BootID()), 0o600)
	})
}

// Record implements resource.Restorer. Its copy is the table as it is in force.
func (c *Collection) Record(
	ctx context.Context, id string, _ json.RawMessage, copies resource.Copies,
) (o resource.Original, err error) {
	err = c.with(ctx, func(f found) (err error) {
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

// Restore implements resource.Restorer. Undoing also puts back edits of the table: they may be what kept the machine
// reachable.
func (c *Collection) Restore(ctx context.Context, id string, r resource.Release) (p resource.Plan, err error) {
	var old *collection.Firewall
	var load []byte
	if r.Undo {
		load, err = r.Copies.Copy(r.Copy)
	}

	if !r.Purge {
		err = errors.Join(err, r.Decode(&old))
	}

	if err != nil {
		return p, err
	}

	err = c.with(ctx, func(f found) error {
		is, stored := f.sets[id]
		switch {
		case old == nil && !stored && !r.Undo && !strings.Contains(f.listing, comment(id)):
			p.Effect = resource.Missing
			return nil
		case old == nil:
			p.Effect = resource.Removed
		case reflect.DeepEqual(is, *old) && !r.Undo:
			p = resource.Unchanged()
			return nil
		default:
			p.Effect = resource.Restored
			p.Detail = "rules"
		}

		p.Do = func(ctx context.Context) error {
			return c.with(ctx, func(f found) error { return c.write(ctx, f.sets, id, old, string(load)) })
		}
		return nil
	})

	return p, err
}
