package archives

import (
	"archive/tar"
	"archive/zip"
	"bufio"
	"bytes"
	"cmp"
	"compress/bzip2"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/klauspost/compress/zstd"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

const (
	maxWindow   = 128 << 20 // memory of a decompressor
	maxZipIndex = 24 << 20  // package zip keeps the index in memory
)

var errTooLarge = errors.New("it is too large: if you trust it, set a higher maxSize")

// visitor is called for each entry of an archive.
type visitor func(h *tar.Header, content io.Reader) error

// limitedReader is a reader that fails beyond a number of bytes, or when ctx ends.
type limitedReader struct {
	ctx  context.Context
	r    io.Reader
	left int64
}

func (b *limitedReader) Read(p []byte) (int, error) {
	if err := b.ctx.Err(); err != nil {
		return 0, err
	}

	n, err := b.r.Read(p)
	b.left -= int64(n)
	if b.left < 0 {
		return 0, errTooLarge
	}

	return n, err
}

// walk calls visit for each entry of the archive in file. It detects the format from the first bytes: zip, or tar with
// gzip, zstd, bzip2, xz or no compression. If a.File is set, the file is not unpacked and is itself the only entry.
// limit bounds the size of a decompressed tar.
func (c *Type) walk(ctx context.Context, file string, a resourcetype.Archive, limit int64, visit visitor) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}

	defer f.Close()

	if a.File != "" {
		return walkFile(f, a, visit)
	}

	in := bufio.NewReader(f)
	magic, err := in.Peek(6)
	if err != nil {
		return fmt.Errorf("read its first bytes: %w", err)
	}

	hasMagic := func(prefix string) bool { return bytes.HasPrefix(magic, []byte(prefix)) }
	untar := func(r io.Reader) error { return walkTar(&limitedReader{ctx, r, limit}, visit) }
	switch {
	// zip
	case hasMagic("PK\x03\x04"):
		return walkZip(f, visit)
	// gzip
	case hasMagic("\x1f\x8b"):
		r, err := gzip.NewReader(in)
		if err != nil {
			return err
		}

		return untar(r)
	// zstd, which may start with a skippable frame
	case hasMagic("\x28\xb5\x2f\xfd"), hasMagic("\x50\x2a\x4d\x18"):
		r, err := zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxWindow))
		if err != nil {
			return err
		}

		defer r.Close()
		return untar(r)
	case hasMagic("BZh"):
		return untar(bzip2.NewReader(in))
	// xz, which an external program decompresses
	case hasMagic("\xfd7zXZ\x00"):
		return c.stream(ctx,
			sys.Command{Argv: []string{"xzcat", file}, Env: []string{fmt.Sprint("XZ_OPT=--memlimit=", maxWindow)}}, untar)
	}

	return untar(in)
}

// walkFile visits a plain file as if it were the only entry of an archive.
func walkFile(f *os.File, a resourcetype.Archive, visit visitor) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}

	mode, _ := strconv.ParseInt(cmp.Or(a.Mode, "644"), 8, 64) // it is valid
	return visit(&tar.Header{Typeflag: tar.TypeReg, Name: a.File, Mode: mode, Size: info.Size(), ModTime: info.ModTime()},
		f)
}

func walkTar(in io.Reader, visit visitor) error {
	for r := tar.NewReader(in); ; {
		h, err := r.Next()
		switch {
		case errors.Is(err, io.EOF):
			_, err = io.Copy(io.Discard, in) // the checksum of the compression is at the end
			return err
		case errors.Is(err, tar.ErrHeader), errors.Is(err, io.ErrUnexpectedEOF):
			return errors.New("it is damaged, or neither a tar nor a zip archive")
		case err == nil && h.Typeflag != tar.TypeXGlobalHeader:
			err = visit(h, r)
		}

		if err != nil {
			return err
		}
	}
}

// zipFile is an io.ReaderAt that fails after a number of bytes. It limits the size of the index that package zip loads
// into memory.
type zipFile struct {
	file *os.File
	left int64
}

func (z *zipFile) ReadAt(p []byte, offset int64) (int, error) {
	z.left -= int64(len(p))
	if z.left < 0 {
		return 0, errTooMany
	}

	return z.file.ReadAt(p, offset)
}

func walkZip(f *os.File, visit visitor) error {
	i, err := f.Stat()
	if err != nil {
		return err
	}

	file := &zipFile{f, maxZipIndex}
	r, err := zip.NewReader(file, i.Size())
	if err != nil {
		return err
	}

	file.left = math.MaxInt64
	for _, entry := range r.File {
		if err := visitZip(entry, visit); err != nil {
			return err
		}
	}

	return nil
}

// windowsSystems returns the numbers by which a zip archive identifies FAT, NTFS and VFAT. File names on these systems
// cannot contain a backslash, so a backslash is a separator.
func windowsSystems() []uint16 { return []uint16{0, 10, 11, 14} }

// visitZip converts a zip entry to a tar header and calls visit with it. It turns the backslashes of Windows archives
// into slashes, and supplies a default mode if the entry has none.
func visitZip(entry *zip.File, visit visitor) error {
	entry.Name = zipName(&entry.FileHeader)
	if slices.Contains(windowsSystems(), entry.CreatorVersion>>8) {
		entry.Name = strings.ReplaceAll(entry.Name, `\`, "/")
	}

	content, err := entry.Open()
	if err != nil {
		return err
	}

	defer content.Close()

	var target []byte
	if entry.Mode().Type() == fs.ModeSymlink {
		if target, err = io.ReadAll(io.LimitReader(content, maxTarget+1)); err != nil {
			return err
		}
	}

	h, err := tar.FileInfoHeader(entry.FileInfo(), fromCodePage(string(target)))
	if err != nil {
		return err
	}

	h.Name = entry.Name
	if h.Mode&0o777 == 0 { // not all systems record modes
		h.Mode = 0o644
	}

	// Whoever may read a directory may also enter it.
	if h.Typeflag == tar.TypeDir {
		h.Mode |= h.Mode & 0o444 >> 2
	}

	return visit(h, content)
}
