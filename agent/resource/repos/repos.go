// Package repos manages apt's package repositories. The id is a name that the owner chose; each repository has
// its own file in /etc/apt/sources.list.d.
package repos

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/resource/files"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/aptsource"
)

// System is the part of the machine that the collection uses.
type System = files.System

// Options configures New.
type Options struct {
	// LockWait is how long a change waits for another package manager; 0 means 10 minutes.
	LockWait time.Duration
}

// Collection implements resource.Collection and resource.Watcher.
type Collection struct {
	sys      System
	lockWait time.Duration
}

// New returns the collection for a machine.
func New(s System, o Options) *Collection {
	if o.LockWait <= 0 {
		o.LockWait = 10 * time.Minute
	}
	return &Collection{sys: s, lockWait: o.LockWait}
}

// Name returns "repos".
func (c *Collection) Name() string { return "repos" }

// Want holds the attributes that an owner may state.
type Want struct {
	// Ensure is "present" or "absent".
	Ensure string `json:"ensure"`
	// Location is the repository in one line, in the format of aptsource.Parse; "" is not stated.
	Location string `json:"location"`
}

const (
	settings  = "/etc/apt"
	directory = settings + "/sources.list.d"
	maxName   = 255
	sizeLimit = 1 << 20 // of a file written by others
)

// file returns the path of a repository's file. apt ignores files with unusual characters in their names, so
// these are replaced, and a digest keeps the name unique.
func file(id string) string {
	const longest = 200
	base := strings.Map(func(r rune) rune {
		if r < utf8.RuneSelf && (unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("-_.", r)) {
			return r
		}
		return '_'
	}, id)
	if base != id || base[0] == '.' || len(base) > longest {
		sum := sha256.Sum256([]byte(id))
		base = strings.TrimLeft(base[:min(len(base), longest)], ".") + "-" + hex.EncodeToString(sum[:4])
	}
	return path.Join(directory, base+".sources")
}

func parse(id string, raw json.RawMessage) (w Want, source aptsource.Source, err error) {
	if id == "" || len(id) > maxName || !utf8.ValidString(id) || strings.ContainsFunc(id, unicode.IsControl) {
		return w, source, fmt.Errorf("%q cannot be the name of a repository; use up to %d bytes of printable text", id, maxName)
	}
	if err := resource.Decode(raw, &w); err != nil {
		return w, source, err
	}
	if w.Ensure, err = resource.Ensure(w.Ensure, resource.Present, resource.Absent); err != nil {
		return w, source, err
	}
	if w.Location != "" {
		source, err = aptsource.Parse(w.Location, nil)
	}
	return w, source, err
}

func (c *Collection) want(id string, raw json.RawMessage) (Want, aptsource.Source, error) {
	if c.sys.Confined() {
		return Want{}, aptsource.Source{}, fmt.Errorf("repository %s: %w", id, resource.ErrUnavailable)
	}
	w, source, err := parse(id, raw)
	if err == nil {
		if _, err = c.sys.Lstat(settings); errors.Is(err, fs.ErrNotExist) {
			err = errors.New("this machine has no apt (there is no " + settings + "); repositories require Debian or a derivative")
		}
	}
	if err != nil {
		return w, source, fmt.Errorf("repository %s: %w", id, err)
	}
	return w, source, nil
}

// find reads the file of a repository.
func (c *Collection) find(id string) (f sourceFile, there bool, err error) {
	i, err := c.sys.Lstat(file(id))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return f, false, nil
	case err != nil:
		return f, false, err
	case i.Type == fs.ModeSymlink:
		return sourceFile{location: "(a link)"}, true, nil
	}
	r, err := c.sys.Open(file(id))
	if err != nil {
		return f, false, err
	}
	defer r.Close()
	text, err := io.ReadAll(io.LimitReader(r, sizeLimit))
	if err != nil {
		return f, false, fmt.Errorf("read %s: %w", file(id), err)
	}
	f = parseFile(string(text))
	return f, !f.foreign, nil
}

// Read returns "present", "name" and, if the repository exists, "location" without credentials.
func (c *Collection) Read(_ context.Context, id string) (resource.State, error) {
	if _, _, err := c.want(id, nil); err != nil {
		return nil, err
	}
	f, there, err := c.find(id)
	if err != nil {
		return nil, fmt.Errorf("repository %s: %w", id, err)
	}
	state := resource.State{"present": there, "name": id}
	if there {
		state["location"] = f.location
	}
	return state, nil
}

