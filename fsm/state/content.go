package state

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"weak"

	jsonv2 "github.com/go-json-experiment/json"

	"github.com/muster-hq/muster/fsm/model"
)

// Contents are the bytes of files, stored compressed in two tables: one row for the head (size and number of chunks),
// and the chunks. Rows reference a content by its digest, the SHA-256 of its bytes. Head and chunks are encrypted with
// the key of their domain. Their own keys are derived from the digest with a second key of the domain, so they do not
// reveal what a content is or that two domains store the same one.
const (
	tableContents = "_contents"
	tableChunks   = "_chunks"
	chunkSize     = 128 << 10
	// maxInline is the maximum size of the compressed contents in one commit.
	maxInline = 192 << 10
	// MaxContent is the largest content in bytes, before compression.
	MaxContent = 64 << 20
)

// contentHead is the value of a content's head row.
type contentHead struct {
	size   uint64 // before compression
	chunks uint64
	nonce  string // part of the chunks' keys, as two nodes may upload the same content at once and compress it differently
	digest string
	list   uint64 // 1: the content names others by their digests, which are kept as long as it is
}

func (h contentHead) encode() []byte {
	b := appendText(appendText(binary.AppendUvarint(binary.AppendUvarint(nil, h.size), h.chunks), h.nonce), h.digest)
	return binary.AppendUvarint(b, h.list)
}

func decodeHead(b []byte) (contentHead, error) {
	d := decoder{s: string(b)}
	h := contentHead{size: d.uvarint(), chunks: d.uvarint(), nonce: d.text(), digest: d.text(), list: d.uvarint()}
	if err := d.end(); err != nil {
		return contentHead{}, err
	}

	if h.size > MaxContent || h.chunks > MaxContent/chunkSize+2 || len(h.digest) != digestLen {
		return contentHead{}, fmt.Errorf("%w: a content of %d bytes in %d chunks with the digest %q",
			ErrDecode, h.size, h.chunks, h.digest)
	}

	return h, nil
}

// Digest returns the SHA-256 of a content in hex, by which rows reference it.
func Digest(content []byte) string {
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:])
}

// domainSeparator separates the domain from the name in the key of a content. Neither contains it.
const domainSeparator = "."

// contentDomain returns the domain in the key of a content or of its chunks.
func contentDomain(key string) string {
	domain, _, _ := strings.Cut(key, domainSeparator)
	return domain
}

func isContentTable(table string) bool { return table == tableContents || table == tableChunks }

// contentNameDomain returns the name under which the key that derives a domain's content names is wrapped.
func contentNameDomain(domain string) string { return "content names of " + domain }

// contentKey returns the key of a content's head row.
func contentKey(s *Store, d *DataKeys, digest string) (string, error) {
	names, err := s.keys.dataKey(d.Names, contentNameDomain(d.Domain))
	if err != nil {
		return "", unreadable(err)
	}

	return d.Domain + domainSeparator + names.Name(digest), nil
}

// newContentKey is contentKey for a content that may be new. It creates the domain's keys if there are none.
func (tx *Tx) newContentKey(domain, digest string) (string, error) {
	d, err := tx.dataKeysFor(domain)
	if err != nil {
		return "", err
	}

	return contentKey(tx.store(), d, digest)
}

// newContent is a content that a transaction adds, or an unreferenced one that it keeps, which has no packed bytes.
type newContent struct {
	domain, key string
	head        contentHead
	packed      []byte
}

// PutContent stores a content of a domain within the transaction and returns its digest. It does not write a content
// that already exists. A transaction may add more contents than fit one commit: Run then stores them first, in commits
// of their own, and runs the transaction again. Error: TooLarge beyond MaxContent.
func PutContent(tx *Tx, domain string, content []byte) (digest string, err error) {
	return putContent(tx, domain, content, 0)
}

// PutList is PutContent for a content that names other contents of its domain by their digests. They are kept as long
// as the list is.
func PutList(tx *Tx, domain string, content []byte) (digest string, err error) {
	return putContent(tx, domain, content, 1)
}

func putContent(tx *Tx, domain string, content []byte, list uint64) (digest string, err error) {
	digest = Digest(content)
	key, err := tx.newContentKey(domain, digest)
	if err != nil {
		return "", err
	}

	tx.row(tableCollected, lastCollection)
	if rec := tx.peek(tableContents, key); rec != nil { // not tracked: see collect.go
		if tx.peek(tableUnreferenced, key) != nil {
			tx.contents = append(tx.contents, newContent{domain: domain, key: key, head: contentHead{digest: digest}})
			keepContent(tx, key)
		}

		if list != 0 {
			return digest, markAsList(tx, domain, rec)
		}

		return digest, nil
	}

	packed, err := pack(tx.store(), content)
	if err != nil {
		return "", err
	}

	c := newContent{domain, key, newHead(content, digest), packed}
	c.head.list = list
	tx.contents = append(tx.contents, c)
	return digest, putPacked(tx, c)
}

