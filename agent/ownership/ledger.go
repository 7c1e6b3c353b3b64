// Package ownership records the state in which the agent found each resource, so that it can restore that state when
// the resource is no longer managed. Giving up a resource in this way is called releasing it. DESIGN.md explains the
// rules.
package ownership

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/atomicfile"
)

// Files in the ledger's directory. All others are copies, named by their digests.
const (
	recordsFile = "records"
	tempFile    = "new"
)

// key identifies a resource.
type key struct {
	Type string `json:"collection"`
	ID   string `json:"id"`
}

func keyOf(resourceType, id string) key {
	if resourceType == "services" {
		id = strings.TrimSuffix(id, ".service")
	}

	return key{resourceType, id}
}

// record is one line of the file. A later line for the same resource replaces it.
type record struct {
	key
	resource.History
	Order string `json:"order"` // that made the record
	// Undeclared marks a resource that no application declares: a parent directory, or a resource that was still in use
	// when it was released.
	Undeclared bool `json:"undeclared,omitempty"`

	Memberships memberships            `json:"memberships,omitzero"`
	Attributes  map[string]declaration `json:"attributes,omitempty"`
	// ApplicationNames has the names under which Memberships and Attributes list applications, by ID.
	ApplicationNames map[string]string `json:"applicationNames,omitempty"`
}

// Ledger stores the original states of resources in a directory: one record per resource, and copies of original file
// contents. One goroutine may change it while others read.
type Ledger struct {
	dir      string
	pending  []key    // records that are not in the file yet
	unsynced []string // copies that are not on disk yet
	rewrite  bool     // the file has lines that no longer count, or a torn end
	missing  bool     // there is no file yet
	garbage  bool     // there may be copies without a record

	mu      sync.Mutex
	records map[key]*record
}

// Open reads the ledger in dir. The directory is created later, with the first record. Damaged records are logged and
// ignored, so their resources will stay on the machine when they are released.
func Open(dir string, log *slog.Logger) (*Ledger, error) {
	l := &Ledger{dir: dir, records: map[key]*record{}, garbage: true}
	data, err := os.ReadFile(l.path(recordsFile))
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
		l.missing = true
	}

	if err != nil {
		return nil, fmt.Errorf("read the original state of resources: %w", err)
	}

	for line := range bytes.Lines(data) {
		r, ok := decode(line)
		if !ok {
			log.Warn("ignored an incomplete or damaged record of the original state of a resource", "file", l.path(recordsFile))
			l.rewrite = true
			continue
		}

		l.records[r.key] = r
	}

	return l, nil
}

func (l *Ledger) path(name string) string { return filepath.Join(l.dir, name) }

// appendLine appends the CRC-32 of a record's JSON, and the JSON.
func appendLine(to, body []byte) []byte {
	return fmt.Appendf(to, "%08x %s\n", crc32.ChecksumIEEE(body), body)
}

func decode(line []byte) (*record, bool) {
	_, body, _ := bytes.Cut(bytes.TrimSuffix(line, []byte("\n")), []byte(" "))
	r := &record{}
	return r, bytes.Equal(appendLine(nil, body), line) && json.Unmarshal(body, r) == nil
}

func (l *Ledger) get(k key) (record, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r := l.records[k]; r != nil {
		return *r, true
	}

	return record{key: k}, false
}

// Original returns a resource as the agent found it. It is zero without a record.
func (l *Ledger) Original(resourceType, id string) resource.Original {
	r, _ := l.get(keyOf(resourceType, id))
	return r.Original
}

// Has reports whether the agent has recorded a resource in order to manage it.
func (l *Ledger) Has(resourceType, id string) bool {
	_, ok := l.get(keyOf(resourceType, id))
	return ok
}

func (l *Ledger) put(r record) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.records[r.key] = &r
	l.pending = append(l.pending, r.key)
}

func (l *Ledger) delete(k key) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.records[k] != nil {
		delete(l.records, k)
		l.rewrite = true
		l.garbage = true
	}
}

// list returns the sorted ids of a resource type's records.
func (l *Ledger) list(resourceType string) (ids []string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for k := range l.records {
		if k.Type == resourceType {
			ids = append(ids, k.ID)
		}
	}

	slices.Sort(ids)
	return ids
}

