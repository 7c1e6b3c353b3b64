package state

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"weak"

	jsonv2 "github.com/go-json-experiment/json"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/jsonsize"
)

// Contents are the bytes of files, stored compressed in two tables: one row for the head (size and number of chunks),
// and the chunks. Small content is part of its head and has no chunks. Rows reference content by its digest, the
// SHA-256 of its bytes. Head and chunks are encrypted with the key of their domain. Their own keys are derived from the
// digest with a second key of the domain, so they do not reveal what is stored, or that two domains store the same
// bytes.
const (
	tableContents = "_contents"
	tableChunks   = "_chunks"
	chunkSize     = 128 << 10
	// maxInHead is the maximum compressed size of content that is stored in its head. Most rendered files, catalogs and
	// revisions are that small, and a second row would double the cost of writing and reading them.
	maxInHead = 2 << 10
	// minCompressed is the size below which compression would save less than it costs.
	minCompressed = 256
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
	list   uint64 // 1 if the content holds digests of other contents, which it keeps alive
	packed string // the compressed content, if it has no chunks
}

func (h contentHead) encode() []byte {
	b := appendText(appendText(binary.AppendUvarint(binary.AppendUvarint(nil, h.size), h.chunks), h.nonce), h.digest)
	return appendText(binary.AppendUvarint(b, h.list), h.packed)
}

func decodeHead(b []byte) (contentHead, error) {
	d := decoder{s: string(b)}
	h := contentHead{size: d.uvarint(), chunks: d.uvarint(), nonce: d.text(), digest: d.text(), list: d.uvarint()}
	h.packed = d.text()
	if err := d.end(); err != nil {
		return contentHead{}, err
	}

	if h.size > MaxContent || h.chunks > MaxContent/chunkSize+2 || len(h.digest) != digestLen {
		return contentHead{}, fmt.Errorf("%w: invalid content head: %d bytes in %d chunks with the digest %q",
			ErrDecode, h.size, h.chunks, h.digest)
	}

	return h, nil
}

// Digest returns the SHA-256 of content in hex. Rows reference stored content by this digest.
func Digest(content []byte) string {
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:])
}

// domainSeparator separates the domain from the name in a key of tableContents. Neither part contains it.
const domainSeparator = "."

// contentDomain returns the domain part of a key in tableContents or tableChunks.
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

// newContentKey is like contentKey, but creates the domain's encryption keys if it has none yet.
func (tx *Tx) newContentKey(domain, digest string) (string, error) {
	d, err := tx.dataKeysFor(domain)
	if err != nil {
		return "", err
	}

	return contentKey(tx.store(), d, digest)
}

// maxTxContents limits the compressed size of the contents that one transaction adds.
const maxTxContents = 256 << 20

// newContent is content that a transaction adds. If packed is empty, the content already exists but is marked as
// unreferenced, and the transaction only keeps it from being deleted.
type newContent struct {
	domain, key string
	head        contentHead
	packed      []byte
}

// PutContent stores content for a domain, such as an organization, and returns its digest. Existing content is not
// written again. A transaction may add more content than fits into one commit. In that case, Run first stores it in
// separate commits and then runs the transaction again. PutContent returns a TooLarge error if content exceeds
// MaxContent.
func PutContent(tx *Tx, domain string, content []byte) (digest string, err error) {
	return putContent(tx, domain, content, 0)
}

// PutList is like PutContent, for content that contains the digests of other contents in the same domain. Garbage
// collection keeps those contents as long as it keeps the list.
func PutList(tx *Tx, domain string, content []byte) (digest string, err error) {
	return putContent(tx, domain, content, 1)
}

// putContent stores content (the bytes of a file) for a domain, which is the organization whose key encrypts it, and
// returns its digest. It implements PutContent and PutList; list is 1 for PutList, whose content references other
// contents, and 0 otherwise. New content is compressed and written. Existing content is only protected from garbage
// collection, which collect.go describes.
func putContent(tx *Tx, domain string, content []byte, list uint64) (digest string, err error) {
	digest = Digest(content)
	key, err := tx.newContentKey(domain, digest)
	if err != nil {
		return "", err
	}

	// Recording a read for each content would make large commits too big. This single read conflicts with every deletion
	// by the garbage collector instead, so the lookups below can be untracked.
	tx.row(tableCollected, lastCollection)
	if rec := tx.peek(tableContents, key); rec != nil {
		// The garbage collector has marked this content for deletion, so remove the mark. Listing the content in tx.contents
		// lets that happen in a separate commit if this one becomes too large.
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

	// A dry run keeps the files of all its hosts in memory, and a short template can give each host large ones.
	tx.contentBytes += len(packed)
	if tx.contentBytes > maxTxContents {
		return "", model.Errorf(model.TooLarge,
			"the new files of this request take more than %d MiB together: select fewer hosts", maxTxContents>>20)
	}

	c := newContent{domain, key, newHead(content, digest), packed}
	c.head.list = list
	tx.contents = append(tx.contents, c)
	return digest, putPacked(tx, c)
}

// markAsList flags existing content as a list of digests. That is needed because somebody may have uploaded the same
// bytes as a file before.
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
	if len(c.packed) <= maxInHead {
		c.head.packed = string(c.packed)
		return putFor(tx, c.domain, tableContents, c.key, c.head.encode())
	}

	for part := range slices.Chunk(c.packed, chunkSize) {
		if err := putFor(tx, c.domain, tableChunks, c.head.chunkKey(c.key, c.head.chunks), part); err != nil {
			return err
		}

		c.head.chunks++
	}

	return putFor(tx, c.domain, tableContents, c.key, c.head.encode())
}

