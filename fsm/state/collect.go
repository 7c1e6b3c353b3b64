package state

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"
)

// Garbage collection of contents takes two steps, so that it cannot delete content that a concurrent commit starts to
// reference. The first step marks the content as unreferenced and records the time. A later collection deletes the
// content if the mark is old enough and there is still no reference. A commit that references marked content reads the
// mark and deletes it, so it conflicts with a commit that deletes the content.
//
// Referencing unmarked content records no read of that content, because one transaction may reference thousands of
// contents. That is safe because deletion happens long after marking. In case the transaction's view is older than
// that, it also reads a row in tableCollected that every deletion writes, and conflicts on that row.
//
// A row references content if its value contains the content's digest, and any 64 hex digits are treated as a possible
// digest. Tables therefore don't have to declare where they keep digests, and rows of unknown tables count too. Only
// encrypted rows of the content's own domain count.

// tableUnreferenced holds the marks. A mark's key is the content's key, or the common prefix of an incomplete upload's
// chunks. Its value is the leader's time in Unix seconds.
const tableUnreferenced = "_unreferenced"

// tableCollected holds two rows: the time of the last deletion, and when the next collection is due.
const (
	tableCollected = "_collected"
	lastCollection = "last"
	nextCollection = "next"
)

const digestLen = 64

// The numbers of rows that one commit of the garbage collector may delete, and of marks that it may write. Content of
// MaxContent bytes has 513 rows.
const (
	collectRows  = 600
	collectMarks = 200
)

// Collected is the result of CollectContents. It counts contents and incomplete uploads.
type Collected struct {
	Marked  int // newly marked as unreferenced
	Deleted int
}

// keepContent deletes the mark of an existing content, because the transaction references it.
func keepContent(tx *Tx, key string) {
	if tx.row(tableUnreferenced, key) != nil {
		tx.pending(tableUnreferenced, key).rec = nil
	}
}

// NextCollection returns the time that PutNextCollection has stored, or the zero time.
func NextCollection(r Reader) time.Time {
	if rec := r.row(tableCollected, nextCollection); rec != nil {
		return markTime(rec)
	}

	return time.Time{}
}

// PutNextCollection stores when CollectContents is due again, for the next leader.
func PutNextCollection(tx *Tx, due time.Time) error {
	return putRaw(tx, tableCollected, nextCollection, binary.AppendVarint(nil, due.Unix()))
}

// CollectContents marks the contents that no row of the view references, and deletes those that have been marked for
// longer than age. It uses bounded memory and small commits, and pauses while other commits arrive. After an error, the
// next call picks up the remaining work.
func CollectContents(ctx context.Context, u Updater, v *View, age time.Duration) (Collected, error) {
	return collectContents(ctx, u, v, age, sweepContents)
}

// collectContents implements CollectContents. It runs as many sweeps as it takes to cover all contents, with up to most
// contents in each, and then collects abandoned uploads.
func collectContents(ctx context.Context, u Updater, v *View, age time.Duration, most int) (Collected, error) {
	c := &collection{u: u, v: v, age: age, scan: newScan(v)}
	for s := newSweep(c.scan, most); ; s.next() {
		if err := s.findReferences(ctx); err != nil {
			return c.done, err
		}

		if err := c.collectHeads(ctx, s); err != nil {
			return c.done, err
		}

		if s.last() {
			break
		}
	}

	if err := c.collectUploads(ctx); err != nil {
		return c.done, err
	}

	err := c.flush(ctx)
	return c.done, err
}

// collection gathers what the next commit of CollectContents writes.
type collection struct {
	u    Updater
	v    *View
	age  time.Duration
	scan *scan
	done Collected

	mark, unmark []string
	remove       []garbage
	rows         int // number of rows that deleting remove will write
}

// garbage is stored content or an incomplete upload that nothing references.
type garbage struct {
	key    string
	nonce  string // identifies the upload; set only for complete content
	chunks []string
}

// isContent reports whether key names complete content, as opposed to the chunks of an upload.
func isContent(key string) bool { return !strings.Contains(key, "/") }

