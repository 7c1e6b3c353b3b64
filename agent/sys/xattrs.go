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
	defaultACLName = "system.posix_acl_default"
	capabilityName = "security.capability"
	maxXattr       = 64 << 10 // the kernel's limit for the list of names, and for a value
)

// ReadXattrs returns the extended attributes of an open file. Attributes in the user namespace are skipped once 64 KiB
// have been read.
func ReadXattrs(f *os.File) (Xattrs, error) { return readXattrs(int(f.Fd())) }

// readXattrs returns the extended attributes of the file fd, which may have been opened with O_PATH. In the security
// namespace, it reads only the SELinux label and the capabilities. Attributes in the user namespace are skipped once
// maxXattr bytes have been read. A file system without extended attributes is not an error.
func readXattrs(fd int) (Xattrs, error) {
	// Go through /proc, because the calls that take a descriptor reject one with O_PATH.
	procPath := "/proc/self/fd/" + strconv.Itoa(fd)
	if n, err := unix.Listxattr(procPath, nil); isUnsupported(err) || (err == nil && n == 0) {
		return nil, nil
	}

	x := Xattrs{}
	size := 0
	buf := make([]byte, maxXattr)
	n, err := unix.Listxattr(procPath, buf)

	// If there are too many names to list, or /proc is missing, treat the file as having no attributes.
	if err != nil && !errors.Is(err, unix.E2BIG) && !errors.Is(err, unix.ENOENT) {
		return nil, fmt.Errorf("list the extended attributes: %w", err)
	}

	for name := range strings.SplitSeq(string(buf[:max(n, 0)]), "\x00") {
		overLimit := strings.HasPrefix(name, "user.") && size > maxXattr
		otherSecurity := strings.HasPrefix(name, "security.") && name != labelName && name != capabilityName
		if name == "" || overLimit || otherSecurity {
			continue
		}

		if n, err := unix.Getxattr(procPath, name, buf); err == nil {
			x[name] = append([]byte{}, buf[:n]...)
			size += n
		} else if !isUnsupported(err) {
			return nil, fmt.Errorf("read the attribute %s: %w", name, err)
		}
	}

	return x, nil
}

func isUnsupported(err error) bool {
	return errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP)
}

// ForOtherContent returns a copy of x without the file capabilities, which were granted to the old content only.
func (x Xattrs) ForOtherContent() Xattrs {
	x = maps.Clone(x)
	delete(x, capabilityName)
	return x
}

func (x Xattrs) set(f *os.File) error {
	for name, value := range x {
		if err := unix.Fsetxattr(int(f.Fd()), name, value, 0); err != nil && !isUnsupported(err) {
			return fmt.Errorf("keep the attribute %s: %w", name, err)
		}
	}

	return nil
}

// replace is like set, but also removes the access control list that a new file inherits from its directory.
func (x Xattrs) replace(f *os.File) error {
	return errors.Join(removeACL(f, aclName), x.set(f))
}

func removeACL(f *os.File, name string) error {
	if err := unix.Fremovexattr(int(f.Fd()), name); err != nil && !isUnsupported(err) {
		return fmt.Errorf("remove the inherited access control list: %w", err)
	}

	return nil
}