// markAsList makes an existing content a list. Somebody may have uploaded the same bytes as a file before.
func markAsList(tx *Tx, domain string, rec *record) error {
	head, err := headOf(tx, rec)
	if err != nil || head.list != 0 {
		return err
	}

	head.list = 1
	return putFor(tx, domain, tableContents, rec.key, head.encode())
}

func newHead(content []byte, digest string) contentHead {
	return contentHead{size: uint64(len(content)), nonce: rand.Text(), digest: digest}
}

// putPacked writes the head and the chunks of a compressed content.
func putPacked(tx *Tx, c newContent) error {
	for part := range slices.Chunk(c.packed, chunkSize) {
		if err := putFor(tx, c.domain, tableChunks, c.head.chunkKey(c.key, c.head.chunks), part); err != nil {
			return err
		}

		c.head.chunks++
	}

	return putFor(tx, c.domain, tableContents, c.key, c.head.encode())
}

// contentsError means that a transaction adds more contents than fit one commit. Run stores them first.
type contentsError struct{ contents []newContent }

func (e *contentsError) Error() string {
	return fmt.Sprintf("%d contents do not fit into one commit", len(e.contents))
}

// storeContents stores the contents of a transaction before it runs again, as many in a commit as fit.
func storeContents(ctx context.Context, u Updater, contents []newContent) error {
	for len(contents) > 0 {
		n := 0
		size := 0
		for n < len(contents) && (n == 0 || size+len(contents[n].packed) <= maxInline) {
			size += len(contents[n].packed) + 512 // for keys and ranges
			n++
		}

		batch := contents[:n]
		contents = contents[n:]
		if len(batch[0].packed) > maxInline {
			if err := upload(ctx, u, batch[0]); err != nil {
				return err
			}

			continue
		}

		err := u.Update(ctx, func(tx *Tx) error {
			for _, c := range batch {
				var err error

				// The first transaction may have made the domain's keys.
				if c.key, err = tx.newContentKey(c.domain, c.head.digest); err != nil {
					return err
				}

				if tx.exists(tableContents, c.key) {
					keepContent(tx, c.key)
				} else if len(c.packed) > 0 {
					if err := putPacked(tx, c); err != nil {
						return err
					}
				}
			}

			return nil
		})
		if err != nil {
			return fmt.Errorf("store %d contents before they are referred to: %w", n, err)
		}
	}

	return nil
}

// Updater runs a function as an optimistic transaction. The nodes of a cluster implement it.
type Updater interface {
	Update(ctx context.Context, fn func(tx *Tx) error) error
}

// StageContent uploads a content of up to MaxContent bytes in several commits, before a row references it. The content
// becomes visible as a whole. A row must reference it within the age of CollectContents. StageContent writes nothing if
// the content already exists.
func StageContent(ctx context.Context, u Updater, domain string, content []byte) (digest string, err error) {
	digest = Digest(content)
	var packed []byte
	key := ""
	stored := false
	err = u.Update(ctx, func(tx *Tx) (err error) {
		if key, err = tx.newContentKey(domain, digest); err != nil {
			return err
		}

		stored = tx.exists(tableContents, key)
		if stored {
			keepContent(tx, key)
			return nil
		}

		if err := GrowthRefused(tx); err != nil {
			return err
		}

		packed, err = pack(tx.store(), content)
		return err
	})
	if err != nil || stored {
		return digest, err
	}

	return digest, upload(ctx, u, newContent{domain, key, newHead(content, digest), packed})
}

// upload stores a content in several commits.
func upload(ctx context.Context, u Updater, c newContent) error {
	head := c.head
	err := u.Update(ctx, func(tx *Tx) (err error) {
		c.key, err = tx.newContentKey(c.domain, head.digest)
		return err
	})
	if err != nil {
		return fmt.Errorf("prepare the upload of content %s: %w", head.digest, err)
	}

	for part := range slices.Chunk(c.packed, chunkSize) {
		chunk := head.chunkKey(c.key, head.chunks)
		head.chunks++
		if err := u.Update(ctx, func(tx *Tx) error { return putFor(tx, c.domain, tableChunks, chunk, part) }); err != nil {
			return fmt.Errorf("upload chunk %d of content %s: %w", head.chunks, head.digest, err)
		}
	}

	err = u.Update(ctx, func(tx *Tx) error {
		if tx.exists(tableContents, c.key) {
			keepContent(tx, c.key)
			return nil
		}

		keepContent(tx, c.key+"/"+head.nonce)
		for n := range head.chunks { // the collection may have deleted chunks of a slow upload
			if !tx.exists(tableChunks, head.chunkKey(c.key, n)) {
				return model.Errorf(model.Conflict,
					"the upload took too long, and parts of it were deleted: send the content again")
			}
		}

		return putFor(tx, c.domain, tableContents, c.key, head.encode())
	})
	if err != nil {
		return fmt.Errorf("upload content %s: %w", head.digest, err)
	}

	return nil
}

// Content returns a content of a domain, or false if there is none with this digest. The caller may change the result.
func Content(r Reader, domain, digest string) ([]byte, bool) {
	if s, ok := r.(*Static); ok {
		content, ok := s.contents[digest]
		return slices.Clone(content), ok
	}

	rec := findContent(r, domain, digest)
	if rec == nil {
		return nil, false
	}

	content, err := readContent(r, rec, digest)
	if err != nil {
		panic(corrupt{fmt.Errorf("content %s: %w", digest, err)})
	}

	return content, true
}