// Keep implements resource.Copies. It saves the original content of a file that the agent is about to change, so that
// an uninstall can restore it, and returns its SHA-256. The copy is durable after the next Sync.
func (l *Ledger) Keep(content io.Reader) (string, error) {
	if err := os.MkdirAll(l.dir, 0o700); err != nil {
		return "", err
	}

	f, err := os.OpenFile(l.path(tempFile), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return "", err
	}

	defer os.Remove(f.Name())

	// sparseWriter skips zeros, so Truncate must set the size in case the content ends with them.
	sum := sha256.New()
	size, err := io.Copy(io.MultiWriter(sparseWriter{f}, sum), content)
	if err = errors.Join(err, f.Truncate(size), f.Close()); err != nil {
		return "", err
	}

	digest := hex.EncodeToString(sum.Sum(nil))
	l.unsynced = append(l.unsynced, digest)
	l.garbage = true // no record refers to the copy yet

	// Keep an intact copy that already exists. Another record relies on it, and a power failure could damage an unsynced
	// replacement.
	if _, err := l.Copy(digest); err == nil {
		return digest, nil
	}

	return digest, os.Rename(f.Name(), l.path(digest))
}

// sparseWriter leaves holes in place of zeros. Otherwise a user could fill the agent's disk with copies of sparse
// files.
type sparseWriter struct{ file *os.File }

// Write implements io.Writer.
func (w sparseWriter) Write(p []byte) (int, error) {
	if bytes.Count(p, []byte{0}) < len(p) {
		return w.file.Write(p)
	}

	_, err := w.file.Seek(int64(len(p)), io.SeekCurrent)
	return len(p), err
}

// Copy implements resource.Copies.
func (l *Ledger) Copy(digest string) ([]byte, error) {
	if err := wire.CheckDigest(digest); err != nil {
		return nil, err
	}

	data, err := os.ReadFile(l.path(digest))
	if err != nil {
		return nil, fmt.Errorf("read the copy of the original: %w", err)
	}

	if wire.Digest(data) != digest {
		return nil, fmt.Errorf("read the copy of the original: %s is damaged", l.path(digest))
	}

	return data, nil
}

// Sync writes what has changed: first the copies, then the records that name them. It may be repeated after an error.
func (l *Ledger) Sync() error {
	if len(l.pending) == 0 && !l.rewrite {
		return nil
	}

	l.rewrite = l.rewrite || l.missing
	l.missing = false
	err := l.writePending()
	l.rewrite = err != nil
	if err != nil {
		return fmt.Errorf("record the original state of resources: %w", err)
	}

	l.pending = nil
	l.unsynced = nil
	return nil
}

// writePending makes the copies durable before the records that refer to them.
func (l *Ledger) writePending() error {
	if err := errors.Join(os.MkdirAll(l.dir, 0o700), l.syncCopies()); err != nil {
		return err
	}

	return l.writeRecords()
}

// manyCopies is the number of copies from which one sync of the file system is faster than one for each.
const manyCopies = 100

func (l *Ledger) syncCopies() error {
	if len(l.unsynced) == 0 {
		return nil
	}

	if len(l.unsynced) >= manyCopies {
		return flush(l.dir, unix.Syncfs)
	}

	for _, digest := range l.unsynced {
		if err := flush(l.path(digest), unix.Fsync); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	return flush(l.dir, unix.Fsync)
}

func flush(name string, sync func(fd int) error) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}

	return errors.Join(sync(int(f.Fd())), f.Close())
}

// writeRecords appends the pending records to the file and syncs it. If l.rewrite is set, as after a deletion or a
// failed write, it atomically replaces the file with all current records instead.
func (l *Ledger) writeRecords() error {
	keys := l.pending
	if l.rewrite {
		keys = slices.Collect(maps.Keys(l.records))
	}

	var data []byte
	for _, k := range keys {
		body, err := json.Marshal(l.records[k])
		if err != nil {
			return err
		}

		data = appendLine(data, body)
	}

	if l.rewrite {
		if err := atomicfile.Write(l.path(recordsFile), data); err != nil {
			return err
		}

		return atomicfile.SyncDir(filepath.Dir(l.dir)) // l.dir itself may be new
	}

	f, err := os.OpenFile(l.path(recordsFile), os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}

	_, err = f.Write(data)
	return errors.Join(err, f.Sync(), f.Close())
}

// Collect deletes the copies that no record names. Call it after Sync.
func (l *Ledger) Collect() error {
	if !l.garbage || l.missing {
		return nil
	}

	keep := map[string]bool{recordsFile: true}
	for _, r := range l.records {
		keep[r.Copy] = true
	}

	entries, err := os.ReadDir(l.dir)
	for _, e := range entries {
		if !keep[e.Name()] {
			err = errors.Join(err, os.Remove(l.path(e.Name())))
		}
	}

	l.garbage = err != nil
	l.unsynced = nil
	return err
}
