// Package filetree converts an application's file tree to and from archives and directories.
//
// The input is untrusted. A tree may contain only regular files, directories and symbolic links, no path or link may
// lead outside it, and its size is limited. A tree never contains a password file of Ansible.
package filetree

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// Limits of a tree in bytes. The number of its entries is limited by model.MaxFiles.
const (
	MaxArchive = 64 << 20 // an archive, before and after decompression
	maxBytes   = 32 << 20 // all files
	maxFile    = 8 << 20
	maxConfig  = 256 << 10 // an ansible.cfg
	maxPath    = 1024
)

// gitDir is the name of a directory that trees omit, so that a checkout does not bring its history and credentials to
// machines.
const gitDir = ".git"

// Tree holds the entries of a file tree and the contents of its files.
type Tree struct {
	Entries  []model.TreeEntry // sorted by path, so each directory comes before what it contains
	Contents map[string][]byte // by digest

	// Passwords has the paths of Ansible's password files that the source had. They are in neither of the other fields.
	Passwords []string
}

// FromEntries returns the tree with the given entries, after the same checks as for an archive. contents must have the
// content of each file by its digest, and the tree shares them.
func FromEntries(entries []model.TreeEntry, contents map[string][]byte) (*Tree, error) {
	b := newBuilder()
	for _, e := range entries {
		mode := e.Mode.Perm()
		open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(contents[e.Digest])), nil }
		if e.IsDir() {
			mode |= fs.ModeDir
		} else if e.Link != "" {
			mode |= fs.ModeSymlink
			open = linkTarget(e.Link, nil)
		}

		if err := b.add(e.Path, mode, open); err != nil {
			return nil, err
		}

		// Drop the builder's copy, or many trees would multiply one content.
		if _, ok := b.contents[e.Digest]; ok {
			b.contents[e.Digest] = contents[e.Digest]
		}
	}

	return b.tree()
}

// builder checks and collects entries.
type builder struct {
	entries  map[string]model.TreeEntry
	given    map[string]bool // other entries are directories that paths imply
	contents map[string][]byte
	size     int
}

func newBuilder() *builder {
	return &builder{entries: map[string]model.TreeEntry{}, given: map[string]bool{}, contents: map[string][]byte{}}
}

func (b *builder) tree() (*Tree, error) {
	if err := b.checkConfigs(); err != nil {
		return nil, err
	}

	passwords := b.removePasswords()
	byPath := func(a, b model.TreeEntry) int { return strings.Compare(a.Path, b.Path) }
	entries := slices.SortedFunc(maps.Values(b.entries), byPath)
	return &Tree{Entries: entries, Contents: b.contents, Passwords: passwords}, nil
}

// add validates one archive or directory entry and adds it to the tree, with a normalized path and mode. It skips the
// root directory and anything in a .git directory, and rejects special files and duplicates. open returns the content
// of a regular file, or the target of a link.
func (b *builder) add(name string, mode fs.FileMode, open func() (io.ReadCloser, error)) error {
	if err := checkPath(name); err != nil {
		return err
	}

	name = path.Clean(name)
	switch {
	case name == "." && mode.IsDir(), slices.Contains(strings.Split(name, "/"), gitDir):
		return nil
	case name == ".":
		return model.Errorf(model.Invalid, "the archive contains a file without a name")
	case !mode.IsDir() && !mode.IsRegular() && mode.Type() != fs.ModeSymlink:
		return model.Errorf(model.Invalid,
			"%q is a device, pipe or socket, but a tree has only files and directories: leave it out", name)
	case b.given[name]:
		return model.Errorf(model.Invalid, "%q is there twice: keep one", name)
	}

	b.given[name] = true
	if mode.Type() == fs.ModeSymlink {
		return b.addLink(name, open)
	}

	// Drop write access for group and others, which only reflects the author's umask. Also drop set-user-ID and similar
	// bits, which must be requested with an explicit mode. The owner always has full access to a directory, and can read a
	// file.
	e := model.TreeEntry{Path: name, Mode: mode&0o755 | 0o700}
	if !mode.IsDir() {
		digest, err := b.read(name, open)
		if err != nil {
			return err
		}

		e.Mode = mode&0o755 | 0o400
		e.Digest = digest
	}

	return b.put(e)
}

