package filetree

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// Unpack reads a tar, tar.gz or zip archive. Errors are Invalid or TooLarge, and name the entry.
func Unpack(archive []byte) (*Tree, error) {
	b := newBuilder()
	var err error
	switch {
	case bytes.HasPrefix(archive, []byte("PK\x03\x04")), bytes.HasPrefix(archive, []byte("PK\x05\x06")):
		err = b.addZip(archive)
	case bytes.HasPrefix(archive, []byte("\x1f\x8b")):
		err = b.addGzip(archive)
	default:
		err = b.addTar(archive)
	}

	if err != nil {
		return nil, err
	}

	return b.tree()
}

func damaged(err error) error {
	return model.Errorf(model.Invalid, "this is not a complete tar, tar.gz or zip archive: %v", err)
}

func (b *builder) addGzip(archive []byte) error {
	r, err := gzip.NewReader(bytes.NewReader(archive))
	if err != nil {
		return damaged(err)
	}

	plain, err := io.ReadAll(io.LimitReader(r, MaxArchive+1))
	if err != nil {
		return damaged(err)
	}

	if len(plain) > MaxArchive {
		return model.Errorf(model.TooLarge,
			"the archive unpacks to more than %d bytes: split the tree, or make a package of it", MaxArchive)
	}

	return b.addTar(plain)
}

// tarEnd is the number of zero bytes that end a tar archive.
const tarEnd = 1024

// addTar adds the entries of an uncompressed tar archive. It returns an Invalid error if the archive is truncated or
// contains anything but files, directories and symbolic links.
func (b *builder) addTar(archive []byte) error {
	rest := bytes.NewBuffer(archive)
	r := tar.NewReader(rest)
	for {
		// Remember the unread bytes, because Next consumes the end marker.
		left := rest.Bytes()
		h, err := r.Next()
		switch {
		case errors.Is(err, io.EOF):
			// tar.Reader accepts an archive that was cut off between two entries, so check for the end marker here. Otherwise
			// the missing files would be removed from machines.
			if len(left) < tarEnd || len(bytes.Trim(rest.Bytes(), "\x00")) > 0 {
				return damaged(errors.New("its end is missing, or data follows it"))
			}

			return nil
		case err != nil:
			return damaged(err)
		}

		mode := fs.FileMode(h.Mode).Perm()
		open := func() (io.ReadCloser, error) { return io.NopCloser(r), nil }
		switch h.Typeflag {
		case tar.TypeReg, tar.TypeGNUSparse:
		case tar.TypeXGlobalHeader: // git archive writes one
			continue
		case tar.TypeDir:
			mode |= fs.ModeDir
		case tar.TypeSymlink:
			mode |= fs.ModeSymlink
			open = linkTarget(h.Linkname, nil)
		case tar.TypeLink:
			return model.Errorf(model.Invalid, "%.200q is a hard link: replace it by a copy, as tar --hard-dereference does",
				h.Name)
		default:
			mode |= fs.ModeIrregular
		}

		if err := b.add(h.Name, mode, open); err != nil {
			return err
		}
	}
}

// maxZipHeaders bounds the memory for the directory of a zip archive, which is read as a whole. Headers of nested
// archives count too.
const maxZipHeaders = 20 * model.MaxFiles

// addZip adds the entries of a zip archive. Entries without Unix permissions get the modes 644 and 755.
func (b *builder) addZip(archive []byte) error {
	// zip.NewReader loads all entry headers into memory, so count their signatures first.
	if bytes.Count(archive, []byte("PK\x01\x02")) > maxZipHeaders {
		return errTooMany()
	}

	r, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		return damaged(err)
	}

	unread := uint64(len(archive))
	for _, f := range r.File {
		// Every entry could point to the same long data that unpacks to nothing.
		if f.CompressedSize64 > unread {
			return damaged(errors.New("its entries overlap, or reach beyond its end"))
		}

		unread -= f.CompressedSize64

		// The high byte of CreatorVersion identifies the system that wrote the entry.
		const unix, macOS = 3, 19
		name := f.Name
		mode := f.Mode()
		system := f.CreatorVersion >> 8
		hasUnixMode := (system == unix || system == macOS) && mode.Perm() != 0
		if !hasUnixMode {
			// The archive probably comes from Windows, where tools may use backslashes in paths.
			name = strings.ReplaceAll(name, `\`, "/")
			mode = mode.Type() | 0o644
			if mode.IsDir() || strings.HasSuffix(name, "/") {
				mode = fs.ModeDir | 0o755
			}
		}

		if err := b.add(name, mode, f.Open); err != nil {
			return err
		}
	}

	return nil
}

// Pack returns the tree as a tar.gz archive that Unpack can read. The archive records only paths, modes and contents,
// without owners or timestamps.
func (t *Tree) Pack() ([]byte, error) {
	var out bytes.Buffer
	compressed := gzip.NewWriter(&out)
	w := tar.NewWriter(compressed)
	for _, e := range t.Entries {
		content := t.Contents[e.Digest]
		h := &tar.Header{Name: e.Path, Typeflag: tar.TypeReg, Mode: int64(e.Mode), Size: int64(len(content))}
		if e.IsDir() {
			h.Name = e.Path + "/"
			h.Typeflag = tar.TypeDir
		} else if e.Link != "" {
			h.Linkname = e.Link
			h.Typeflag = tar.TypeSymlink
		}

		if err := w.WriteHeader(h); err != nil {
			return nil, fmt.Errorf("pack %q: %w", e.Path, err)
		}

		if _, err := w.Write(content); err != nil {
			return nil, fmt.Errorf("pack %q: %w", e.Path, err)
		}
	}

	if err := errors.Join(w.Close(), compressed.Close()); err != nil {
		return nil, fmt.Errorf("end the archive: %w", err)
	}

	return out.Bytes(), nil
}
