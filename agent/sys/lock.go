package sys

import "golang.org/x/sys/unix"

// Locked reports whether another process holds an fcntl lock on a file. It takes no lock itself, which would make other
// programs fail. A file that cannot be opened counts as not locked.
func (m *Machine) Locked(name string) bool {
	f, err := m.Open(name)
	if err != nil {
		return false
	}
	defer f.Close()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	return unix.FcntlFlock(f.Fd(), unix.F_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}
