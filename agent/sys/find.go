package sys

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// FindProgram returns the path of a program in SearchPath, or "" if it is not installed.
func FindProgram(name string) (string, error) {
	for dir := range strings.SplitSeq(SearchPath, ":") {
		path := filepath.Join(dir, name)
		info, err := os.Stat(path)
		switch {
		case errors.Is(err, fs.ErrNotExist), errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.ENOTDIR):
		case err != nil:
			return "", err
		case info.Mode().IsRegular() && info.Mode()&0o111 != 0:
			return path, nil
		}
	}

	return "", nil
}
