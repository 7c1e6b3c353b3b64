package state

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"
)

// Garbage collection of contents takes two steps, so that a commit that starts to reference a content cannot lose it.
// First the collection marks a content as unreferenced, with the time. A commit that references an existing content
// reads this mark and deletes it, so it conflicts with a commit of the collection that sets the mark or deletes the
// content. The collection deletes a content once its mark is old enough and still no row references it.
//
// A reference to a content without a mark reads nothing that conflicts, since a transaction may refer to thousands: the
// content is deleted only a long time after it was marked. Should a node have lagged behind for so long, the row
// tableCollected conflicts, which each deletion writes.
//
// A row references a content if its value contains the content's digest: any 64 hex digits may be one. So tables need
// not declare where they keep digests, and rows of unknown tables count too. Only encrypted rows of the content's own
// domain count.

// tableUnreferenced holds the marks. The key is that of the content, or the prefix of an incomplete upload's chunks.
// The value is the leader's time in Unix seconds.
const tableUnreferenced = "_unreferenced"

// tableCollected holds two rows: the time of the last deletion, and when the next collection is due.
const (
	tableCollected = "_collected"
	lastCollection = "last"
	nextCollection = "next"
)

const digestLen = 64

// Limits for one commit of the collection: deleted rows (a content of MaxContent bytes has 513), and marks.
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
// longer than age. Its memory and its commits are of limited size, and it pauses while other commits arrive. After an
// error, the next call continues.
func CollectContents(ctx context.Context, u Updater, v *View, age time.Duration) (Collected, error) {
	return collectContents(ctx, u, v, age, sweepContents)
}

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
	rows         int // that the deletion of remove writes
}

// garbage is a content or an incomplete upload that nothing references.
type garbage struct {
	key    string
	nonce  string // of a content
	chunks []string
}

// isContent reports whether a key is that of a content, not of an upload's chunks.
func isContent(key string) bool { return !strings.Contains(key, "/") }

// collectHeads marks, deletes and unmarks the contents that a sweep covers.
func (c *collection) collectHeads(ctx context.Context, s *sweep) error {
	err := c.scan.eachHead(ctx, func(key string, head contentHead) error {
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

// isStale reports whether the mark with a key belongs to something that is referenced or does not exist.
func (c *collection) isStale(ctx context.Context, s *sweep, key string) (bool, error) {
	content, nonce, upload := strings.Cut(key, "/")
	head, exists, err := c.head(content)
	switch {
	case err != nil:
		return false, err
	case !upload && exists:
		referenced, covered := s.referenced(key, head)
		return referenced && covered, nil
	case !s.last(): // the other cases need no sweep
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

// collectUploads marks and deletes the chunks that belong to no content.
func (c *collection) collectUploads(ctx context.Context) error {
	var g garbage
	end := func() error {
		content, nonce, _ := strings.Cut(g.key, "/")
		if head, _, err := c.head(content); err != nil || len(g.chunks) == 0 || head.nonce == nonce {
			return err
		}

		return c.add(ctx, g)
	}

	err := c.scan.rows(ctx, tableChunks+sep, func(rec *record) error {
		if upload := rec.key[:max(strings.LastIndexByte(rec.key, '/'), 0)]; upload != g.key {
			if err := end(); err != nil {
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

	return end()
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
		c.rows = c.rows + rows
	}

	return nil
}

// flush commits what was gathered.
func (c *collection) flush(ctx context.Context) error {
	if len(c.mark)+len(c.unmark) > 0 {
		err := c.u.Update(ctx, func(tx *Tx) error {
			for _, key := range c.unmark {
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

// headOf decodes the head of a content. It returns the zero value if the content's domain was deleted with its keys.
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

// deleteGarbage deletes the contents and uploads that have not changed since the sweep and were marked for longer than
// age. It returns their number.
func deleteGarbage(tx *Tx, all []garbage, age time.Duration) (deleted int) {
	for _, g := range all {
		key := g.key
		mark := tx.row(tableUnreferenced, key)
		if mark == nil || tx.Now().Sub(markTime(mark)) <= age {
			continue // referenced since
		}

		digest, nonce, part := strings.Cut(key, "/")
		rec := tx.row(tableContents, digest)
		var head contentHead
		if rec != nil {
			var err error
			if head, err = headOf(tx, rec); err != nil {
				continue
			}
		}

		switch {
		case part && rec != nil && head.nonce == nonce: // the upload was completed
			continue
		case !part && (rec == nil || head.nonce != g.nonce): // uploaded again
			continue
		case !part:
			tx.pending(tableContents, digest).rec = nil
		}

		for _, p := range g.chunks {
			tx.pending(tableChunks, p).rec = nil
		}

		tx.pending(tableUnreferenced, key).rec = nil
		deleted++
	}

	if deleted > 0 {
		_ = putRaw(tx, tableCollected, lastCollection, binary.AppendVarint(nil, tx.Now().UnixNano())) // cannot fail
	}

	return deleted
}
