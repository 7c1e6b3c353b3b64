package atomicfile

import (
	"fmt"
	"io"
	"os"
)

// Lock waits until no other process has locked the file at path, so that it can be read and replaced without losing a
// change. Close the result to unlock it. The lock is on the file path.lock, which stays.
func Lock(path string) (io.Closer, error) {
	f, err := os.OpenFile(path+".lock", os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}

	if err := lockFile(f); err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("lock %s: %w", path, err)
	}

	return f, nil
}
