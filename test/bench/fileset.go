package main

import (
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"time"
)

// fileSet is the work of a configuration tool: files in one directory, each with content, owner, group and mode.
type fileSet struct {
	dir          string
	count        int
	owner, group string
}

// newFileSet creates the directory, without the files.
func newFileSet(dir string, count int) (fileSet, error) {
	u, err := user.Current()
	if err != nil {
		return fileSet{}, err
	}

	g, err := user.LookupGroupId(u.Gid)
	if err != nil {
		return fileSet{}, err
	}

	return fileSet{dir, count, u.Username, g.Name}, os.MkdirAll(dir, 0o755)
}

func fileName(i int) string { return fmt.Sprintf("f%05d", i) }

// content returns about two kilobytes, different for each file.
func content(i int) string { return strings.Repeat(fmt.Sprintf("line of %05d\n", i), 150) }

func (f fileSet) path(i int) string { return filepath.Join(f.dir, fileName(i)) }

// application returns the document of an application with the files from, up to but not including to.
func (f fileSet) application(name string, from, to int) map[string]any {
	var list []map[string]any
	for i := from; i < to; i++ {
		list = append(list, map[string]any{
			"name":  fileName(i),
			"path":  f.path(i),
			"owner": f.owner,
			"group": f.group,
			"mode":  "644",
		})
	}

	return map[string]any{"name": name, "files": list}
}

// write creates the files with the correct content and mode.
func (f fileSet) write() error {
	for i := range f.count {
		if err := errors.Join(os.WriteFile(f.path(i), []byte(content(i)), 0o644), os.Chmod(f.path(i), 0o644)); err != nil {
			return err
		}
	}

	return nil
}

// damage changes n files. Their sizes and modification times stay, so only a tool that reads them notices.
func (f fileSet) damage(n int) error {
	for k := range n {
		i := k * f.count / n
		info, err := os.Stat(f.path(i))
		if err != nil {
			return err
		}

		err = os.WriteFile(f.path(i), []byte(strings.ToUpper(content(i))), 0o644)
		if err := errors.Join(err, os.Chtimes(f.path(i), time.Time{}, info.ModTime())); err != nil {
			return err
		}
	}

	return nil
}

// verify returns the metadata of all files, or an error if a file has the wrong content or mode.
func (f fileSet) verify() ([]os.FileInfo, error) {
	infos := make([]os.FileInfo, f.count)
	for i := range infos {
		got, err := os.ReadFile(f.path(i))
		if err != nil {
			return nil, err
		}

		infos[i], err = os.Stat(f.path(i))
		if err != nil {
			return nil, err
		}

		if string(got) != content(i) || infos[i].Mode() != 0o644 {
			return nil, fmt.Errorf("%s has the wrong content or mode", f.path(i))
		}
	}

	return infos, nil
}

// timeRepair damages n files and returns how many milliseconds repair takes. It fails if a file is still wrong
// afterwards, or if repair wrote more than n files.
func (f fileSet) timeRepair(n int, repair func() error) (float64, error) {
	before, err := f.verify()
	if err := errors.Join(err, f.damage(n)); err != nil {
		return 0, err
	}

	start := time.Now()
	if err := repair(); err != nil {
		return 0, err
	}

	elapsed := time.Since(start)
	after, err := f.verify()
	if err != nil {
		return 0, err
	}

	written := 0
	for i := range after {
		if !os.SameFile(before[i], after[i]) || !before[i].ModTime().Equal(after[i].ModTime()) {
			written++
		}
	}

	if written > n {
		return 0, fmt.Errorf("%d files were written, but %d were damaged", written, n)
	}

	return elapsed.Seconds() * 1000, nil
}
