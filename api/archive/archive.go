// Package archive defines the file format of an exported organization.
//
// An export is a directory in the layout of ComodIT's client (see [Layout]). An archive packs that directory into a
// zstd-compressed tar file, with a manifest at the start and a checksum at the end. See
// api/transfer/DESIGN.md.
package archive

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
)

// Format and Version are in the manifest of each archive.
const (
	Format  = "muster-organization"
	Version = 1
)

// Files that belong to no object.
const (
	ManifestFile = "manifest.json" // first
	SecretsFile  = "secrets.age"   // second, if there are sealed secrets
	ChecksumFile = "checksum.json" // last
)

// Limits for reading an archive. They apply to the unpacked size, to refuse zip bombs.
const (
	maxFile    = 8 << 20  // bytes of a file, like an upload
	maxSecrets = 64 << 20 // bytes of SecretsFile
	maxFiles   = 5_000_000
	maxBytes   = 4 << 30
	freeBytes  = 64 << 20 // unpacked bytes that are always allowed
	maxRatio   = 200      // of unpacked to compressed bytes above freeBytes; organizations have 10 to 50
)

// Manifest is the first file of an archive.
type Manifest struct {
	Format       string `json:"format"`
	Version      int    `json:"version"`
	Organization string `json:"organization"`
	Epoch        uint64 `json:"epoch,omitempty"` // with Index, the state of the export; 0 for a packed directory
	Index        uint64 `json:"index,omitempty"`
	Time         string `json:"time"`
	Sealed       bool   `json:"sealed"` // has a SecretsFile
}

// checksum is the last file.
type checksum struct {
	Files  int    `json:"files"`  // number of files before this one
	SHA256 string `json:"sha256"` // of the output of sha256sum for these files
}

func limitOf(name string) int {
	if name == SecretsFile {
		return maxSecrets
	}

	if isTree(name) {
		return filetree.MaxArchive
	}

	return maxFile
}

// File is a file of an archive.
type File struct {
	Name    string // a path with slashes
	Content []byte
}

// counter counts files, and computes the checksum.
type counter struct {
	files int
	list  hash.Hash
}

func (c *counter) add(name string, content []byte) {
	c.files++
	_, _ = fmt.Fprintf(c.list, "%x  %s\n", sha256.Sum256(content), name) // a hash accepts any bytes
}

func (c *counter) sum() checksum {
	return checksum{Files: c.files, SHA256: hex.EncodeToString(c.list.Sum(nil))}
}

// Writer writes an archive. It is not safe for concurrent use.
type Writer struct {
	zip  *zstd.Encoder
	tar  *tar.Writer
	time time.Time
	counter
}

// NewWriter returns a writer, and writes the manifest with format, version and time.
func NewWriter(w io.Writer, m Manifest, now time.Time) (*Writer, error) {
	zip, err := zstd.NewWriter(w, zstd.WithEncoderConcurrency(1))
	if err != nil {
		return nil, fmt.Errorf("pack the archive: %w", err)
	}

	out := &Writer{
		zip:     zip,
		tar:     tar.NewWriter(zip),
		time:    now.Truncate(time.Second),
		counter: counter{list: sha256.New()},
	}

	m.Format = Format
	m.Version = Version
	m.Time = model.FormatTime(now)
	return out, out.JSON(ManifestFile, m)
}

// Tree adds the content of a tree as one file.
func (w *Writer) Tree(name string, tree *filetree.Tree) error {
	packed, err := tree.Pack()
	if err != nil {
		return err
	}

	return w.File(name, packed)
}

// JSON writes a document.
func (w *Writer) JSON(name string, doc any) error {
	text, err := Indent(doc)
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}

	return w.File(name, text)
}

// Indent writes a document as the published client does, indented by four.
func Indent(doc any) ([]byte, error) {
	var text bytes.Buffer
	enc := json.NewEncoder(&text)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "    ")
	err := enc.Encode(doc)
	return text.Bytes(), err
}