// Check compares the file. It runs neither apt nor contacts the repository's server.
func (c *Collection) Check(_ context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	w, source, err := c.want(id, raw)
	if err != nil {
		return resource.Diff{}, err
	}
	d, err := c.compare(id, w, source)
	if err != nil {
		return resource.Diff{}, fmt.Errorf("repository %s: %w", id, err)
	}
	return d, nil
}

func (c *Collection) compare(id string, w Want, source aptsource.Source) (resource.Diff, error) {
	var d resource.Diff
	f, there, err := c.find(id)
	absent := w.Ensure == resource.Absent
	switch {
	case err != nil:
		return d, err
	case f.foreign && !absent:
		return d, fmt.Errorf("%s holds several repositories of the machine's own; give this one another name", file(id))
	case there == absent:
		d.Add("present", !absent, there)
	case there && w.Location != "" && f.location != source.String():
		d.Add("location", source.String(), f.location)
	}
	return d, nil
}

// Apply adds, changes or removes the repository. It first tests a new source: if its index cannot be fetched or
// verified, nothing changes, since apt would then fail for all packages. After Apply, apt knows the
// repository's packages.
func (c *Collection) Apply(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	w, source, err := c.want(id, raw)
	if err != nil {
		return resource.Diff{}, err
	}
	d, err := c.compare(id, w, source)
	if err == nil && !d.Empty() {
		err = c.change(ctx, id, w, source, d)
	}
	if err != nil {
		return resource.Diff{}, fmt.Errorf("repository %s: %w", id, err)
	}
	return d, nil
}

func (c *Collection) change(ctx context.Context, id string, w Want, source aptsource.Source, d resource.Diff) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if w.Ensure == resource.Absent {
		return c.remove(file(id))
	}
	if w.Location == "" {
		return errors.New("it does not exist, and no location is stated; state one")
	}
	for _, key := range source.KeyFiles() {
		if _, err := c.sys.Lstat(key); err != nil {
			return fmt.Errorf("the key that signed-by names cannot be read; make it a file of the application: %w", err)
		}
	}
	if err := c.sys.MkdirAll(directory); err != nil {
		return fmt.Errorf("make the directory of apt's sources: %w", err)
	}
	_, create := d.Expected["present"]
	if err := c.trySource(ctx, id, source, create); err != nil {
		return err
	}
	return c.sys.WriteFile(file(id), render(source), readable)
}

// readable is the mode of apt's files, which every user may read.
var readable = sys.Attr{Perm: 0o644, UID: -1, GID: -1}

func (c *Collection) remove(name string) error {
	if err := c.sys.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// trySource fetches the index of a source that is not yet visible to apt.
func (c *Collection) trySource(ctx context.Context, id string, source aptsource.Source, create bool) (err error) {
	trial := path.Join(directory, "."+path.Base(file(id))) // apt ignores hidden files
	if err := c.sys.WriteFile(trial, render(source), readable); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.remove(trial)) }()
	alone := []string{"-o", "Dir::Etc::sourcelist=" + trial}
	if create { // with the other sources: apt fails if two disagree about a repository
		r, err := apt.Run(ctx, c.sys, append(append([]string{"apt-get"}, alone...), "indextargets")...)
		if err != nil {
			return err
		}
		if r.ExitCode != 0 {
			return fmt.Errorf("apt cannot use it together with the machine's other sources: %s", apt.ErrorText(r))
		}
	}
	alone = append(alone, "-o", "Dir::Etc::sourceparts=/dev/null", "-o", "APT::Get::List-Cleanup=0", "-o", "APT::Update::Error-Mode=any",
		"-o", "Dir::Cache::pkgcache=", "-o", "Dir::Cache::srcpkgcache=")
	err = apt.Update(ctx, c.sys, c.lockWait, alone...)
	switch {
	case err == nil:
		return nil
	case strings.Contains(err.Error(), "GPG error"):
		return fmt.Errorf("it is not added, since it is signed with another key than those that it may be signed with; "+
			"name the file of its key before the URL, as [signed-by=/etc/apt/keyrings/NAME.asc]: %w", err)
	}
	return fmt.Errorf("it is not added, since apt cannot use it: %w", err)
}

// Watch uses inotify on the directory of apt's sources.
func (c *Collection) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	if c.sys.Confined() {
		return fmt.Errorf("repositories: %w", resource.ErrUnavailable)
	}
	names, of := make([]string, len(ids)), map[string]string{}
	for i, id := range ids {
		names[i] = file(id)
		of[names[i]] = id
	}
	return c.sys.Watch(ctx, names, func(name string) { changed(of[name]) })
}
