package sys

import (
	"bytes"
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

// ownerNote has the attributes that a file passes on if it is replaced or deleted.
type ownerNote struct {
	UID  uint32 `json:"uid"`
	GID  uint32 `json:"gid"`
	Perm uint32 `json:"perm"`
	// Handle identifies the file that the agent wrote or took over. It is nil if the file system has no handles.
	Handle []byte `json:"handle"`
}

// isSameFile reports whether two notes are known to describe one file.
func (n *ownerNote) isSameFile(other *ownerNote) bool {
	return n.Handle != nil && bytes.Equal(n.Handle, other.Handle)
}

func (n *ownerNote) hasSameAttributes(other *ownerNote) bool {
	return n.UID == other.UID && n.GID == other.GID && n.Perm == other.Perm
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
	note := &ownerNote{UID: st.Uid, GID: st.Gid, Perm: st.Mode & 0o7777}
	if handle, _, err := unix.NameToHandleAt(fd, "", unix.AT_EMPTY_PATH); err == nil {
		note.Handle = handle.Bytes()
	}

	return note, nil
}

// UpdateFile is like WriteFile, for a file that may inherit attributes. choose returns the attributes of the new
// version. It receives the owner, group and mode to inherit, or nil for a new file.
//
// Calls for one name must not overlap. A rollback uses WriteFile instead, because it may bring back a planted file.
func (m *Machine) UpdateFile(name string, content []byte, choose func(previous *Info) (Attr, error)) error {
	return m.inDir(path.Dir(name), func(dir directory) error {
		w := m.newWriter(dir, name)
		note, err := w.findPrevious()
		if err != nil {
			return fmt.Errorf("find the owner of %s: %w", name, err)
		}

		var previous *Info
		if note != nil {
			previous = &Info{UID: note.UID, GID: note.GID, Perm: note.Perm}
		}

		attr, err := choose(previous)
		if err != nil {
			return err
		}

		w.beforeRename = func(fd int) error { return m.noteOwner(dir, name, fd, note) }
		return w.writeOrDiscard(content, attr)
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

		if noted != nil && (!noted.isSameFile(current) || noted.hasSameAttributes(current)) {
			return nil
		}

		return m.storeOwner(dir, name, current)
	})
	if UnlessMissing(err) != nil {
		return fmt.Errorf("note the owner of %s: %w", name, err)
	}

	return nil
}

// findPrevious returns the attributes to inherit, or nil. It sets w.isReplaced if they are not the existing file's.
func (w *writer) findPrevious() (*ownerNote, error) {
	noted, err := w.m.readOwner(w.name)
	if err != nil {
		return nil, err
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

	// What this change declares must not outlast its rollback.
	if previous != nil {
		note = &ownerNote{UID: previous.UID, GID: previous.GID, Perm: previous.Perm, Handle: note.Handle}
	}

	return m.storeOwner(dir, name, note)
}

// storeOwner replaces the note of the file name in dir, or deletes it if the file needs none.
func (m *Machine) storeOwner(dir directory, name string, note *ownerNote) error {
	// A user gains nothing by replacing their own file.
	if note.UID == dir.uid && dir.shared.top == "" && !dir.hasOtherWriters() {
		return m.ForgetOwner(name)
	}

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