// File adds a file to the archive. It returns a TooLarge error if a Reader would reject the file for its size.
func (w *Writer) File(name string, content []byte) error {
	if limit := limitOf(name); len(content) > limit {
		return model.Errorf(model.TooLarge, "%s has %d bytes, more than the %d that an archive takes: make it smaller",
			name, len(content), limit)
	}

	w.add(name, content)
	err := w.tar.WriteHeader(&tar.Header{
		Typeflag: tar.TypeReg,
		Name:     name,
		Size:     int64(len(content)),
		Mode:     0o600,
		ModTime:  w.time,
	})
	if err == nil {
		_, err = w.tar.Write(content)
	}

	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}

	return nil
}

// Dir writes a directory. An empty directory means that there are no objects of this type.
func (w *Writer) Dir(name string) error {
	if err := w.tar.WriteHeader(&tar.Header{
		Typeflag: tar.TypeDir,
		Name:     name + "/",
		Mode:     0o700,
		ModTime:  w.time,
	}); err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}

	return nil
}

// Close writes the last file. It does not close the underlying writer.
func (w *Writer) Close() error {
	if err := w.JSON(ChecksumFile, w.sum()); err != nil {
		return err
	}

	if err := errors.Join(w.tar.Close(), w.zip.Close()); err != nil {
		return fmt.Errorf("write the archive: %w", err)
	}

	return nil
}

// Reader reads the files of an archive, and checks the limits and the checksum, but not the content of files. It is not
// safe for concurrent use.
type Reader struct {
	Manifest       Manifest
	zip            *zstd.Decoder
	tar            *tar.Reader
	sent, unpacked int64  // bytes
	last           string // name of the file that was read last
	done           bool
	counter
}

// tap is an io.Writer that passes the length of each write to a function. With io.TeeReader, it counts the bytes that
// are read, and can abort the read by returning an error.
type tap func(n int64) error

// Write counts the bytes.
func (t tap) Write(p []byte) (int, error) { return len(p), t(int64(len(p))) }

// NewReader starts reading an archive and parses its manifest. The caller must close the reader. It returns an Invalid
// error if r is not an archive, or has another version of the format.
func NewReader(r io.Reader) (*Reader, error) {
	out := &Reader{counter: counter{list: sha256.New()}}
	sent := io.TeeReader(r, tap(func(n int64) error {
		out.sent += n
		return nil
	}))

	var err error
	out.zip, err = zstd.NewReader(sent, zstd.WithDecoderConcurrency(1),
		zstd.WithDecoderMaxMemory(64<<20), zstd.WithDecoderMaxWindow(32<<20))
	if err != nil {
		return nil, fmt.Errorf("unpack the archive: %w", err)
	}

	out.tar = tar.NewReader(io.TeeReader(out.zip, tap(out.Unpacked)))
	if err := out.manifest(); err != nil {
		out.Close()
		return nil, err
	}

	return out, nil
}

// Unpacked adds n to the count of decompressed bytes, and returns a TooLarge error if the total or the compression
// ratio exceeds its limit. Callers use it to account for archives nested in this one.
func (r *Reader) Unpacked(n int64) error {
	r.unpacked += n
	if r.unpacked > maxBytes {
		return model.Errorf(model.TooLarge, "the archive unpacks to more than %d bytes", int64(maxBytes))
	}

	if r.unpacked > freeBytes+maxRatio*r.sent {
		return model.Errorf(model.TooLarge, "%d bytes of the archive unpack to %d, more than %d times as many",
			r.sent, r.unpacked, maxRatio)
	}

	return nil
}

// Close releases the reader's memory.
func (r *Reader) Close() { r.zip.Close() }

