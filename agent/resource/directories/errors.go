package directories

import (
	"errors"
	"syscall"
)

// isNotEmpty reports whether err says that a directory is not empty. POSIX allows two error codes for that.
func isNotEmpty(err error) bool {
	return errors.Is(err, syscall.ENOTEMPTY) || errors.Is(err, syscall.EEXIST)
}