// HasContent reports whether a domain has a content with this digest.
func HasContent(r Reader, domain, digest string) bool { return findContent(r, domain, digest) != nil }

// DecodedContent returns a content of a domain that is JSON. Readers share the result for as long as one of them keeps
// the pointer: do not change it.
func DecodedContent[T any](r Reader, domain, digest string) (*T, error) {
	rec := findContent(r, domain, digest)
	if rec == nil {
		return nil, fmt.Errorf("%w: a content is missing", ErrDecode)
	}

	all := r.store().decoded
	key := decodedKey[T](rec.key)
	if ref, ok := all.Load(key); ok {
		if t := ref.(weak.Pointer[T]).Value(); t != nil {
			return t, nil
		}
	}

	content, err := readContent(r, rec, digest)
	if err != nil {
		return nil, err
	}

	t := new(T)
	if err := jsonv2.Unmarshal(content, t, asWritten()); err != nil {
		return nil, fmt.Errorf("%w: a content does not read as %T: %w", ErrDecode, t, err)
	}

	ref := weak.Make(t) // weak, so that the memory does not grow with the number of contents
	all.Store(key, ref)
	runtime.AddCleanup(t, func(ref weak.Pointer[T]) { all.CompareAndDelete(key, ref) }, ref)
	return t, nil
}

// decodedKey identifies a content that was decoded as T by the key of its head, which follows from its bytes.
type decodedKey[T any] string

// findContent returns the head of a content, or nil. Only its absence is recorded as a read: a content never changes,
// and a transaction may read thousands.
func findContent(r Reader, domain, digest string) *record {
	keys := r.peek(tableDataKeys, domain)
	if keys == nil {
		return nil
	}

	key, err := contentKey(r.store(), sharedPlain[DataKeys](keys), digest)
	if err != nil {
		panic(corrupt{err})
	}

	if rec := r.peek(tableContents, key); rec != nil {
		return rec
	}

	return r.row(tableContents, key)
}

func readContent(r Reader, rec *record, digest string) ([]byte, error) {
	value, err := openValue(r, rec)
	if err != nil {
		return nil, err
	}

	head, err := decodeHead(value)
	if err != nil {
		return nil, err
	}

	return readChunks(r, rec.key, head, digest)
}

func readChunks(r Reader, key string, head contentHead, digest string) ([]byte, error) {
	var packed []byte
	for n := range head.chunks {
		part := r.peek(tableChunks, head.chunkKey(key, n))
		if part == nil {
			return nil, fmt.Errorf("%w: chunk %d of %d is missing", ErrDecode, n+1, head.chunks)
		}

		value, err := openValue(r, part)
		if err != nil {
			return nil, err
		}

		packed = append(packed, value...)
	}

	content, err := unpack(r.store(), packed, head.size)
	if err == nil && Digest(content) != digest {
		err = fmt.Errorf("%w: the digest does not match", ErrDecode)
	}

	return content, err
}

func (h contentHead) chunkKey(key string, n uint64) string {
	return fmt.Sprintf("%s/%s/%06d", key, h.nonce, n)
}

// The leading byte of packed content.
const (
	packedPlain byte = 0
	packedZstd  byte = 1
)

func pack(s *Store, content []byte) ([]byte, error) {
	if len(content) > MaxContent {
		return nil, model.Errorf(model.TooLarge, "a content of %d bytes is too large: at most %d", len(content), MaxContent)
	}

	packed := s.enc.EncodeAll(content, []byte{packedZstd})
	if len(packed) > len(content) {
		return append([]byte{packedPlain}, content...), nil
	}

	return packed, nil
}

func unpack(s *Store, packed []byte, size uint64) ([]byte, error) {
	if len(packed) == 0 {
		return nil, fmt.Errorf("%w: it is empty", ErrDecode)
	}

	var content []byte
	var err error
	switch packed[0] {
	case packedPlain:
		content = packed[1:]
	case packedZstd:
		if content, err = s.dec.DecodeAll(packed[1:], make([]byte, 0, size)); err != nil {
			return nil, fmt.Errorf("decompress: %w", err)
		}
	default:
		return nil, fmt.Errorf("%w: unknown compression %d", ErrDecode, packed[0])
	}

	if uint64(len(content)) != size {
		return nil, fmt.Errorf("%w: %d bytes instead of %d", ErrDecode, len(content), size)
	}

	return content, nil
}

// putRaw puts a row whose value is not JSON.
func putRaw(tx *Tx, table, key string, value []byte) error { return putFor(tx, "", table, key, value) }

// putFor is putRaw for a row that is encrypted with the key of a domain, or "" for none.
func putFor(tx *Tx, domain, table, key string, value []byte) error {
	if err := tx.put(&record{table: table, key: key, value: value}, "", "", nil); err != nil {
		return err
	}

	tx.pending(table, key).domain = domain
	return nil
}
