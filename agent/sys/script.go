package sys

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// ScriptPath is where a program reads Command.Script.
const ScriptPath = "/dev/fd/3"

// openScript returns a read-only file in memory that contains script. A pipe would not work, because a program that
// runs as another user could not open it.
func openScript(script string) (*os.File, error) {
	fd, err := unix.MemfdCreate("script", unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	if err != nil {
		return nil, fmt.Errorf("make a file for the script: %w", err)
	}

	f := os.NewFile(uintptr(fd), "script")
	if _, err := f.WriteAt([]byte(script), 0); err != nil {
		return nil, errors.Join(fmt.Errorf("write the script: %w", err), f.Close())
	}

	_, err = unix.FcntlInt(f.Fd(), unix.F_ADD_SEALS,
		unix.F_SEAL_WRITE|unix.F_SEAL_GROW|unix.F_SEAL_SHRINK|unix.F_SEAL_SEAL)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("write the script: %w", err), f.Close())
	}

	return f, nil
}