// collectHeads garbage-collects the contents (stored file data) that the sweep s covers, after s has found their
// references. Each content has one head row, and may have chunk rows. collectHeads marks unreferenced contents, or
// deletes them if their mark is old enough, and then removes the marks that no longer apply. Changes are queued in c
// and committed whenever a commit is full, so the caller must flush the remainder.
func (c *collection) collectHeads(ctx context.Context, s *sweep) error {
	err := c.scan.eachHead(ctx, func(key string, head contentHead) error {
		// A sweep covers only as many contents as fit in memory. The others are left to another sweep.
		if referenced, covered := s.referenced(key, head); referenced || !covered {
			return nil
		}

		g := garbage{key: key, nonce: head.nonce}
		for n := range head.chunks {
			g.chunks = append(g.chunks, head.chunkKey(key, n))
		}

		return c.add(ctx, g)
	})
	if err != nil {
		return err
	}

	return c.scan.rows(ctx, tableUnreferenced+sep, func(mark *record) error {
		stale, err := c.isStale(ctx, s, mark.key)
		if err != nil || !stale {
			return err
		}

		c.unmark = append(c.unmark, mark.key)
		if len(c.unmark) < collectMarks {
			return nil
		}

		return c.flush(ctx)
	})
}

// isStale reports whether the mark with the given key should be removed, because what it marks is referenced again, no
// longer exists, or is an upload that has completed. The key of an upload's mark has the form "content/nonce".
func (c *collection) isStale(ctx context.Context, s *sweep, key string) (bool, error) {
	content, nonce, upload := strings.Cut(key, "/")
	head, exists, err := c.head(content)
	switch {
	case err != nil:
		return false, err
	case !upload && exists:
		referenced, covered := s.referenced(key, head)
		return referenced && covered, nil
	case !s.last(): // The remaining cases don't depend on references, so check them only once.
		return false, nil
	case !upload || (exists && head.nonce == nonce):
		return true, nil
	}

	hasChunks := false
	err = c.scan.rows(ctx, tableChunks+sep+key+"/", func(*record) error {
		hasChunks = true
		return nil
	})

	return !hasChunks, err
}

func (c *collection) head(key string) (head contentHead, exists bool, err error) {
	rec := c.v.peek(tableContents, key)
	if rec == nil {
		return head, false, nil
	}

	head, err = headOf(c.v, rec)
	return head, true, err
}

// collectUploads marks the chunks of abandoned uploads of file data as garbage, or deletes them if their mark is old
// enough. A chunk's key has the form "content/nonce/number", so the chunks of one upload are adjacent in the scan. They
// are in use if the content's head row has the same nonce.
func (c *collection) collectUploads(ctx context.Context) error {
	// g collects the chunks of one upload. finishUpload queues them unless they are in use.
	var g garbage
	finishUpload := func() error {
		content, nonce, _ := strings.Cut(g.key, "/")
		if head, _, err := c.head(content); err != nil || len(g.chunks) == 0 || head.nonce == nonce {
			return err
		}

		return c.add(ctx, g)
	}

	err := c.scan.rows(ctx, tableChunks+sep, func(rec *record) error {
		if upload := rec.key[:max(strings.LastIndexByte(rec.key, '/'), 0)]; upload != g.key {
			if err := finishUpload(); err != nil {
				return err
			}

			g = garbage{key: upload}
		}

		g.chunks = append(g.chunks, rec.key)
		return nil
	})
	if err != nil {
		return err
	}

	return finishUpload()
}

// add marks garbage, or deletes it if its mark is old enough.
func (c *collection) add(ctx context.Context, g garbage) error {
	mark := c.v.peek(tableUnreferenced, g.key)
	rows := len(g.chunks) + 2
	if len(c.mark) == collectMarks || c.rows+rows >= collectRows { // one more is the row of tableCollected
		if err := c.flush(ctx); err != nil {
			return err
		}
	}

	if mark == nil {
		c.mark = append(c.mark, g.key)
	} else if c.v.Now().Sub(markTime(mark)) > c.age {
		c.remove = append(c.remove, g)
		c.rows += rows
	}

	return nil
}