// contentsError means that a transaction adds more contents than fit one commit. Run stores them first.
type contentsError struct {
	contents []newContent
	limit    int // of the commit, in bytes
}

func (e *contentsError) Error() string {
	return fmt.Sprintf("%d contents do not fit into one commit", len(e.contents))
}

// storeContents stores contents that did not fit into their transaction's commit, so that the transaction finds them
// when it runs again. Small contents share a commit, and a large one is uploaded in several.
func storeContents(ctx context.Context, u Updater, contents []newContent) error {
	for len(contents) > 0 {
		batch := nextContentBatch(contents)
		contents = contents[len(batch):]

		if len(batch[0].packed) > maxInline { // It is alone in its batch.
			if err := upload(ctx, u, batch[0]); err != nil {
				return err
			}

			continue
		}

		if err := u.Update(ctx, func(tx *Tx) error { return putContentBatch(tx, batch) }); err != nil {
			return fmt.Errorf("store %d contents before they are referred to: %w", len(batch), err)
		}
	}

	return nil
}

// nextContentBatch returns the longest prefix of contents that fits into one commit, but at least one element.
func nextContentBatch(contents []newContent) []newContent {
	const overhead = 512 // for keys and ranges

	size := 0
	for i := range contents {
		size += len(contents[i].packed)
		if i > 0 && size > maxInline {
			return contents[:i]
		}

		size += overhead
	}

	return contents
}

// putContentBatch writes the contents that don't exist yet, and protects the others from garbage collection.
func putContentBatch(tx *Tx, batch []newContent) error {
	for _, c := range batch {
		// Derive the key again. The original transaction may have created the domain's keys, and it was not committed.
		key, err := tx.newContentKey(c.domain, c.head.digest)
		if err != nil {
			return err
		}

		c.key = key
		if tx.exists(tableContents, c.key) {
			keepContent(tx, c.key)
		} else if len(c.packed) > 0 {
			if err := putPacked(tx, c); err != nil {
				return err
			}
		}
	}

	return nil
}

// Updater runs a function as an optimistic transaction. The nodes of a cluster implement it.
type Updater interface {
	Update(ctx context.Context, fn func(tx *Tx) error) error
}