func (r *Reader) manifest() error {
	f, err := r.Next()
	if err != nil {
		return err
	}

	if err := json.Unmarshal(f.Content, &r.Manifest); f.Name != ManifestFile || err != nil || r.Manifest.Format != Format {
		return model.Errorf(model.Invalid,
			"this is not an archive of an organization: it does not begin with a %s of format %q",
			ManifestFile, Format)
	}

	if r.Manifest.Version != Version {
		return model.Errorf(model.Invalid,
			"the archive has version %d of the format, and this program reads version %d: export it again, or update",
			r.Manifest.Version, Version)
	}

	return nil
}

// Next returns the next regular file, skipping directories. After the last file, it verifies the checksum and returns
// io.EOF, so callers must read to the end before they trust the contents. A malformed archive, or one with links or
// unsafe paths, is an Invalid error. Exceeding a limit is a TooLarge error.
func (r *Reader) Next() (*File, error) {
	for {
		head, err := r.tar.Next()
		if err != nil {
			return nil, r.streamError(err)
		}

		name := head.Name
		if head.Typeflag == tar.TypeDir {
			name = strings.TrimSuffix(name, "/")
		}

		switch {
		case r.done:
			return nil, model.Errorf(model.Invalid, "there are files after %s", ChecksumFile)
		case !fs.ValidPath(name):
			return nil, model.Errorf(model.Invalid, "%q is not a path inside the directory", name)
		case head.Typeflag == tar.TypeDir:
			continue
		case head.Typeflag != tar.TypeReg:
			return nil, model.Errorf(model.Invalid,
				"%s is a link or a device: an archive holds plain files and directories only",
				name)
		case head.PAXRecords["GNU.sparse.major"]+head.PAXRecords["GNU.sparse.map"] != "":
			// The holes in a sparse file would bypass the limit on decompressed bytes.
			return nil, model.Errorf(model.Invalid, "%s is a sparse file: pack it without the option --sparse", name)
		}

		return r.file(name, head.Size)
	}
}

// file reads the content of the current tar entry. The checksum file is not returned to the caller. Instead, file
// verifies it and calls Next, which checks that nothing follows.
func (r *Reader) file(name string, size int64) (*File, error) {
	limit := limitOf(name)
	if size > int64(limit) || r.files > maxFiles {
		return nil, model.Errorf(model.TooLarge, "%s has %d bytes, more than %d, or there are more than %d files",
			name, size, limit, maxFiles)
	}

	content, err := io.ReadAll(r.tar)
	if err != nil {
		return nil, r.streamError(err)
	}

	r.last = name
	if name != ChecksumFile {
		r.add(name, content)
		return &File{name, content}, nil
	}

	r.done = true
	var recorded checksum
	if err := json.Unmarshal(content, &recorded); err != nil || recorded.Files != r.files {
		return nil, model.Errorf(model.Invalid,
			"the archive should have %d files, but has %d: something is missing or was added", recorded.Files, r.files)
	}

	if recorded != r.sum() {
		return nil, model.Errorf(model.Invalid, "the checksum is wrong: the archive was damaged or changed")
	}

	return r.Next()
}

// streamError converts an error from the underlying stream to the error that Next returns. It only returns io.EOF if
// the checksum has been verified and no data follows the archive.
func (r *Reader) streamError(err error) error {
	var ours *model.Error
	switch {
	case errors.As(err, &ours):
		return err
	case errors.Is(err, io.EOF) && r.done:
		if n, err := io.Copy(io.Discard, r.zip); n > 0 || err != nil {
			return model.Errorf(model.Invalid, "there is data after the end of the archive")
		}

		return io.EOF
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return model.Errorf(model.Invalid, "the archive ends after %q, before %s: it is incomplete", r.last, ChecksumFile)
	case errors.Is(err, zstd.ErrDecoderSizeExceeded), errors.Is(err, zstd.ErrWindowSizeExceeded):
		return model.Errorf(model.TooLarge, "unpacking the archive needs too much memory")
	}

	return &model.Error{
		Code:     model.Invalid,
		Messages: []string{fmt.Sprintf("the archive cannot be unpacked after %q: %s", r.last, err)},
		Err:      err,
	}
}