// flush commits the garbage collector's queued changes and empties the queues. Unreferenced file data is first marked,
// and deleted by a later collection. Marks and deletions go into separate commits, because the size limit of each kind
// assumes that it has a commit to itself.
func (c *collection) flush(ctx context.Context) error {
	if len(c.mark)+len(c.unmark) > 0 {
		err := c.u.Update(ctx, func(tx *Tx) error {
			for _, key := range c.unmark {
				// keepContent deletes the mark.
				keepContent(tx, key)
			}

			return markUnreferenced(tx, c.mark)
		})
		if err != nil {
			return fmt.Errorf("mark unreferenced contents: %w", err)
		}

		c.done.Marked += len(c.mark)
	}

	deleted := 0
	if len(c.remove) > 0 {
		if err := c.u.Update(ctx, func(tx *Tx) error {
			deleted = deleteGarbage(tx, c.remove, c.age)
			return nil
		}); err != nil {
			return fmt.Errorf("delete unreferenced contents: %w", err)
		}

		c.done.Deleted += deleted
	}

	c.mark = nil
	c.unmark = nil
	c.remove = nil
	c.rows = 0
	return nil
}

func markUnreferenced(tx *Tx, keys []string) error {
	for _, key := range keys {
		if tx.row(tableUnreferenced, key) != nil || (isContent(key) && !tx.exists(tableContents, key)) {
			continue
		}

		if err := putRaw(tx, tableUnreferenced, key, binary.AppendVarint(nil, tx.Now().Unix())); err != nil {
			return err
		}
	}

	return nil
}

// markTime returns the time of a mark. An invalid mark gets a time in the far future, so that its content is kept.
func markTime(rec *record) time.Time {
	sec, n := binary.Varint(rec.value)
	if n <= 0 {
		return time.Unix(1<<40, 0)
	}

	return time.Unix(sec, 0)
}

// headOf decrypts and decodes the head row of stored content. It returns the zero value if the content's domain was
// deleted together with its keys.
func headOf(r Reader, rec *record) (contentHead, error) {
	value, err := openValue(r, rec)
	switch {
	case errors.Is(err, errKeyGone):
		return contentHead{}, nil
	case err != nil:
		return contentHead{}, unreadable(err)
	}

	return decodeHead(value)
}

// deleteGarbage deletes the candidates that are still garbage and have been marked for longer than age, and returns
// their number. The candidates were found in an older view, so each one is checked again in tx.
func deleteGarbage(tx *Tx, candidates []garbage, age time.Duration) (deleted int) {
	for _, g := range candidates {
		if !g.canDelete(tx, age) {
			continue
		}

		if isContent(g.key) {
			tx.pending(tableContents, g.key).rec = nil
		}

		for _, chunk := range g.chunks {
			tx.pending(tableChunks, chunk).rec = nil
		}

		tx.pending(tableUnreferenced, g.key).rec = nil
		deleted++
	}

	// Every PutContent reads this row, so a transaction that saw the content before its deletion conflicts.
	if deleted > 0 {
		_ = putRaw(tx, tableCollected, lastCollection, binary.AppendVarint(nil, tx.Now().UnixNano())) // cannot fail
	}

	return deleted
}

// canDelete reports whether g has been marked for longer than age and has not changed since the sweep found it.
func (g garbage) canDelete(tx *Tx, age time.Duration) bool {
	mark := tx.row(tableUnreferenced, g.key)
	if mark == nil || tx.Now().Sub(markTime(mark)) <= age {
		return false // It was referenced after the sweep.
	}

	content, nonce, isUpload := strings.Cut(g.key, "/")
	rec := tx.row(tableContents, content)
	if rec == nil {
		return isUpload
	}

	head, err := headOf(tx, rec)
	if err != nil {
		return false
	}

	if isUpload {
		return head.nonce != nonce // An equal nonce means that the upload has completed.
	}

	return head.nonce == g.nonce // A different nonce means that the content was uploaded again.
}