// addLink adds a symbolic link, unless it leads outside the tree.
//
// The target is stored in its clean form, which has ".." only at its start. The directories above a link are never
// links themselves, because put refuses that. So the check of the text also applies to a chain of links.
func (b *builder) addLink(name string, open func() (io.ReadCloser, error)) error {
	r, err := open()
	if err != nil {
		return unreadable(name, err)
	}

	defer func() { _ = r.Close() }()

	text, err := io.ReadAll(io.LimitReader(r, maxPath+1))
	if err != nil {
		return unreadable(name, err)
	}

	target := path.Clean(string(text))
	isInside := !path.IsAbs(target) && model.ValidTreePath(path.Join(path.Dir(name), target))
	if !isInside || len(text) > maxPath {
		return model.Errorf(model.Invalid,
			"%q is a symbolic link that leads outside the tree: replace it with a copy, as tar --dereference does", name)
	}

	return b.put(model.TreeEntry{Path: name, Mode: 0o755, Link: target})
}

// linkTarget returns the function with which builder.add reads the target of a link.
func linkTarget(target string, err error) func() (io.ReadCloser, error) {
	return func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(target)), err }
}

// put stores an entry and creates any missing parent directories, which archives may omit.
func (b *builder) put(e model.TreeEntry) error {
	if old, ok := b.entries[e.Path]; ok && old.IsDir() != e.IsDir() {
		return model.Errorf(model.Invalid, "%q is both a file and a directory: keep one", e.Path)
	}

	b.entries[e.Path] = e
	if len(b.entries) > model.MaxFiles {
		return errTooMany()
	}

	dir := path.Dir(e.Path)
	if above, ok := b.entries[dir]; dir == "." || (ok && above.IsDir()) {
		return nil
	}

	return b.put(model.TreeEntry{Path: dir, Mode: 0o755})
}

func errTooMany() error {
	return model.Errorf(model.TooLarge, "the tree has more than %d files and directories: make a package of it",
		model.MaxFiles)
}

// read stores a file's content and returns its digest. It enforces the size limits on the bytes it reads, because an
// archive can lie about sizes.
func (b *builder) read(name string, open func() (io.ReadCloser, error)) (string, error) {
	r, err := open()
	if err != nil {
		return "", unreadable(name, err)
	}

	defer func() { _ = r.Close() }()

	content, err := io.ReadAll(io.LimitReader(r, maxFile+1))
	b.size += len(content)
	switch {
	case err != nil:
		return "", unreadable(name, err)
	case len(content) > maxFile:
		return "", model.Errorf(model.TooLarge, "%q has more than %d bytes: leave it out, or make a package of it",
			name, maxFile)
	case b.size > maxBytes:
		return "", model.Errorf(model.TooLarge,
			"with %q the files of the tree have more than %d bytes: split the tree, or make a package of it", name, maxBytes)
	}

	sum := sha256.Sum256(content)
	digest := hex.EncodeToString(sum[:])
	b.contents[digest] = content
	return digest, nil
}

func unreadable(name string, err error) error {
	return model.Errorf(model.Invalid, "%q cannot be read: %v", name, err)
}

// checkPath rejects a path that is too long, leads outside the tree, or contains characters that are unsafe to display.
func checkPath(name string) error {
	switch {
	case len(name) > 2*maxPath || len(path.Clean(name)) > maxPath: // cleaning would hide millions of slashes
		return model.Errorf(model.Invalid, "the path that begins with %.60q has %d bytes: shorten it to %d",
			name, len(name), maxPath)
	case path.IsAbs(name) || slices.Contains(strings.Split(strings.ReplaceAll(name, `\`, "/"), "/"), ".."):
		return model.Errorf(model.Invalid,
			"%.200q is absolute or contains \"..\": pack paths inside the tree, as tar -C DIR . does", name)
	case !model.ValidTreePath(path.Clean(name)):
		return model.Errorf(model.Invalid, "the name %.200q is not UTF-8 or contains a control character: rename it", name)
	}

	return nil
}
