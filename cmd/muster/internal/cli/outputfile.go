package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/muster-hq/muster/internal/atomicfile"
)

// writeOutput writes the file that a command was asked for; see writeFile. If the file is standard output, the
// command's later output is redirected to standard error, so that it does not corrupt the file.
func (s *session) writeOutput(path string, write func(f *os.File) error) error {
	if !s.isOutput(path) {
		return writeFile(path, write)
	}

	err := writeWhole(s.out.W, write)
	s.out.W = s.cmd.ErrOrStderr()
	return err
}

// isOutput reports whether path is the standard output: - or another name for it, such as /dev/stdout.
func (s *session) isOutput(path string) bool {
	out, ok := s.out.W.(*os.File)
	if path == "-" || !ok {
		return path == "-"
	}

	named, err := os.Stat(path)
	open, openErr := out.Stat()
	return err == nil && openErr == nil && os.SameFile(named, open)
}

// writeFile atomically replaces the file at path with what write produces. The new file is readable only by its owner.
// If path is a symbolic link, it replaces the link's target. A special file, such as a device or a pipe, is written
// directly, after write has succeeded.
func writeFile(path string, write func(f *os.File) error) error {
	cannot := func(err error) error { return usageError(fmt.Errorf("%s cannot be written: %w", path, err)) }
	info, err := os.Stat(path)
	if err == nil && !info.Mode().IsRegular() {
		out, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			return cannot(err)
		}

		return errors.Join(writeWhole(out, write), out.Close())
	}

	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return cannot(err)
	}

	target := path

	// Follow links by hand, because the last one may point to a file that does not exist yet.
	for link, err := os.Readlink(target); err == nil; link, err = os.Readlink(target) {
		if !filepath.IsAbs(link) {
			dir, _ := filepath.Split(target) // filepath.Join would resolve .. without regard to links
			link = dir + link
		}

		target = link
	}

	dir, name := filepath.Split(target)
	f, err := os.CreateTemp(cmp.Or(dir, "."), "."+name+"-*") // mode 0600
	if err != nil {
		return cannot(err)
	}

	defer atomicfile.Discard(f)
	if err := write(f); err != nil {
		return err
	}

	return atomicfile.Commit(f, target)
}

// writeWhole lets write fill a temporary file, and copies that file to out only if write succeeds.
func writeWhole(out io.Writer, write func(f *os.File) error) error {
	f, err := os.CreateTemp("", "muster-output-*") // mode 0600
	if err != nil {
		return fmt.Errorf("storing the output: %w", err)
	}

	defer atomicfile.Discard(f)

	if err := write(f); err != nil {
		return err
	}

	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}

	_, err = io.Copy(out, f)
	return err
}
