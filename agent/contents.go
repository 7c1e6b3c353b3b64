package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/muster-hq/muster/dispatch/wire"
)

// ReadContent returns a function that reads a downloaded file from an agent's state directory, by digest. Resource
// types use it to get the desired content of files.
func ReadContent(state string) func(digest string) ([]byte, error) {
	return (&contents{dir: filepath.Join(state, contentsDir)}).get
}

// contents stores downloaded catalogs and the contents of managed files, each in a file that is named after its digest.
// The files are not synced to disk, because one that a power failure has damaged can be downloaded again.
type contents struct {
	dir string

	mu      sync.Mutex
	arrived chan struct{}     // closed when something arrives
	closed  map[string]string // orders that the orchestrator has closed, with the reason
}

// openContents opens the directory of contents, and creates it if needed. If verify is set, it deletes the files that
// do not match their digest, as is necessary after a reboot.
func openContents(dir string, verify bool) (*contents, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the directory of contents: %w", err)
	}

	c := &contents{dir: dir, arrived: make(chan struct{}), closed: map[string]string{}}
	if !verify {
		return c, nil
	}

	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("read the directory of contents: %w", err)
	}

	for _, e := range entries {
		if _, err := c.get(e.Name()); err != nil {
			_ = os.Remove(filepath.Join(dir, e.Name())) // it is requested again
		}
	}

	return c, nil
}

// partSuffix is appended to the name of a file whose download is incomplete.
const partSuffix = ".part"

func (c *contents) path(digest string) string { return filepath.Join(c.dir, digest) }

// get returns the content with a digest, after verifying it.
func (c *contents) get(digest string) ([]byte, error) {
	if err := wire.CheckDigest(digest); err != nil {
		return nil, err
	}

	data, err := os.ReadFile(c.path(digest))
	if err != nil {
		return nil, fmt.Errorf("read the content %.12s: %w", digest, err)
	}

	if wire.Digest(data) != digest {
		return nil, fmt.Errorf("the content %.12s is damaged", digest)
	}

	return data, nil
}

// put stores the files and parts of one message, and then wakes the waiting goroutines if any of them was new.
//
// The executor sends a request whenever it wakes. Waking it for each file, or for a duplicate response, would multiply
// the requests until the download of a large tree consists only of duplicates.
func (c *contents) put(parts ...wire.Content) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	hasProgress := false
	defer func() {
		if hasProgress {
			c.signal()
		}
	}()

	for _, p := range parts {
		if err := wire.CheckDigest(p.Digest); err != nil {
			return err
		}

		before := c.storedBytes(p.Digest)
		if err := c.putPart(p); err != nil {
			return err
		}

		hasProgress = hasProgress || c.storedBytes(p.Digest) != before
	}

	return nil
}

// storedBytes returns how much of a file has been downloaded, or -1 if it is complete.
func (c *contents) storedBytes(digest string) int64 {
	if _, err := os.Stat(c.path(digest)); err == nil {
		return -1
	}

	return fileSize(c.path(digest) + partSuffix)
}

// putPart stores p, which is a whole downloaded file or its next part. Data is written to a temporary name until it is
// complete, and is rejected if it does not match its digest. A part that does not continue at the stored offset is
// ignored, because the executor requests what is missing again. The caller holds mu.
func (c *contents) putPart(p wire.Content) error {
	part := c.path(p.Digest) + partSuffix

	// A file that arrives in one piece is verified in memory.
	if p.Offset == 0 && int64(len(p.Data)) == p.Size {
		if wire.Digest(p.Data) != p.Digest {
			return fmt.Errorf("the content %.12s does not have its digest", p.Digest)
		}

		if err := os.WriteFile(part, p.Data, 0o600); err != nil {
			return fmt.Errorf("store downloaded content: %w", err)
		}

		return c.complete(part, p.Digest)
	}

	if p.Offset == 0 {
		_ = os.Remove(part) // discard an earlier incomplete download, if there is one
	}

	if have := fileSize(part); have != p.Offset || len(p.Data) == 0 || p.Offset+int64(len(p.Data)) > p.Size {
		return nil
	}

	if err := appendToFile(part, p.Data); err != nil {
		return fmt.Errorf("store part of a download: %w", err)
	}

	if p.Offset+int64(len(p.Data)) < p.Size {
		return nil
	}

	if err := os.Rename(part, c.path(p.Digest)); err != nil {
		return fmt.Errorf("store downloaded content: %w", err)
	}

	// Reading the assembled file verifies its digest.
	if _, err := c.get(p.Digest); err != nil {
		return errors.Join(err, os.Remove(c.path(p.Digest)))
	}

	return nil
}

func appendToFile(name string, data []byte) error {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}

	_, err = f.Write(data)
	return errors.Join(err, f.Close())
}

// complete renames a fully written file to its digest. The caller holds mu.
func (c *contents) complete(part, digest string) error {
	if err := os.Rename(part, c.path(digest)); err != nil {
		return fmt.Errorf("store downloaded content: %w", err)
	}

	return nil
}

// signal wakes the goroutines that wait for contents. The caller holds mu.
func (c *contents) signal() {
	close(c.arrived)
	c.arrived = make(chan struct{})
}

// wake is like signal, for a caller that does not hold mu.
func (c *contents) wake() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.signal()
}

// changed returns a channel that is closed when something arrives, or an order is closed or canceled.
func (c *contents) changed() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.arrived
}

// close notes that the orchestrator has closed an order.
func (c *contents) close(order, reason string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed[order] = reason
	c.signal()
}

// closeReason returns why the orchestrator has closed an order, or "".
func (c *contents) closeReason(order string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed[order]
}

// fileSize returns the size of a file, or 0 if there is none.
func fileSize(name string) int64 {
	i, err := os.Stat(name)
	if err != nil {
		return 0
	}

	return i.Size()
}

// missing returns the digests that are not stored completely, each with the offset at which its download continues. It
// returns at most wire.MaxMissing of them.
func (c *contents) missing(digests []string) []wire.Missing {
	var out []wire.Missing
	seen := map[string]bool{}
	for _, d := range digests {
		if seen[d] || len(out) == wire.MaxMissing {
			continue
		}

		seen[d] = true
		if _, err := os.Stat(c.path(d)); errors.Is(err, fs.ErrNotExist) {
			out = append(out, wire.Missing{Digest: d, Offset: fileSize(c.path(d) + partSuffix)})
		}
	}

	return out
}

// collect deletes all contents except the digests in keep, and forgets the closed orders.
func (c *contents) collect(keep map[string]bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	clear(c.closed)
	entries, err := os.ReadDir(c.dir)
	if err != nil {
		return fmt.Errorf("read the directory of contents: %w", err)
	}

	for _, e := range entries {
		if name := e.Name(); !keep[strings.TrimSuffix(name, partSuffix)] {
			if err := os.Remove(filepath.Join(c.dir, name)); err != nil {
				return fmt.Errorf("delete unused content: %w", err)
			}
		}
	}

	return nil
}
