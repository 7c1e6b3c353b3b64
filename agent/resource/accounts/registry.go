package accounts

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/agent/sys"
)

// RegistryFile holds the Registry. It is outside the agent's state directory, because it describes the machine's files:
// it also applies to "muster-agent apply", and after the agent has enrolled again.
const RegistryFile = "/var/lib/muster-accounts.json"

// maxFileSize limits how much of RegistryFile and of /etc/login.defs is read.
const maxFileSize = 16 << 20

// Opener is the part of the machine that reading the registry requires.
type Opener interface {
	Open(name string) (*os.File, error)
}

// Machine is the part of the machine that choosing numbers and saving the registry require.
type Machine interface {
	Opener
	WriteFile(name string, content []byte, a sys.Attr) error
	Users() ([]sys.User, error)
	Groups() ([]sys.Group, error)
	LookupUser(ctx context.Context, name string) (sys.User, bool, error)
	LookupGroup(ctx context.Context, name string) (sys.Group, bool, error)
}

// Registry is what the agent remembers about the access that it has taken away. Change it only while holding the
// accounts lock.
type Registry struct {
	// Retired lists the numbers that the agent has freed. Files may still have them, so no other account gets them.
	Retired []Retired `json:"retired,omitempty"`
	// Locked has the users that the agent has locked because it could not remove them, by name.
	Locked map[string]Lock `json:"locked,omitempty"`
}

// Retired is the former number of a user or group.
type Retired struct {
	Name    string `json:"name"`
	Number  int    `json:"number"`
	IsGroup bool   `json:"isGroup,omitempty"`
	Home    string `json:"home,omitempty"`
}

// Lock is the state of an account before the agent locked it.
type Lock struct {
	Expiry         string `json:"expiry,omitempty"`
	PasswordLocked bool   `json:"passwordLocked,omitempty"`
	// Groups lists the additional groups that the account has lost, except for the ones that applications declared.
	Groups []string `json:"groups,omitempty"`
}

// readFile returns the content of a file, or nil if it is missing.
func readFile(m Opener, name string) ([]byte, error) {
	f, err := m.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}

	if err != nil {
		return nil, err
	}

	defer f.Close()

	return io.ReadAll(io.LimitReader(f, maxFileSize))
}

// ReadRegistry returns the machine's registry, which is empty until the agent has removed an account.
func ReadRegistry(m Opener) (*Registry, error) {
	r := &Registry{}
	data, err := readFile(m, RegistryFile)
	if err != nil {
		return nil, fmt.Errorf("read the removed accounts in %s: %w", RegistryFile, err)
	}

	if data != nil {
		if err := json.Unmarshal(data, r); err != nil {
			return nil, fmt.Errorf("read the removed accounts in %s: %w", RegistryFile, err)
		}
	}

	if r.Locked == nil {
		r.Locked = map[string]Lock{}
	}

	return r, nil
}

// Save replaces the machine's registry.
func (r *Registry) Save(m Machine) error {
	data, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}

	return m.WriteFile(RegistryFile, append(data, '\n'), sys.Attr{Perm: 0o600, UID: -1, GID: -1})
}

// Retire adds numbers to the registry. Call it before freeing them, so that a crash cannot lose them.
func Retire(m Machine, numbers ...Retired) error {
	r, err := ReadRegistry(m)
	if err != nil {
		return err
	}

	for _, number := range numbers {
		r.Retired = slices.DeleteFunc(r.Retired, func(old Retired) bool {
			return old.Number == number.Number && old.IsGroup == number.IsGroup
		})
		r.Retired = append(r.Retired, number)
	}

	return r.Save(m)
}

// Range is the numbers that one kind of account gets.
type Range struct{ Min, Max int }

// Contains reports whether a number is in the range.
func (r Range) Contains(number int) bool { return r.Min <= number && number <= r.Max }

