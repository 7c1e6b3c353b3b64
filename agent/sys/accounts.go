package sys

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// User is an entry of the passwd database.
type User struct {
	Name     string
	UID, GID int
	Gecos    string
	Home     string
	Shell    string
}

// Group is an entry of the group database. Members excludes users for whom it is the primary group.
type Group struct {
	Name    string
	GID     int
	Members []string
}

// accountLimit bounds the size of an account file; 64 MiB are some 500,000 accounts.
const accountLimit = 64 << 20

// Users returns the entries of /etc/passwd below the root, or the machine's if the root has no such file.
// Invalid lines are skipped. Do not change the entries.
func (m *Machine) Users() ([]User, error) { return m.users.get(m, "/etc/passwd", ParsePasswd) }

// Groups returns the entries of /etc/group, by the same rules as Users.
func (m *Machine) Groups() ([]Group, error) { return m.groups.get(m, "/etc/group", ParseGroup) }

// accountCache keeps the entries of an account file while the file does not change. The check of each file with an
// owner needs them.
type accountCache[T any] struct {
	mu      sync.Mutex
	version fileVersion
	entries []T
}

// fileVersion changes when a file is written or replaced.
type fileVersion struct {
	inode   uint64
	size    int64
	changed unix.Timespec
}

// timeResolution is the coarsest resolution of file times. A file that is younger can change again without a new time.
const timeResolution = 2 * time.Second

// get returns the parsed entries of the account file name, and reads it only if it has changed. A file that was
// modified very recently is not cached, because it could change again without getting a new timestamp.
func (c *accountCache[T]) get(m *Machine, name string, parse func([]byte) []T) ([]T, error) {
	var st unix.Stat_t
	err := unix.Lstat(m.HostPath(name), &st)
	if m.confined != nil && errors.Is(err, fs.ErrNotExist) {
		err = unix.Lstat(name, &st) // the root directory has no such file, so the machine's own is used
	}

	version := fileVersion{st.Ino, st.Size, st.Ctim}
	stable := err == nil && time.Since(time.Unix(st.Ctim.Unix())) > timeResolution
	c.mu.Lock()
	defer c.mu.Unlock()

	if stable && version == c.version {
		return c.entries, m.checkHook(OpOpen, name) // a failure that a test injects applies to cached entries too
	}

	text, err := m.accountFile(name)
	if err != nil {
		return nil, err
	}

	entries := slices.Clip(parse(text)) // so that a caller's append copies instead of changing the cache
	if stable {
		c.version = version
		c.entries = entries
	}

	return entries, nil
}

func (m *Machine) accountFile(name string) ([]byte, error) {
	f, err := m.Open(name)
	if m.confined != nil && errors.Is(err, fs.ErrNotExist) {
		whole := &Machine{root: "/"}
		f, err = whole.Open(name)
	}

	if err != nil {
		return nil, fmt.Errorf("read accounts: %w", err)
	}

	defer f.Close()

	text, err := io.ReadAll(io.LimitReader(f, accountLimit))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}

	return text, nil
}

// ParsePasswd parses the format of passwd(5).
func ParsePasswd(text []byte) []User {
	var users []User
	for line := range bytes.Lines(text) {
		f := strings.Split(strings.TrimRight(string(line), "\r\n"), ":")
		if len(f) != 7 || f[0] == "" {
			continue
		}

		uid, err1 := strconv.ParseUint(f[2], 10, 32)
		gid, err2 := strconv.ParseUint(f[3], 10, 32)
		if err1 != nil || err2 != nil {
			continue
		}

		users = append(users, User{Name: f[0], UID: int(uid), GID: int(gid), Gecos: f[4], Home: f[5], Shell: f[6]})
	}

	return users
}

// ParseGroup parses the format of group(5).
func ParseGroup(text []byte) []Group {
	var groups []Group
	for line := range bytes.Lines(text) {
		f := strings.Split(strings.TrimRight(string(line), "\r\n"), ":")
		if len(f) != 4 || f[0] == "" {
			continue
		}

		gid, err := strconv.ParseUint(f[2], 10, 32)
		if err != nil {
			continue
		}

		g := Group{Name: f[0], GID: int(gid)}
		if f[3] != "" {
			g.Members = strings.Split(f[3], ",")
		}

		groups = append(groups, g)
	}

	return groups
}