// upload stores content (the bytes of a file) that is too large for one commit. It commits each chunk separately and
// the head row last. Readers find content through its head, so they never see a partial upload, and the garbage
// collector deletes the chunks of an upload that never completes.
func upload(ctx context.Context, u Updater, c newContent) error {
	head := c.head

	// The chunks' keys are derived from the encryption keys of the domain (the organization), so those must be committed
	// first.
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
		if tx.exists(tableContents, c.key) { // Another upload of the same content finished first.
			keepContent(tx, c.key)
			return nil
		}

		// The garbage collector may have marked the chunks as an abandoned upload. Remove that mark.
		keepContent(tx, c.key+"/"+head.nonce)
		for n := range head.chunks { // the garbage collector may have deleted chunks of a slow upload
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

// Content returns the domain's content with the given digest, or false if there is none. The caller may modify the
// result.
func Content(r Reader, domain, digest string) ([]byte, bool) {
	if s := r.static(); s != nil {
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

// HasContent reports whether the domain stores content with the given digest.
func HasContent(r Reader, domain, digest string) bool { return findContent(r, domain, digest) != nil }

// DecodedContent returns the stored content with the given digest, decoded from JSON. domain is the organization that
// owns it. The result is cached for as long as any caller holds the pointer, and is shared between callers, so it must
// not be modified. The error wraps ErrDecode if the content is missing or is not valid JSON for T.
func DecodedContent[T any](r Reader, domain, digest string) (*T, error) {
	decoded, _, err := decodeContent[T](r, domain, digest)
	return decoded, err
}

// decodeContent is like DecodedContent, and also estimates the memory of the result.
func decodeContent[T any](r Reader, domain, digest string) (_ *T, bytes int, _ error) {
	rec := findContent(r, domain, digest)
	if rec == nil {
		return nil, 0, fmt.Errorf("%w: the content is missing", ErrDecode)
	}

	cache := r.store().decoded
	key := decodedKey[T](rec.key)
	if entry, ok := cache.Load(key); ok {
		ref := entry.(decodedRef[T])
		if t := ref.pointer.Value(); t != nil {
			return t, ref.bytes, nil
		}
	}

	content, err := readContent(r, rec, digest)
	if err != nil {
		return nil, 0, err
	}

	t := new(T)
	bytes = len(content) + jsonsize.ValueBytes*jsonsize.Values(content)
	switch target := any(t).(type) {
	case encoding.BinaryUnmarshaler:
		bytes = bytesPerBinaryByte * len(content)
		err = target.UnmarshalBinary(content)
	case jsonv2.Unmarshaler: // Unmarshal would scan the whole content before it calls this method
		err = target.UnmarshalJSON(content)
	default:
		err = jsonv2.Unmarshal(content, t, asWritten())
	}

	if err != nil {
		return nil, 0, fmt.Errorf("%w: the content does not read as %T: %w", ErrDecode, t, err)
	}

	ref := decodedRef[T]{weak.Make(t), bytes}
	cache.Store(key, ref)

	// Remove the entry once t is collected, unless a newer one has replaced it.
	runtime.AddCleanup(t, func(ref decodedRef[T]) { cache.CompareAndDelete(key, ref) }, ref)
	return t, bytes, nil
}

// CachedContent is like DecodedContent, but r's transaction also holds the result, within the limit of CachedBySize.
func CachedContent[T any](r Reader, domain, digest string) (*T, error) {
	type key struct{ domain, digest string }
	cache := recentResults(r)
	if decoded, ok := cache.Get(key{domain, digest}).(*T); ok {
		return decoded, nil
	}

	decoded, bytes, err := decodeContent[T](r, domain, digest)
	if err != nil {
		return nil, err
	}

	cache.Put(key{domain, digest}, decoded, bytes)
	return decoded, nil
}

// MustDecode is like CachedContent, for content that is as essential as the row that refers to it. If it is missing or
// damaged, the read fails like the read of a damaged row.
func MustDecode[T any](r Reader, domain, digest string) *T {
	decoded, err := CachedContent[T](r, domain, digest)
	if err != nil {
		panic(corrupt{fmt.Errorf("read a stored %T: %w", decoded, err)})
	}

	return decoded
}

// bytesPerBinaryByte is the approximate memory that a byte of binary content, such as a RowSet, takes once decoded.
const bytesPerBinaryByte = 3

// decodedRef is the cache entry for decoded content.
type decodedRef[T any] struct {
	pointer weak.Pointer[T] // weak, so that the memory does not grow with the number of contents
	bytes   int             // estimated memory
}

// decodedKey is the cache key for content that was decoded as T. It is the key of the head row, which is derived from
// the content's bytes, so a cache entry never becomes stale.
type decodedKey[T any] string

// findContent returns the head row of the content with the given digest, or nil. Only a miss is recorded as a read,
// because content never changes and a transaction may read thousands of contents.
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

	return readBytes(r, rec.key, head, digest)
}

// readBytes decrypts, joins and decompresses the content with the given key and head, and verifies the result against
// digest.
func readBytes(r Reader, key string, head contentHead, digest string) ([]byte, error) {
	packed := []byte(head.packed)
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
	if err != nil {
		return nil, err
	}

	if Digest(content) != digest {
		return nil, fmt.Errorf("%w: the digest does not match", ErrDecode)
	}

	return content, nil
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
		return nil, model.Errorf(model.TooLarge, "content of %d bytes is too large: at most %d", len(content), MaxContent)
	}

	if len(content) < minCompressed {
		return append([]byte{packedPlain}, content...), nil
	}

	// The encoder would grow a smaller buffer step by step, and so copy incompressible content several times.
	buf := make([]byte, 0, 1+s.enc.MaxEncodedSize(len(content)))
	if packed := s.enc.EncodeAll(content, append(buf, packedZstd)); len(packed) <= len(content) {
		return slices.Clone(packed), nil // transactions limit the length of what they hold, not its capacity
	}

	return append(append(buf, packedPlain), content...), nil
}

// unpack reverses pack. It fails unless the result is exactly size bytes long.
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

// putFor is like putRaw, but encrypts the row with the key of a domain, unless the domain is "".
func putFor(tx *Tx, domain, table, key string, value []byte) error {
	if err := tx.put(&record{table: table, key: key, value: value}, "", ""); err != nil {
		return err
	}

	tx.pending(table, key).domain = domain
	return nil
}
