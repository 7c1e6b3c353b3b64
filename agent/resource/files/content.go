package files

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
)

// ReadContent implements resource.ContentReader. It follows links. It returns resource.ErrPrivate for files in the
// agent's private directories, and for the files in /proc that expose the memory or environment of processes.
func (c *Type) ReadContent(ctx context.Context, id string, offset int64, limit int) (resource.Part, error) {
	if err := sys.CheckPath(id); err != nil {
		return resource.Part{}, fmt.Errorf("%w: %w", resource.ErrInvalidName, err)
	}

	f, resolvedPath, err := c.sys.OpenContent(id)
	if err != nil {
		return resource.Part{}, err
	}
	defer f.Close() //nolint:errcheck // read only

	if c.isPrivate(resolvedPath) {
		return resource.Part{}, fmt.Errorf("%w: %s", resource.ErrPrivate, id)
	}

	info, err := f.Stat()
	if err != nil {
		return resource.Part{}, err
	}

	part := resource.Part{Size: info.Size()}

	// The device and inode let the caller notice that the file was replaced between two parts.
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		part.Tag = fmt.Sprintf("%x-%x", st.Dev, st.Ino)
	}

	if deadline, ok := ctx.Deadline(); ok {
		_ = f.SetReadDeadline(deadline) // some files of /proc block; others ignore the deadline
	}

	if _, err := f.Seek(offset, io.SeekStart); err != nil {
		return resource.Part{}, err
	}

	buf := make([]byte, limit)
	n, err := io.ReadFull(f, buf)
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		part.End = true
	case err != nil:
		return resource.Part{}, err
	// The buffer is full. Files that the kernel generates report size 0, so their end shows only as EOF.
	default:
		part.End = part.Size > 0 && offset+int64(n) >= part.Size
	}

	part.Data = buf[:n]
	return part, nil
}

// isPrivate reports whether a path, with all links resolved, must not be read.
func (c *Type) isPrivate(real string) bool {
	if rest, ok := strings.CutPrefix(real, "/proc/"); ok {
		first, _, _ := strings.Cut(rest, "/")
		if strings.Trim(first, "0123456789") == "" || first == "kcore" || first == "kmsg" {
			return true
		}
	}

	for _, dir := range c.privateDirs {
		if at, err := filepath.EvalSymlinks(dir); err == nil {
			dir = at
		}

		if rel, err := filepath.Rel(dir, real); err == nil && rel != ".." &&
			!strings.HasPrefix(rel, ".."+string(os.PathSeparator)) {
			return true
		}
	}

	return false
}
