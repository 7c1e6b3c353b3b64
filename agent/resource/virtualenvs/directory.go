package virtualenvs

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/muster-hq/muster/agent/sys"
)

const (
	recordName  = ".muster.json"
	maxFileSize = 8 << 20 // of a record or a requirements file, in bytes
)

// record describes a build. It is empty until the build is complete. Only the agent can read it, because its digests
// cover secrets.
type record struct {
	ID            string   `json:"id,omitempty"`
	Attributes    string   `json:"attributes,omitempty"`   // a digest
	Requirements  string   `json:"requirements,omitempty"` // a digest
	Version       string   `json:"version,omitempty"`      // such as "Python 3.11.2"
	Distributions []string `json:"distributions,omitempty"`
}

func (r record) isComplete() bool { return r.ID != "" }

// directory is what the agent has found at a path. An empty directory is neither its own nor foreign.
type directory struct {
	record
	uid                      int
	exists, isOwn, isForeign bool
}

// oldPath returns where the previous build is kept.
func oldPath(id string) string { return path.Join(path.Dir(id), "."+path.Base(id)+".muster-old") }

// scratchPath returns where directories are created and deleted, so that a crash can't leave half of one in use.
func scratchPath(id string) string { return path.Join(path.Dir(id), "."+path.Base(id)+".muster-tmp") }

func isMissing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

func (c *Type) inspect(name string) (directory, error) {
	info, err := c.sys.Lstat(name)
	switch {
	case isMissing(err):
		return directory{}, nil
	case err != nil:
		return directory{}, err
	case !info.Type.IsDir():
		return directory{exists: true, isForeign: true}, nil
	}

	entries, err := c.sys.ReadDir(name)
	found := directory{exists: true, uid: int(info.UID), isOwn: slices.Contains(entries, recordName)}
	found.isForeign = len(entries) > 0 && !found.isOwn
	if err != nil || !found.isOwn {
		return found, err
	}

	data, err := c.readFile(path.Join(name, recordName))
	if json.Unmarshal(data, &found.record) != nil {
		found.record = record{} // a rebuild repairs it
	}

	return found, err
}

func (c *Type) readFile(name string) ([]byte, error) {
	file, err := c.sys.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()

	data, err := io.ReadAll(io.LimitReader(file, maxFileSize+1))
	if len(data) > maxFileSize {
		return nil, fmt.Errorf("%s is larger than %d MiB", name, maxFileSize>>20)
	}

	return data, err
}

func (c *Type) writeRecord(dir string, r record) error {
	data, err := json.Marshal(r)
	if err != nil {
		return err
	}

	return c.sys.WriteFile(path.Join(dir, recordName), data, sys.Attr{Perm: 0o600, UID: -1, GID: -1})
}

// listDistributions returns the sorted paths of the installed distributions' metadata, relative to the virtualenv.
func (c *Type) listDistributions(id string) (names []string, err error) {
	versions, err := c.sys.ReadDir(path.Join(id, "lib"))
	if err != nil && !isMissing(err) {
		return nil, err
	}

	for _, version := range versions {
		dir := path.Join("lib", version, "site-packages")
		entries, err := c.sys.ReadDir(path.Join(id, dir))
		if err != nil && !isMissing(err) {
			return nil, err
		}

		for _, entry := range entries {
			if slices.Contains([]string{".dist-info", ".egg-info", ".egg-link"}, path.Ext(entry)) {
				names = append(names, path.Join(dir, entry))
			}
		}
	}

	slices.Sort(names)
	return names, nil
}

// distributionName returns a name such as gunicorn-23.0.0 for the path of its metadata.
func distributionName(metadata string) string {
	return strings.TrimSuffix(path.Base(metadata), path.Ext(metadata))
}

// listOwnDirectories returns the directories that the agent has created for a virtualenv.
func (c *Type) listOwnDirectories(id string) (names []string, err error) {
	for _, name := range []string{scratchPath(id), oldPath(id), id} {
		found, err := c.inspect(name)
		if err != nil {
			return nil, err
		}

		if found.isOwn || (found.exists && name == scratchPath(id)) {
			names = append(names, name)
		}
	}

	return names, nil
}

// create creates the directory for a build.
func (c *Type) create(id string, owner sys.User) error {
	if err := c.sys.MkdirAll(path.Dir(id)); err != nil {
		return err
	}

	if err := c.sys.Mkdir(scratchPath(id), sys.Attr{Perm: 0o755, UID: owner.UID, GID: owner.GID}); err != nil {
		return err
	}

	root, err := c.sys.OpenRoot(scratchPath(id))
	if err != nil {
		return err
	}
	defer root.Close()

	// Unlike writeRecord, this can't leave a temporary file, which would look like somebody's data.
	empty, err := root.OpenFile(recordName, os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}

	if err := empty.Close(); err != nil {
		return err
	}

	return c.sys.RenameBase(scratchPath(id), path.Base(id))
}

// moveAside frees the path for a build. The remains of an interrupted build don't replace the last complete one.
func (c *Type) moveAside(id string, found directory) error {
	if !found.isComplete() {
		return c.discard(id, id)
	}

	if err := c.discard(id, oldPath(id)); err != nil {
		return err
	}

	return c.sys.RenameBase(id, path.Base(oldPath(id)))
}

// moveBack deletes the virtualenv, and restores the previous build if there is one.
func (c *Type) moveBack(id string) error {
	if err := c.discard(id, id); err != nil {
		return err
	}

	if old, err := c.inspect(oldPath(id)); err != nil || !old.isComplete() {
		return err
	}

	return c.sys.RenameBase(oldPath(id), path.Base(id))
}

// remove deletes the virtualenv and its previous build.
func (c *Type) remove(id string) error {
	c.watched.Set(id, nil)
	if err := c.discard(id, oldPath(id)); err != nil {
		return err
	}

	return c.discard(id, id)
}

// discard deletes the directory name of the virtualenv id, if the agent has created it.
func (c *Type) discard(id, name string) error {
	if err := c.deleteScratch(id); err != nil {
		return err
	}

	if found, err := c.inspect(name); err != nil || !found.isOwn {
		return err
	}

	if err := c.sys.RenameBase(name, path.Base(scratchPath(id))); err != nil {
		return err
	}

	return c.deleteScratch(id)
}

// deleteScratch deletes the directory at scratchPath. A user who can write to its parent may have renamed somebody's
// data to that name, so the record must be there, and goes last.
func (c *Type) deleteScratch(id string) error {
	name := scratchPath(id)
	if found, err := c.inspect(name); err != nil || !found.exists {
		return err
	}

	root, err := c.sys.OpenRoot(name)
	if err != nil {
		return err
	}
	defer root.Close()

	entries, err := fs.ReadDir(root.FS(), ".")
	if err != nil {
		return err
	}

	isRecord := func(entry fs.DirEntry) bool { return entry.Name() == recordName }
	if len(entries) > 0 && !slices.ContainsFunc(entries, isRecord) {
		return fmt.Errorf("%s is in the way: move or delete it", name)
	}

	for _, entry := range slices.DeleteFunc(entries, isRecord) {
		if err := root.RemoveAll(entry.Name()); err != nil {
			return err
		}
	}

	if err := root.RemoveAll(recordName); err != nil {
		return err
	}

	return c.sys.Remove(name)
}
