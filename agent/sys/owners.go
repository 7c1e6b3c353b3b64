package sys

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/internal/atomicfile"
)

// A new version of a file inherits the owner, group and mode that aren't declared. But a file that a user has planted
// looks just like one that a service has always owned. So where users can plant files, the agent keeps a note of the
// attributes, and prefers it as soon as the file is no longer the one that it wrote or took over.

// ownersDir is the directory of the notes, below Options.State.
const ownersDir = "owners"

// access is the owner, group and mode of a file.
type access struct {
	UID  uint32 `json:"uid"`
	GID  uint32 `json:"gid"`
	Perm uint32 `json:"perm"`
}

// intersect returns a without the access that other denies. If the owners or the groups differ, root takes their place.
func (a access) intersect(other access) access {
	if a.UID != other.UID {
		a.UID = 0
	}

	if a.GID != other.GID {
		a.GID = 0
	}

	a.Perm &^= 0o077 &^ other.Perm
	return a
}

// ownerNote has the attributes that a file passes on if it is replaced or deleted.
type ownerNote struct {
	access
	// Narrowed takes precedence if the agent has changed the attributes since. It lacks the access that the change has
	// removed. It also lacks any that the change has added, which must not outlast a rollback.
	Narrowed *access `json:"narrowed,omitempty"`
	// Handle identifies the file that the agent wrote or took over. It is nil if the file system has no handles.
	Handle []byte `json:"handle"`
}

// isSameFile reports whether two notes are known to describe one file.
func (n *ownerNote) isSameFile(other *ownerNote) bool {
	return n.Handle != nil && bytes.Equal(n.Handle, other.Handle)
}

// inherited returns the attributes that the file passes on.
func (n *ownerNote) inherited() access { return *cmp.Or(n.Narrowed, &n.access) }

// narrowTo notes that the agent assigns the attributes a to the noted file.
func (n *ownerNote) narrowTo(a access) {
	n.Narrowed = nil
	if narrowed := n.intersect(a); narrowed != n.access {
		n.Narrowed = &narrowed
	}
}

// isBinding reports whether a note, which may be nil, overrules a file that has replaced the noted one in dir. A user
// gains nothing by replacing their own file.
func (n *ownerNote) isBinding(dir directory) bool {
	hasOneWriter := !isTrusted(dir.uid) && dir.shared.top == "" && !dir.hasOtherWriters()
	return n != nil && (!hasOneWriter || n.inherited().UID != dir.uid)
}

// describeOwnerAt is like describeOwner, for the entry base of the open directory dir. The entry may be missing.
func describeOwnerAt(dir int, base string) (*ownerNote, error) {
	fd, err := unix.Openat(dir, base, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, UnlessMissing(err)
	}

	defer unix.Close(fd) //nolint:errcheck // nothing was written
	return describeOwner(fd)
}

// describeOwner returns the note for an open file, or nil if that is not a regular file.
func describeOwner(fd int) (*ownerNote, error) {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil || st.Mode&unix.S_IFMT != unix.S_IFREG {
		return nil, err
	}

	// An inode number would not do, because the next file gets the number of a deleted one.
	note := &ownerNote{access: access{UID: st.Uid, GID: st.Gid, Perm: st.Mode & 0o7777}}
	if handle, _, err := unix.NameToHandleAt(fd, "", unix.AT_EMPTY_PATH); err == nil {
		note.Handle = handle.Bytes()
	}

	return note, nil
}

// UpdateFile is like WriteFile, for a file that may inherit attributes. choose returns the attributes of the new
// version. It receives the owner, group and mode to inherit, or nil for a new file.
//
// Calls for one name must not overlap. A rollback uses RestoreFile instead, because it may bring back a planted file.
func (m *Machine) UpdateFile(name string, content []byte, choose func(previous *Info) (Attr, error)) error {
	return m.inDir(path.Dir(name), func(dir directory) error {
		w := m.newWriter(dir, name)
		note, err := w.findPrevious(dir)
		if err != nil {
			return fmt.Errorf("find the owner of %s: %w", name, err)
		}

		var previous *Info
		if note != nil {
			inherited := note.inherited()
			previous = &Info{UID: inherited.UID, GID: inherited.GID, Perm: inherited.Perm}
		}

		attr, err := choose(previous)
		if err != nil {
			return err
		}

		w.beforeRename = func(fd int) error { return m.noteOwner(dir, name, fd, note) }
		return w.writeOrDiscard(content, attr)
	})
}

// RestoreFile is like WriteFile, for an earlier version of a file. If that undoes the agent's last change of the
// attributes, later versions no longer inherit that change.
func (m *Machine) RestoreFile(name string, content []byte, a Attr) error {
	return m.inDir(path.Dir(name), func(dir directory) error {
		// The file must be restored even if its note is unreadable. The next UpdateFile reports that.
		noted, _ := m.readOwner(name)
		current, _ := describeOwnerAt(dir.fd, path.Base(name))
		if err := m.newWriter(dir, name).writeOrDiscard(content, a); err != nil {
			return err
		}

		if noted == nil || noted.Narrowed == nil || current == nil || !noted.isSameFile(current) {
			return nil
		}

		if noted.access != (access{UID: uint32(a.UID), GID: uint32(a.GID), Perm: a.Perm}) {
			return nil
		}

		noted.Narrowed = nil
		return m.storeOwner(name, noted)
	})
}

