package archives

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// member describes a file, directory or link that an archive has unpacked, or the original that it has replaced.
type member struct {
	Type     fs.FileMode `json:",omitempty"`
	Perm     uint32
	UID, GID int    `json:",omitempty"` // -1: any
	Size     int64  `json:",omitempty"`
	Digest   string `json:",omitempty"` // SHA-256 of a file
	Target   string `json:",omitempty"` // of a link
	Modified int64  `json:",omitempty"` // Unix time
	Stamp    stamp  `json:",omitzero"`
	// Shared marks a directory whose owner and mode the archive does not manage: a directory that already existed, the
	// destination, or a parent of the destination.
	Shared bool `json:",omitempty"`
	// Original is what was at the path before. If that was a file, the store has its content.
	Original *member `json:",omitempty"`

	entry int // number of the entry with the content
}

// stamp holds the times of a file. While they stay the same, its content need not be read.
type stamp [2]int64

func stampOf(i sys.Info) stamp { return stamp{i.Modified.UnixNano(), i.Changed.UnixNano()} }

// manifest records what an archive has put on the machine. A member is listed before it is written.
type manifest struct {
	ID          string
	Stated      resourcetype.Archive // without credentials and URL
	Checksum    string               // of the archive, and its name in the store
	Previous    string               // the archive before it, to which a risky change may return
	SourceStamp stamp
	Complete    bool
	Members     map[string]*member // by path
}

// paths returns the sorted paths of members, so that each directory comes before its entries.
func paths(members map[string]*member) []string { return slices.Sorted(maps.Keys(members)) }

// store is a private directory with the manifest of one resource, its archives, and the files that it has replaced.
type store string

const manifestFile = "manifest.json"

func (c *Type) storeOf(id string) store {
	return store(filepath.Join(c.dir, fmt.Sprintf("%.16x", sha256.Sum256([]byte(id)))))
}

func (s store) path(name string) string { return filepath.Join(string(s), name) }

// load returns the manifest, which has no members if nothing is unpacked.
func (s store) load() (*manifest, error) {
	m := &manifest{Members: map[string]*member{}}
	if err := atomicfile.ReadJSON(s.path(manifestFile), m); err != nil {
		return nil, err
	}

	m.Members = convertNames(m.Members, decodeName)
	return m, nil
}

func (s store) save(m *manifest) error {
	stored := *m
	stored.Members = convertNames(m.Members, encodeName)
	data, err := json.Marshal(stored)
	if err != nil {
		return err
	}

	return s.put(bytes.NewReader(data), func() (string, error) { return manifestFile, nil })
}

// put stores content atomically. It calls name for the file's name after it has read all of the content, so the name
// can depend on a hash. If name fails, nothing is stored.
func (s store) put(content io.Reader, name func() (string, error)) error {
	if err := os.MkdirAll(string(s), 0o700); err != nil {
		return err
	}

	f, err := os.OpenFile(s.path("new"), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer atomicfile.Discard(f)

	if _, err := io.Copy(f, content); err != nil {
		return err
	}

	final, err := name()
	if err != nil {
		return err
	}

	return atomicfile.Commit(f, s.path(final))
}

// prune deletes the files in the store that the manifest does not refer to. It ignores errors, because the next change
// tries again.
func (s store) prune() {
	m, err := s.load()
	if err != nil {
		return
	}

	keep := map[string]bool{manifestFile: true, m.Checksum: true, m.Previous: true}
	for _, member := range m.Members {
		if member.Original != nil {
			keep[member.Original.Digest] = true
		}
	}

	entries, _ := os.ReadDir(string(s))
	for _, e := range entries {
		if !keep[e.Name()] {
			_ = os.Remove(s.path(e.Name()))
		}
	}

	_ = os.Remove(string(s)) // if it is empty
}
