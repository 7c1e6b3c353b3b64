// Package git manages checkouts of git repositories. The id is the absolute path.
package git

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Type implements resource.Type, Watcher, Previewer and Restorer.
type Type struct {
	sys     *sys.Machine
	watched resource.Paths
}

// New returns the resource type for a machine.
func New(m *sys.Machine) *Type { return &Type{sys: m} }

// Name returns "git".
func (c *Type) Name() string { return "git" }

// Read returns the checkout's URL, revision, owner and local edits.
func (c *Type) Read(ctx context.Context, id string) (resource.State, error) {
	co, err := c.inspect(ctx, id)
	if err != nil || !co.present {
		return resource.State{"present": false, "path": id}, err
	}

	return resource.State{
		"present":  true,
		"path":     id,
		"url":      co.URL,
		"revision": cmp.Or(co.Branch, co.Commit),
		"commit":   co.Commit,
		"owner":    c.sys.UserName(co.owner.UID),
		"edits":    co.localWork(),
	}, nil
}

// change holds a checkout's current state, its desired state and their difference.
type change struct {
	*checkout
	want resourcetype.Checkout
	diff resource.Diff
}

func (ch *change) differs(attribute string) bool { return ch.diff.Expected[attribute] != nil }

// checkSecrets rejects a URL or revision that contains a secret, because both end up in command lines that every user
// can see. Git passes the URL to its helpers as an argument no matter how it receives it.
func checkSecrets(ctx context.Context) error {
	for _, attribute := range []string{"url", "revision"} {
		if resource.IsSecret(ctx, attribute) {
			return fmt.Errorf("%s contains a secret, which every user could see in the arguments of git: use password or key",
				attribute)
		}
	}

	return nil
}

// compare decodes the attributes, inspects the checkout at id, and returns both with their difference. It also updates
// the list of files to watch. It does not contact the remote repository.
func (c *Type) compare(ctx context.Context, id string, want json.RawMessage) (ch change, err error) {
	if err := resourcetype.Decode(id, want, &ch.want); err != nil {
		return ch, err
	}

	if err := checkSecrets(ctx); err != nil {
		return ch, err
	}

	if ch.checkout, err = c.inspect(ctx, id); err != nil {
		return ch, err
	}

	c.watched.Set(id, ch.files)
	switch {
	case ch.want.Ensure == resource.Absent:
		isEmptyDirectory := ch.directory != nil && len(ch.entries) == 0
		if ch.hasRepository() || isEmptyDirectory {
			ch.diff.Add("present", false, true)
		}

	case !ch.present || ch.hasMarker(writing): // an interrupted checkout counts as missing
		ch.diff.Add("present", true, false)
	default:
		err = c.compareAttributes(ctx, &ch)
	}

	return ch, err
}

// compareAttributes adds the differences of an existing checkout to ch.diff: its owner, URL, local work, submodules and
// revision.
func (c *Type) compareAttributes(ctx context.Context, ch *change) error {
	owner, err := posix.Resolve(ctx, c.sys, ch.want.Owner, "", "")
	if err != nil {
		return err
	}

	owner.Compare(c.sys, *ch.directory, &ch.diff)
	if ch.URL != ch.want.URL {
		ch.diff.Add("url", ch.want.URL, ch.URL)
	}

	if work := ch.localWork(); len(work) > 0 {
		ch.diff.Add("edits", []string{}, work)
	}

	// outdated means that a submodule is missing or at another commit.
	if ch.want.Submodules && ch.outdated {
		ch.diff.Add("submodules", true, false)
	}

	atRevision, err := ch.isAt(ctx, ch.want.Revision)
	switch {
	case atRevision:
	case ch.Branch != ch.want.Revision:
		ch.diff.Add("revision", ch.want.Revision, cmp.Or(ch.Branch, ch.Commit))
	default: // the branch is right, so only the commit shows what differs
		ch.diff.Add("revision", ch.want.Revision, ch.Commit)
	}

	return err
}

// hasRepository reports whether there is a checkout, or the remains of one.
func (co *checkout) hasRepository() bool {
	return slices.Contains(co.entries, ".git") || slices.Contains(co.entries, trash)
}

