// Package repos manages the package repositories of apt, dnf or yum, zypper, pacman and apk. The id is a name that the
// application chooses.
package repos

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/files"
	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/resourcetype/aptsource"
)

// System is the part of the machine that the resource type uses.
type System interface {
	files.System
	pkgmgr.Locks
	WriteFile(name string, content []byte, a sys.Attr) error
}

// Options configures New.
type Options struct {
	// LockWait is how long a change waits for another package manager; 0 means 10 minutes.
	LockWait time.Duration
	// Manager is the package manager to use; "" chooses by looking at the machine.
	Manager string
}

// Type implements resource.Type and resource.Watcher.
type Type struct {
	sys     System
	options Options
}

// New returns the resource type for a machine.
func New(s System, o Options) *Type {
	if o.LockWait <= 0 {
		o.LockWait = 10 * time.Minute
	}

	return &Type{sys: s, options: o}
}

// Name returns "repos".
func (c *Type) Name() string { return "repos" }

// Want is the desired state of a repository. An empty location is not compared.
type Want = resourcetype.RepositoryWant

const maxName = 255

// safeName returns the name of a repository's file or section. The managers ignore or refuse unusual characters, so
// these are replaced, and a digest keeps the name unique.
func safeName(id string) string {
	const longest = 200
	base := strings.Map(func(r rune) rune {
		if r < utf8.RuneSelf && (unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("-_.", r)) {
			return r
		}

		return '_'
	}, id)

	if base != id || strings.HasPrefix(base, ".") || len(base) > longest {
		sum := sha256.Sum256([]byte(id))
		base = strings.TrimLeft(base[:min(len(base), longest)], ".") + "-" + hex.EncodeToString(sum[:4])
	}

	return base
}

func parse(id string, raw json.RawMessage) (w Want, source aptsource.Source, err error) {
	if id == "" || len(id) > maxName || !utf8.ValidString(id) || strings.ContainsFunc(id, unicode.IsControl) {
		return w, source, fmt.Errorf("%q cannot be the name of a repository; use up to %d bytes of printable text",
			id, maxName)
	}

	if err := resource.Decode(raw, &w); err != nil {
		return w, source, err
	}

	if w.Ensure, err = resource.Ensure(w.Ensure, resource.Present, resource.Absent); err != nil {
		return w, source, err
	}

	if w.Location != "" {
		source, err = w.Source()
	}

	return w, source, err
}

// Read returns "present", "name" and, if the repository exists, "location" without credentials.
func (c *Type) Read(_ context.Context, id string) (resource.State, error) {
	r, err := c.request(id, nil)
	if err != nil {
		return nil, err
	}

	f, exists, err := r.find(id)
	if err != nil {
		return nil, fmt.Errorf("repository %s: %w", id, err)
	}

	state := resource.State{"present": exists, "name": id}
	if exists {
		state["location"] = f.location
	}

	return state, nil
}

// Check compares the file. It runs no program and does not contact the repository's server.
func (c *Type) Check(_ context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	r, err := c.request(id, raw)
	if err != nil || r.skip {
		return resource.Diff{}, err
	}

	d, err := r.compare(id)
	if err != nil {
		return resource.Diff{}, fmt.Errorf("repository %s: %w", id, err)
	}

	return d, nil
}

func (r request) compare(id string) (resource.Diff, error) {
	var d resource.Diff
	f, exists, err := r.find(id)
	absent := r.Ensure == resource.Absent
	switch {
	case err != nil:
		return d, err
	case f.foreign && !absent:
		return d, fmt.Errorf("%s holds several repositories of the machine's own; choose another name", file(id))
	case exists == absent:
		d.Add("present", !absent, exists)
	case exists && r.Location != "" && f.location != r.format(r.source):
		d.Add("location", r.format(r.source), f.location)
	case exists && r.Location != "" && f.oldKey:
		d.Add("key", "the content of the key file", "an earlier one")
	}

	return d, nil
}

// Apply adds, changes or removes the repository. It tests a new source first, and changes nothing if the index cannot
// be fetched or verified, because a bad source can break the manager for all packages. After Apply, packages can be
// installed from the repository.
func (c *Type) Apply(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	r, err := c.request(id, raw)
	if err != nil || r.skip {
		return resource.Diff{}, err
	}

	d, err := r.compare(id)
	if err != nil {
		return resource.Diff{}, fmt.Errorf("repository %s: %w", id, err)
	}

	if !d.Empty() {
		if err := c.change(ctx, id, r); err != nil {
			return resource.Diff{}, fmt.Errorf("repository %s: %w", id, err)
		}
	}

	return d, nil
}

func (c *Type) change(ctx context.Context, id string, r request) error {
	if err := ctx.Err(); err != nil {
		return err
	}

	if r.Ensure == resource.Absent {
		return r.remove(ctx, id)
	}

	if r.Location == "" {
		return errors.New("it does not exist, and no location is declared; specify one")
	}

	for _, key := range r.source.KeyFiles() {
		if _, err := c.sys.Lstat(key); err != nil {
			return fmt.Errorf("the key that signed-by names cannot be read; make it a file of the application: %w", err)
		}
	}

	return r.add(ctx, id, r.source)
}

// readable is the mode of the managers' files, which every user may read.
var readable = sys.Attr{Perm: 0o644, UID: -1, GID: -1}

func removeFile(s System, name string) error { return sys.UnlessMissing(s.Remove(name)) }

// Watch uses inotify on the files of the repositories.
func (c *Type) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	m, err := c.detect()
	if err != nil {
		return fmt.Errorf("repositories: %w", err)
	}

	in := map[string][]string{}
	for _, id := range ids {
		name := c.providerOf(m).file(id)
		in[name] = append(in[name], id)
	}

	return c.sys.Watch(ctx, slices.Collect(maps.Keys(in)), func(name string) {
		for _, id := range in[name] {
			changed(id)
		}
	})
}

// SELinux implements resource.FileOwner.
func (c *Type) SELinux() *sys.SELinux { return c.sys.SELinux() }

// Files implements resource.FileOwner.
func (c *Type) Files(_ context.Context, id string, want json.RawMessage) ([]string, error) {
	r, err := c.request(id, want)
	if err != nil || r.skip {
		return nil, err
	}

	return []string{r.file(id)}, nil
}
