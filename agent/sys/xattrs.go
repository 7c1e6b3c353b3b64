package sys

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Xattrs are the extended attributes of a file, which include its access control list and capabilities.
type Xattrs map[string][]byte

const (
	aclName        = "system.posix_acl_access"
	capabilityName = "security.capability"
	maxXattr       = 64 << 10 // the kernel's limit for the list of names, and for a value
)

// ReadXattrs returns the extended attributes of an open file. Users' own attributes are left out beyond 64 KiB.
func ReadXattrs(f *os.File) (Xattrs, error) { return readXattrs(int(f.Fd())) }

func readXattrs(fd int) (Xattrs, error) {
	at := "/proc/self/fd/" + strconv.Itoa(fd) // fd may have O_PATH
	if n, err := unix.Listxattr(at, nil); unsupported(err) || (err == nil && n == 0) {
		return nil, nil
	}

	x := Xattrs{}
	size := 0
	buf := make([]byte, maxXattr)
	n, err := unix.Listxattr(at, buf)

	// With too many names, or without /proc, there are none.
	if err != nil && !errors.Is(err, unix.E2BIG) && !errors.Is(err, unix.ENOENT) {
		return nil, fmt.Errorf("list the extended attributes: %w", err)
	}

	for name := range strings.SplitSeq(string(buf[:max(n, 0)]), "\x00") {
		if name == "" || (strings.HasPrefix(name, "user.") && size > maxXattr) ||
			(strings.HasPrefix(name, "security.") && name != "security.selinux" && name != capabilityName) {
			continue
		}

		if n, err := unix.Getxattr(at, name, buf); err == nil {
			x[name] = append([]byte{}, buf[:n]...)
			size = size + n
		} else if !unsupported(err) {
			return nil, fmt.Errorf("read the attribute %s: %w", name, err)
		}
	}

	return x, nil
}

func unsupported(err error) bool { return errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) }

// ForOtherContent returns the attributes without capabilities, which were given to one content.
func (x Xattrs) ForOtherContent() Xattrs {
	x = maps.Clone(x)
	delete(x, capabilityName)
	return x
}

func (x Xattrs) set(f *os.File) error {
	for name, value := range x {
		if err := unix.Fsetxattr(int(f.Fd()), name, value, 0); err != nil && !unsupported(err) {
			return fmt.Errorf("keep the attribute %s: %w", name, err)
		}
	}

	return nil
}

// replace is like set, but also removes the access control list that a new file inherits from its directory.
func (x Xattrs) replace(f *os.File) error {
	return errors.Join(removeACL(f), x.set(f))
}

func removeACL(f *os.File) error {
	if err := unix.Fremovexattr(int(f.Fd()), aclName); err != nil && !unsupported(err) {
		return fmt.Errorf("remove the inherited access control list: %w", err)
	}

	return nil
}
