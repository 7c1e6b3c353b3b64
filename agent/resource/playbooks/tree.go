package playbooks

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// treeMarker is the file in a tree's directory that lists the entries that the agent has written. It also shows that
// the directory belongs to the agent, which may therefore remove it.
const treeMarker = ".muster-tree"

// syncTree makes the directory of a playbook match its tree. It leaves files alone that were never part of the tree,
// such as the passwords that Ansible's password lookup generates. Nothing is synced to disk, because every run compares
// the files again.
func (c *Type) syncTree(w *wanted) error {
	manifest, err := c.options.Contents(w.Digest)
	if err != nil {
		return err
	}

	entries, err := resourcetype.ParseManifest(manifest)
	if err != nil {
		return err
	}

	root, err := c.openTree(w.Directory, entries)
	if err != nil {
		return err
	}

	defer root.Close()

	if err := removeFormerEntries(root, entries); err != nil {
		return err
	}

	// The marker is replaced first, so that it also lists the files of an interrupted copy.
	if err := replaceFile(root, treeMarker, manifest, 0o600); err != nil {
		return err
	}

	for _, e := range entries {
		if err := c.syncEntry(root, e); err != nil {
			return err
		}
	}

	if len(w.Roles) == 0 {
		return nil
	}

	plays, err := json.Marshal([]map[string]any{{"hosts": "all", "roles": w.Roles}})
	if err != nil {
		return err
	}

	return replaceFile(root, rolesPlaybook, plays, 0o600)
}

// openTree creates or opens the directory of a tree, and makes it private. It refuses a directory that unprivileged
// users could replace, because root runs its files. It also refuses one that holds somebody else's files, because
// the tree could overwrite them.
func (c *Type) openTree(dir string, entries []resourcetype.TreeEntry) (*os.Root, error) {
	if err := c.machine.CheckProtected(dir); err != nil {
		return nil, err
	}

	if err := c.machine.MkdirAll(dir); err != nil {
		return nil, err
	}

	root, err := c.machine.OpenRoot(dir)
	if err != nil {
		return nil, err
	}

	if _, err = root.Lstat(treeMarker); errors.Is(err, fs.ErrNotExist) {
		err = checkOnlyEntries(root, entries)
	}

	if err != nil {
		return nil, errors.Join(err, root.Close())
	}

	if err := root.Chmod(".", 0o700); err != nil {
		return nil, errors.Join(err, root.Close())
	}

	return root, nil
}

// checkOnlyEntries returns an error if a directory has anything that is not an unchanged entry of the tree. Such
// entries exist if the application had the tree before it had the playbook.
func checkOnlyEntries(root *os.Root, entries []resourcetype.TreeEntry) error {
	byPath := indexEntries(entries)
	return fs.WalkDir(root.FS(), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}

		if e, ok := byPath[name]; !ok || (!d.IsDir() && digestOf(root, name) != e.Digest) {
			return fmt.Errorf("the directory already has %.200q, which is not from this tree: choose another path", name)
		}

		return nil
	})
}

func indexEntries(entries []resourcetype.TreeEntry) map[string]resourcetype.TreeEntry {
	byPath := make(map[string]resourcetype.TreeEntry, len(entries))
	for _, e := range entries {
		byPath[e.Path] = e
	}

	return byPath
}

// removeFormerEntries removes what the previous version of the tree had and the new one lacks. A directory stays if
// tasks have put files into it.
func removeFormerEntries(root *os.Root, entries []resourcetype.TreeEntry) error {
	manifest, _ := root.ReadFile(treeMarker) // a new directory has none
	former, _ := resourcetype.ParseManifest(manifest)
	byPath := indexEntries(entries)
	for _, e := range slices.Backward(former) {
		if _, isKept := byPath[e.Path]; isKept {
			continue
		}

		if e.IsDir() {
			_ = root.RemoveAll(path.Join(e.Path, "__pycache__")) // Python compiles the tree's plugins
			_ = root.Remove(e.Path)
			continue
		}

		if err := root.RemoveAll(e.Path); err != nil {
			return err
		}
	}

	return nil
}

// syncEntry creates or replaces one entry of a tree, unless it is already right.
func (c *Type) syncEntry(root *os.Root, e resourcetype.TreeEntry) error {
	info, err := root.Lstat(e.Path)
	if err == nil && isCurrent(root, e, info) {
		return nil
	}

	if err := root.RemoveAll(e.Path); err != nil {
		return err
	}

	switch {
	case e.IsDir():
		return root.Mkdir(e.Path, e.Mode.Perm())
	case e.Link != "":
		return root.Symlink(e.Link, e.Path)
	}

	content, err := c.options.Contents(e.Digest)
	if err != nil {
		return err
	}

	return replaceFile(root, e.Path, content, e.Mode.Perm())
}

func isCurrent(root *os.Root, e resourcetype.TreeEntry, info fs.FileInfo) bool {
	switch {
	case e.IsDir():
		return info.IsDir()
	case e.Link != "":
		target, _ := root.Readlink(e.Path)
		return target == e.Link
	}

	return info.Mode() == e.Mode.Perm() && digestOf(root, e.Path) == e.Digest
}

// replaceFile writes a file through a temporary name, so that it is never incomplete.
func replaceFile(root *os.Root, name string, content []byte, mode fs.FileMode) error {
	const temporary = ".muster-new"
	if err := root.WriteFile(temporary, content, 0o600); err != nil {
		return err
	}

	if err := root.Chmod(temporary, mode); err != nil {
		return err
	}

	return root.Rename(temporary, name)
}

// digestOf returns the SHA-256 of a regular file, or a string that equals no digest.
func digestOf(root *os.Root, name string) string {
	const unreadable = "unreadable"
	if info, err := root.Lstat(name); err != nil || !info.Mode().IsRegular() {
		return unreadable
	}

	file, err := root.Open(name)
	if err != nil {
		return unreadable
	}

	defer file.Close()

	hash := sha256.New()
	if _, err := io.Copy(hash, file); err != nil {
		return unreadable
	}

	return hex.EncodeToString(hash.Sum(nil))
}

// removeTree removes the directory of a tree, unless the agent has not created it or another playbook uses it. id is
// the playbook that no longer needs it. Files that tasks have put there stay, such as generated passwords.
func (c *Type) removeTree(dir, id string) error {
	if _, err := c.machine.Lstat(path.Join(dir, treeMarker)); err != nil || c.isTreeShared(dir, id) {
		return nil // a directory without a marker is not the agent's
	}

	parent, err := c.machine.OpenRoot(path.Dir(dir))
	if err != nil {
		return err
	}

	defer parent.Close()

	root, err := c.machine.OpenRoot(dir)
	if err != nil {
		return err
	}

	defer root.Close()

	if err := errors.Join(removeFormerEntries(root, nil), root.RemoveAll(rolesPlaybook)); err != nil {
		return err
	}

	left, err := fs.ReadDir(root.FS(), ".")
	if err != nil {
		return err
	}

	// The marker stays with the other files, so that the playbook can be installed again.
	if len(left) > 1 {
		return replaceFile(root, treeMarker, []byte("[]"), 0o600)
	}

	return parent.RemoveAll(path.Base(dir))
}