// ReadRange returns the range of the regular or system accounts according to login.defs(5). prefix is "UID" or "GID".
func ReadRange(m Opener, prefix string, isSystem bool) (Range, error) {
	text, err := readFile(m, "/etc/login.defs")
	setting := func(key string, byDefault int) int {
		for line := range strings.Lines(string(text)) {
			if fields := strings.Fields(line); len(fields) >= 2 && fields[0] == key {
				if number, err := strconv.ParseInt(fields[1], 0, 33); err == nil {
					byDefault = int(number)
				}
			}
		}

		return byDefault
	}

	regular := Range{setting(prefix+"_MIN", 1000), setting(prefix+"_MAX", 60000)}
	if isSystem {
		return Range{setting("SYS_"+prefix+"_MIN", 101), setting("SYS_"+prefix+"_MAX", regular.Min-1)}, err
	}

	return regular, err
}

// NewAccount describes an account that needs a number.
type NewAccount struct {
	Name              string
	IsGroup, IsSystem bool
}

// ChooseNumber returns the number for a new user or group, or nil if the tools may choose because they cannot pick a
// retired one. An account that returns gets its own number back, and with it its files. Any other account gets a number
// that is free both for users and for groups, because a new user's group usually has the user's number.
func ChooseNumber(ctx context.Context, m Machine, account NewAccount) (*int, error) {
	prefix := "UID"
	if account.IsGroup {
		prefix = "GID"
	}

	registry, err := ReadRegistry(m)
	if err != nil || len(registry.Retired) == 0 {
		return nil, err
	}

	allowed, rangeErr := ReadRange(m, prefix, account.IsSystem)
	users, usersErr := m.Users()
	groups, groupsErr := m.Groups()
	if err := errors.Join(rangeErr, usersErr, groupsErr); err != nil {
		return nil, err
	}

	// An account may share the number of the user or group with its name.
	taken := map[int]bool{}
	for _, u := range users {
		taken[u.UID] = taken[u.UID] || u.Name != account.Name
	}

	for _, g := range groups {
		taken[g.GID] = taken[g.GID] || g.Name != account.Name
	}

	for _, old := range slices.Backward(registry.Retired) {
		if old.Name != account.Name || old.IsGroup != account.IsGroup || !allowed.Contains(old.Number) {
			continue
		}

		if used, err := isInUse(ctx, m, old.Number, account.IsGroup); err != nil || !used {
			return &old.Number, err
		}
	}

	for _, old := range registry.Retired {
		taken[old.Number] = true
	}

	return findFree(ctx, m, account, allowed, taken)
}

// findFree returns a number that is not taken. Like the shadow tools, it counts down for system accounts, and up from
// the highest number so far for the others.
func findFree(ctx context.Context, m Machine, account NewAccount, allowed Range, taken map[int]bool) (*int, error) {
	highest := allowed.Min - 1
	for number, isTaken := range taken {
		if isTaken && allowed.Contains(number) {
			highest = max(highest, number)
		}
	}

	size := allowed.Max - allowed.Min + 1
	for i := range size {
		number := allowed.Min + (highest+1-allowed.Min+i)%size
		if account.IsSystem {
			number = allowed.Max - i
		}

		if taken[number] {
			continue
		}

		if used, err := isInUse(ctx, m, number, account.IsGroup); err != nil || !used {
			return &number, err
		}
	}

	return nil, fmt.Errorf("all numbers from %d to %d are in use or belonged to removed accounts: specify a number, "+
		"or delete entries from %s", allowed.Min, allowed.Max, RegistryFile)
}

// isInUse reports whether a user or group has a number, also in a directory service such as LDAP.
func isInUse(ctx context.Context, m Machine, number int, isGroup bool) (bool, error) {
	// A lookup by number returns the number as the name if no account has it.
	text := strconv.Itoa(number)
	if isGroup {
		g, _, err := m.LookupGroup(ctx, text)
		return g.Name != text, err
	}

	u, _, err := m.LookupUser(ctx, text)
	return u.Name != text, err
}
