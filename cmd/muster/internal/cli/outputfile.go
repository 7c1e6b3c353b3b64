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

// writeOutput writes the file that a command was asked for; see writeFile. What the command prints after writing to the
// standard output goes to the standard error.
func (s *session) writeOutput(path string, write func(f *os.File) error) error {
	if err := s.refuseDryRun(); err != nil {
		return err
	}

	if !s.isOutput(path) {
		return writeFile(path, write)
	}

	err := writeWhole(s.w, write)
	s.w = s.cmd.ErrOrStderr()
	return err
}

// isOutput reports whether path is the standard output: - or another name for it, such as /dev/stdout.
func (s *session) isOutput(path string) bool {
	out, ok := s.w.(*os.File)
	if path == "-" || !ok {
		return path == "-"
	}

	named, err := os.Stat(path)
	open, openErr := out.Stat()
	return err == nil && openErr == nil && os.SameFile(named, open)
}

// writeFile replaces a file, whole or not at all, by one that only its owner can read. It replaces the file that a link
// leads to, not the link, and writes into what is no regular file, such as a device or a pipe.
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

	// The last one may lead to no file yet.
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

// writeWhole copies to out what write has written, once that has succeeded.
func writeWhole(out io.Writer, write func(f *os.File) error) error {
	f, err := os.CreateTemp("", "muster-output-*") // mode 0600
	if err != nil {
		return fmt.Errorf("storing the output: %w", err)
	}
	defer atomicfile.Discard(f)

	if err := write(f); err != nil {
		return err
	}

	if _, err = f.Seek(0, io.SeekStart); err == nil {
		_, err = io.Copy(out, f)
	}

	return err
}