// Check compares the checkout with the attributes, and its files with its commit. It does not ask the remote
// repository.
func (c *Type) Check(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	ch, err := c.compare(ctx, id, want)
	if err != nil || !ch.want.Force {
		return ch.diff, err
	}

	work, err := ch.workAtRisk(ctx)
	if work != "" {
		ch.diff.Loss = "discards local changes: " + work
	}

	return ch.diff, err
}

// workAtRisk describes the local work that the change would discard, or returns "".
func (ch *change) workAtRisk(ctx context.Context) (string, error) {
	switch {
	case ch.want.Ensure == resource.Absent:
		return ch.unsavedWork(ctx)
	case ch.hasMarker(writing) && !ch.ahead: // recover keeps the edits
		return "", nil
	}

	return strings.Join(ch.localWork(), ", "), nil
}

// refusal returns why the change must not be made, or nil.
func (ch *change) refusal(ctx context.Context) error {
	switch {
	case ch.differs("owner") && ch.owner.UID != 0:
		return fmt.Errorf("it belongs to %s, whose git configuration must not run as another user: "+
			"review it and use chown -R, or move it away", ch.owner.Name)
	case ch.want.Force:
		return nil
	}

	work, err := ch.workAtRisk(ctx)
	if work != "" {
		return fmt.Errorf(`it has local changes: %q; push or undo them, or set "force": true to discard them`, work)
	}

	return err
}

// Preview implements resource.Previewer.
func (c *Type) Preview(ctx context.Context, id string, want json.RawMessage) error {
	ch, err := c.compare(ctx, id, want)
	if err != nil {
		return checkSecrets(ctx) // for other errors, an earlier step may bring git or the owner
	}

	return ch.refusal(ctx)
}

// Apply clones, switches, resets or removes the checkout, and then checks the result. It refuses to discard local work
// unless force is set.
func (c *Type) Apply(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	ch, err := c.compare(ctx, id, want)
	if err != nil || ch.diff.Empty() {
		return resource.Diff{}, err
	}

	// refusal returns an error if the change would discard local work or take the checkout from another user.
	err = ch.refusal(ctx)
	switch {
	case err != nil:
	case ch.want.Ensure == resource.Absent:
		err = ch.remove(ctx, true)
	case ch.present:
		err = c.update(ctx, &ch)
	default:
		err = c.clone(ctx, &ch)
	}

	if err != nil {
		return resource.Diff{}, fmt.Errorf("checkout %s: %w", id, err)
	}

	if err := c.verify(ctx, id, want); err != nil {
		return resource.Diff{}, fmt.Errorf("checkout %s: %w", id, err)
	}

	return ch.diff, nil
}

// verify checks the result, and thereby learns which files to watch.
func (c *Type) verify(ctx context.Context, id string, want json.RawMessage) error {
	d, err := c.Check(ctx, id, want)
	if err != nil {
		return err
	}

	if !d.Empty() {
		return fmt.Errorf("git succeeded, but the checkout still differs: %v", d.Observed)
	}

	return nil
}

// Watch uses inotify on the tracked files, HEAD, the branch, the index and the configuration.
func (c *Type) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	return c.watched.Watch(ctx, c.sys, ids, changed)
}

// SELinux implements resource.FileOwner.
func (c *Type) SELinux() *sys.SELinux { return c.sys.SELinux() }

// Files implements resource.FileOwner. It returns the watched files, their directories, and git's own files. What git
// creates inherits the label of its directory, but the policy may specify another label for names such as cgi-bin or
// logs.
func (c *Type) Files(_ context.Context, id string, _ json.RawMessage) ([]string, error) {
	names := append(c.listMetadata(id), id)
	for _, name := range c.watched.Get(id) {
		for ; strings.HasPrefix(name, id+"/"); name = path.Dir(name) {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return slices.Compact(names), nil
}

// listMetadata returns up to resource.MaxPaths paths in a checkout's .git. It omits the objects, which are
// numerous and have no meaningful names.
func (c *Type) listMetadata(id string) []string {
	names := []string{id + "/.git"}
	for i := 0; i < len(names) && len(names) < resource.MaxPaths; i++ {
		if path.Base(names[i]) == "objects" {
			continue
		}

		entries, _ := c.sys.ReadDir(names[i]) // it fails for anything but a directory
		for _, entry := range entries[:min(len(entries), resource.MaxPaths-len(names))] {
			names = append(names, path.Join(names[i], entry))
		}
	}

	return names
}