// RememberOwner notes the attributes of a file that the agent manages without writing it, for a later UpdateFile. It
// ignores a missing file, and one that has replaced the noted file. It must not overlap with other calls for the name.
func (m *Machine) RememberOwner(ctx context.Context, name string) error {
	if m.state == "" {
		return nil
	}

	err := m.readingOpener(ctx)(path.Dir(name), func(dir directory) error {
		if !dir.isPlantable() {
			return nil
		}

		current, err := describeOwnerAt(dir.fd, path.Base(name))
		if current == nil {
			return err
		}

		noted, err := m.readOwner(name)
		if err != nil {
			return err
		}

		isReplaced := noted.isBinding(dir) && !noted.isSameFile(current)
		isUnchanged := noted != nil && noted.Narrowed == nil && noted.access == current.access
		if isReplaced || isUnchanged {
			return nil
		}

		return m.storeOwner(name, current)
	})
	if UnlessMissing(err) != nil {
		return fmt.Errorf("note the owner of %s: %w", name, err)
	}

	return nil
}

// noteChange updates the note of the open file fd, which is name in dir, before the agent changes its attributes in
// place. It does nothing for a file without a note.
func (m *Machine) noteChange(dir directory, name string, fd int, change func(*access)) error {
	if !dir.isPlantable() {
		return nil
	}

	noted, err := m.readOwner(name)
	if noted == nil {
		return err
	}

	current, err := describeOwner(fd)
	if current == nil {
		return err
	}

	if !noted.isBinding(dir) {
		noted = current
	}

	changed := current.access
	change(&changed)

	// The file may be planted, so nothing that happens to it may bring back access.
	if !noted.isSameFile(current) {
		changed = noted.inherited()
		change(&changed)
		changed = changed.intersect(noted.inherited())
	}

	noted.narrowTo(changed)
	return m.storeOwner(name, noted)
}

// findPrevious returns the attributes to inherit, or nil. It sets w.isReplaced if they are not the existing file's.
func (w *writer) findPrevious(dir directory) (*ownerNote, error) {
	noted, err := w.m.readOwner(w.name)
	if err != nil {
		return nil, err
	}

	if !noted.isBinding(dir) {
		noted = nil
	}

	w.isReplaced = noted != nil
	current, err := describeOwnerAt(w.dir, w.base)
	if current == nil {
		return noted, err
	}

	if noted != nil && !noted.isSameFile(current) {
		return noted, nil
	}

	// Only root and the file's owner can have changed the attributes.
	w.isReplaced = false
	return current, nil
}

func (m *Machine) ownerPath(name string) string {
	return filepath.Join(m.state, ownersDir, fmt.Sprintf("%x", sha256.Sum256([]byte(name))))
}

// readOwner returns the note of a file, or nil.
func (m *Machine) readOwner(name string) (*ownerNote, error) {
	if m.state == "" {
		return nil, nil
	}

	data, err := os.ReadFile(m.ownerPath(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}

	note := new(ownerNote)
	if err := json.Unmarshal(data, note); err != nil {
		return nil, fmt.Errorf("%s is damaged; review the file's owner, and delete this note: %w", m.ownerPath(name), err)
	}

	return note, nil
}

// noteOwner stores the note for the open file fd, which is about to become name in dir. previous is nil for a new file.
func (m *Machine) noteOwner(dir directory, name string, fd int, previous *ownerNote) error {
	if m.state == "" || !dir.isPlantable() {
		return m.ForgetOwner(name)
	}

	note, err := describeOwner(fd)
	if err != nil {
		return err
	}

	if previous != nil {
		written := note.access
		note.access = previous.inherited()
		note.narrowTo(written)
	}

	return m.storeOwner(name, note)
}

// storeOwner replaces the note of the file name.
func (m *Machine) storeOwner(name string, note *ownerNote) error {
	data, err := json.Marshal(note)
	if err != nil {
		return err
	}

	if err := os.MkdirAll(filepath.Join(m.state, ownersDir), 0o700); err != nil {
		return err
	}

	return atomicfile.Write(m.ownerPath(name), data)
}

// ForgetOwner deletes the note about a file. Call it when the agent no longer manages the file.
func (m *Machine) ForgetOwner(name string) error {
	if m.state == "" {
		return nil
	}

	return UnlessMissing(os.Remove(m.ownerPath(name)))
}

// CheckNotOpened returns ErrUnsafePath if the file name, which has the attributes a, may have readers that its previous
// version didn't have.
func CheckNotOpened(name string, a Attr, previous Info) error {
	hasOtherOwner := a.UID != int(previous.UID) && !isTrusted(uint32(a.UID))
	hasOtherGroup := a.GID != int(previous.GID) && a.Perm&unix.S_IRGRP != 0
	hasWiderMode := a.Perm&^previous.Perm&(unix.S_IRGRP|unix.S_IROTH) != 0
	if previous.isPublic() || (!hasOtherOwner && !hasOtherGroup && !hasWiderMode) {
		return nil
	}

	return fmt.Errorf("%w: %s was replaced by a file that other users can read; "+
		"review it, and delete it or restore owner %d, group %d and mode %04o",
		ErrUnsafePath, name, previous.UID, previous.GID, previous.Perm)
}
