// Package sys is the agent's interface to the operating system: files, commands, accounts and change events.
//
// All names are absolute paths below one root directory, which is "/" unless the agent is confined. Paths are resolved
// so that an unprivileged user cannot redirect the agent with a link or a rename. Every file, directory and link that
// the package creates has the label that the SELinux policy specifies. Tests can make any single operation fail with
// Options.Before.
package sys

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// Op is an operation that Options.Before can make fail.
type Op string

// The operations. WriteFile performs create, write, chown, chmod, sync, rename and syncdir, in this order.
const (
	OpStat    Op = "stat"
	OpOpen    Op = "open"
	OpCreate  Op = "create"
	OpWrite   Op = "write"
	OpChown   Op = "chown"
	OpChmod   Op = "chmod"
	OpSync    Op = "sync"
	OpRename  Op = "rename"
	OpSyncDir Op = "syncdir"
	OpMkdir   Op = "mkdir"
	OpRemove  Op = "remove"
	OpExec    Op = "exec"
)

// Options configures New. The zero value is the whole machine.
type Options struct {
	// Root confines all names to this directory; "" and "/" are the whole machine.
	Root string
	// State is the agent's state directory, where UpdateFile keeps its notes. If it is "", there are no notes.
	State string
	// Unprivileged says that owners cannot be set, because the agent is confined and does not run as root.
	Unprivileged bool
	// AnyAccount says that each user and group exists, as on a simulated machine whose packages create none.
	AnyAccount bool
	// Before is called before each operation with its name (argv[0] for OpExec). If it returns an error, the
	// operation fails with it. It must be safe for concurrent use. For tests.
	Before func(op Op, name string) error
}

// Machine is the operating system below one root. It is safe for concurrent use.
type Machine struct {
	root         string
	state        string
	confined     *os.Root // nil: the whole machine
	unprivileged bool
	anyAccount   bool
	before       func(op Op, name string) error
	accounts     chan struct{}
	users        accountCache[User]
	groups       accountCache[Group]
	selinux      *SELinux
}

// New returns the Machine whose files are below o.Root. It fails if o.Root is not a directory that can be opened. The
// caller must call Close.
func New(o Options) (*Machine, error) {
	m := &Machine{
		root:         "/",
		state:        o.State,
		unprivileged: o.Unprivileged,
		anyAccount:   o.AnyAccount,
		before:       o.Before,
		accounts:     make(chan struct{}, 1),
	}

	if o.Root == "" || o.Root == "/" {
		m.selinux = detectSELinux(m)
		return m, nil
	}

	abs, err := filepath.Abs(o.Root)
	if err != nil {
		return nil, fmt.Errorf("root directory %s: %w", o.Root, err)
	}

	// Commands see the path without links.
	if abs, err = filepath.EvalSymlinks(abs); err != nil {
		return nil, fmt.Errorf("root directory: %w", err)
	}

	if m.confined, err = os.OpenRoot(abs); err != nil {
		return nil, fmt.Errorf("root directory: %w", err)
	}

	m.root = abs
	return m, nil
}

// Close closes the root directory. The Machine cannot be used afterwards.
func (m *Machine) Close() error {
	if m.confined == nil {
		return nil
	}

	return m.confined.Close()
}

// Confined reports whether there is a root directory other than "/".
func (m *Machine) Confined() bool { return m.confined != nil }

// Unprivileged reports whether owners are neither compared nor set.
func (m *Machine) Unprivileged() bool { return m.unprivileged }

// HostPath returns name as processes outside the root see it. It does not resolve links.
func (m *Machine) HostPath(name string) string { return filepath.Join(m.root, name) }

// checkHook lets tests make an operation fail, through Options.Before. Without that hook it returns nil.
func (m *Machine) checkHook(op Op, name string) error {
	if m.before == nil {
		return nil
	}

	if err := m.before(op, name); err != nil {
		return &fs.PathError{Op: string(op), Path: name, Err: err}
	}

	return nil
}

func relative(name string) string {
	return cmp.Or(strings.TrimPrefix(name, "/"), ".")
}

// ErrNotAbsolute is returned by CheckPath for a path that does not begin with "/".
var ErrNotAbsolute = errors.New("the path must be absolute")

// CheckPath returns an error unless a path is absolute, clean, free of NUL characters, within the kernel's length
// limits, and not the root itself. Paths are not cleaned automatically, because a resource would then have two names.
func CheckPath(name string) error {
	switch {
	case !strings.HasPrefix(name, "/"):
		return fmt.Errorf("%w: %q does not begin with /", ErrNotAbsolute, name)
	case strings.ContainsRune(name, 0):
		return fmt.Errorf("the path %q contains a NUL character", name)
	case name == "/":
		return errors.New("the path / is the root itself; name something below it")
	case len(name) > 4095:
		return fmt.Errorf("the path is %d bytes long; the limit is 4095", len(name))
	}

	for part := range strings.SplitSeq(name[1:], "/") {
		if len(part) > 255 {
			return fmt.Errorf("the path has a part of %d bytes; the limit is 255", len(part))
		}
	}

	if clean := filepath.Clean(name); clean != name {
		return fmt.Errorf("the path %q is not clean; write %q if you mean that", name, clean)
	}

	return nil
}
