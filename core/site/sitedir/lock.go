package sitedir

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/library"
)

// Lock is the content of LockFile: the versions by the names of their applications.
type Lock map[string]model.LibraryVersion

func parseLock(text []byte) (lock Lock, err error) {
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	if err := decoder.Decode(&lock); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}

	for name, version := range lock {
		if version.Digest == "" {
			return nil, fmt.Errorf("%.80q has no digest", name)
		}
	}

	return lock, nil
}

// readLock reads the site's LockFile, which is optional.
func (r *siteReader) readLock() error {
	text, err := r.file(site.LockFile, maxDocument)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	if err != nil {
		return err
	}

	if r.tree.Lock, err = parseLock(text); err != nil {
		return r.errorf(site.LockFile, "%v: restore the file, or upgrade muster if a newer version wrote it", err)
	}

	if r.tree.Lock == nil {
		return r.errorf(site.LockFile, emptyFile)
	}

	return nil
}

// Encode returns the content of a LockFile.
func (l Lock) Encode() []byte {
	const heading = "# The versions of the site's library applications. To change one, run muster library upgrade NAME.\n"
	text, _ := yaml.Marshal(l) // it has only strings
	return append([]byte(heading), text...)
}

// With returns a copy of the lock with the version that app is a copy of. program is the version of the running
// program, which is recorded if its library has that version of the application.
func (l Lock) With(app *model.Application, program string) Lock {
	_, digest, _ := strings.Cut(app.CopyOf, "@")
	version := model.LibraryVersion{Digest: digest}
	if _, differs, err := library.Origin(app); err == nil && !differs {
		version.Muster = program
	}

	out := Lock{}
	maps.Copy(out, l)
	out[app.Name] = version
	return out
}

// HasSameDigests reports whether both locks select the same versions.
func (l Lock) HasSameDigests(other Lock) bool {
	return maps.EqualFunc(l, other, func(a, b model.LibraryVersion) bool { return a.Digest == b.Digest })
}

// CommittedLock returns the lock of the checked-out commit. It returns false if any other file has uncommitted changes.
func (c *Checkout) CommittedLock(ctx context.Context) (Lock, bool) {
	if changes, err := c.changes(ctx, ":!"+site.LockFile); err != nil || changes != "" {
		return nil, false
	}

	text, _ := c.git(ctx, "cat-file", "blob", "HEAD:./"+site.LockFile) // the commit may have none
	lock, err := parseLock([]byte(text))
	return lock, err == nil
}
