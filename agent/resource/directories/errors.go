package directories

import (
	"errors"
	"syscall"
)

// isNotEmpty accepts both errors that POSIX allows.
func isNotEmpty(err error) bool {
	return errors.Is(err, syscall.ENOTEMPTY) || errors.Is(err, syscall.EEXIST)
}