// LookupUser finds a user by name, or else by number, and reports whether it exists. It asks getent(1) for accounts
// that are not in /etc/passwd, such as LDAP accounts. A valid number always counts as a user. If it has no account, its
// GID is -1.
func (m *Machine) LookupUser(ctx context.Context, name string) (User, bool, error) {
	if m.anyAccount { // a simulated machine, on which every account exists
		return User{Name: name, UID: -1, GID: -1}, true, nil
	}

	users, err := m.Users()
	if err != nil {
		return User{}, false, err
	}

	if !slices.ContainsFunc(users, func(u User) bool { return u.Name == name || strconv.Itoa(u.UID) == name }) {
		users = append(users, ParsePasswd(m.getent(ctx, "passwd", name))...)
	}

	if i := slices.IndexFunc(users, func(u User) bool { return u.Name == name }); i >= 0 {
		return users[i], true, nil
	}

	id, ok := parseAccountID(name)
	if !ok {
		return User{}, false, nil
	}

	if i := slices.IndexFunc(users, func(u User) bool { return u.UID == id }); i >= 0 {
		return users[i], true, nil
	}

	return User{Name: name, UID: id, GID: -1}, true, nil
}

// LookupGroup finds a group by name, or else by number, and reports whether it exists. It asks getent(1) for groups
// that are not in /etc/group, such as LDAP groups. A valid number always counts as a group.
func (m *Machine) LookupGroup(ctx context.Context, name string) (Group, bool, error) {
	if m.anyAccount { // a simulated machine, on which every account exists
		return Group{Name: name, GID: -1}, true, nil
	}

	groups, err := m.Groups()
	if err != nil {
		return Group{}, false, err
	}

	if !slices.ContainsFunc(groups, func(g Group) bool { return g.Name == name || strconv.Itoa(g.GID) == name }) {
		groups = append(groups, ParseGroup(m.getent(ctx, "group", name))...)
	}

	if i := slices.IndexFunc(groups, func(g Group) bool { return g.Name == name }); i >= 0 {
		return groups[i], true, nil
	}

	id, ok := parseAccountID(name)
	if !ok {
		return Group{}, false, nil
	}

	if i := slices.IndexFunc(groups, func(g Group) bool { return g.GID == id }); i >= 0 {
		return groups[i], true, nil
	}

	return Group{Name: name, GID: id}, true, nil
}

func parseAccountID(name string) (int, bool) {
	id, err := strconv.ParseUint(name, 10, 32)
	if err != nil || id == 1<<32-1 { // the highest number means "none" to the kernel
		return 0, false
	}

	return int(id), true
}

// getent returns the output of getent(1), or nothing if it fails or the machine is confined.
func (m *Machine) getent(ctx context.Context, database, name string) []byte {
	if m.confined != nil {
		return nil
	}

	r, err := m.Run(ctx, Command{Argv: []string{"getent", "--", database, name}})
	if err != nil || r.ExitCode != 0 {
		return nil
	}

	return []byte(r.Stdout)
}

// UserName returns the name of a user number, or the number as text if it has no name.
func (m *Machine) UserName(uid int) string {
	users, _ := m.Users()
	if i := slices.IndexFunc(users, func(u User) bool { return u.UID == uid }); i >= 0 {
		return users[i].Name
	}

	return strconv.Itoa(uid)
}

// GroupName returns the name of a group number, or the number as text if it has no name.
func (m *Machine) GroupName(gid int) string {
	groups, _ := m.Groups()
	if i := slices.IndexFunc(groups, func(g Group) bool { return g.GID == gid }); i >= 0 {
		return groups[i].Name
	}

	return strconv.Itoa(gid)
}

// Shadow is an entry of shadow(5). A field that is not set is empty.
type Shadow struct {
	Hash                                     string
	MinDays, MaxDays, WarnDays, InactiveDays string
	Expiry                                   string // the first day on which the user cannot log in, counted from 1970
}

// Shadow returns a user's entry in /etc/shadow. It is zero if the file or the user is missing.
func (m *Machine) Shadow(name string) (Shadow, error) {
	f, err := m.Open("/etc/shadow")
	if errors.Is(err, fs.ErrNotExist) {
		return Shadow{}, nil
	}

	if err != nil {
		return Shadow{}, err
	}

	defer f.Close()

	text, err := io.ReadAll(io.LimitReader(f, accountLimit))
	if err != nil {
		return Shadow{}, fmt.Errorf("read /etc/shadow: %w", err)
	}

	for line := range bytes.Lines(text) {
		fields := strings.Split(string(line), ":")
		if len(fields) >= 8 && fields[0] == name {
			return Shadow{
				Hash:         fields[1],
				MinDays:      fields[3],
				MaxDays:      fields[4],
				WarnDays:     fields[5],
				InactiveDays: fields[6],
				Expiry:       fields[7],
			}, nil
		}
	}

	return Shadow{}, nil
}

// LockAccounts waits until no other goroutine changes accounts, since the system's tools give up quickly when
// another one runs. It returns the unlock function.
func (m *Machine) LockAccounts(ctx context.Context) (func(), error) {
	select {
	case m.accounts <- struct{}{}:
		return func() { <-m.accounts }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for another change of accounts: %w", ctx.Err())
	}
}
