package resourcetype

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/internal/pattern"
)

// User is a local user account.
type User struct {
	// Password is the password hash, as in shadow(5), or a password that the server hashes. `!` disables the password,
	// but not SSH keys.
	Password string `json:"password,omitzero" secret:"true"`
	// KeepPassword is whether to set `password` only while the account has none, so that the user can change it.
	KeepPassword bool `json:"keepPassword,omitzero"`
	// LoginGroup is the name or ID of the primary group. By default, the host chooses it.
	LoginGroup string `json:"loginGroup,omitzero" adopt:"group"`
	// Groups is the complete list of additional groups, so `[]` removes the user from all of them. By default, the
	// groups are left unchanged.
	Groups []string `json:"groups,omitzero" adopt:"groups"`
	// UID is the user ID. By default, the host chooses it.
	UID *int `json:"uid,omitzero" adopt:"uid" range:"-1,4294967294"`
	// GID is the ID of the primary group, if `loginGroup` is empty.
	GID *int `json:"gid,omitzero" range:"-1,4294967294"`
	// Home is the absolute path of the home directory. By default, the host chooses it.
	Home string `json:"home,omitzero" adopt:"dir"`
	// FullName is the user's full name.
	FullName string `json:"fullName,omitzero" adopt:"gecos"`
	// Shell is the path of the login shell. By default, the host chooses it.
	Shell string `json:"shell,omitzero" adopt:"shell"`
	// System is whether to create a system user.
	System bool `json:"system,omitzero"`
	// CreateHome is whether to create the home directory, and to move it when `home` changes. The default is true,
	// except for system users.
	CreateHome *bool `json:"createHome,omitzero"`

	// AccountLocked is whether to refuse all logins, including with SSH keys. By default, a lock is left unchanged.
	AccountLocked *bool `json:"accountLocked,omitzero" adopt:"accountLocked"`
	// Expires is the first day on which the user can no longer log in, such as `2031-12-31`, or `never`.
	Expires string `json:"expires,omitzero" adopt:"expires"`
	// PasswordMaxDays is the number of days after which the user must change the password, or -1 for no limit.
	PasswordMaxDays *int `json:"passwordMaxDays,omitzero" adopt:"passwordMaxDays" range:"-1,99999"`
	// PasswordMinDays is the number of days before the user can change the password again, or -1 for no limit.
	PasswordMinDays *int `json:"passwordMinDays,omitzero" adopt:"passwordMinDays" range:"-1,99999"`
	// PasswordWarnDays is the number of days for which the user is warned before the password expires, or -1 for none.
	PasswordWarnDays *int `json:"passwordWarnDays,omitzero" adopt:"passwordWarnDays" range:"-1,99999"`
	// PasswordInactiveDays is the number of days for which an expired password can still be changed at login, or -1 for
	// no limit.
	PasswordInactiveDays *int `json:"passwordInactiveDays,omitzero" adopt:"passwordInactiveDays" range:"-1,99999"`

	// Ensure is `present`, or `absent` to remove the user until the application is uninstalled. The default is
	// `present`.
	Ensure string `json:"ensure,omitzero" enum:"present,absent"`
}

// Validate implements Validator. The id is the login name.
func (u *User) Validate(id string) error {
	if err := CheckAccountName("user", id); err != nil {
		return err
	}

	for _, group := range append([]string{u.LoginGroup}, u.Groups...) {
		if _, err := strconv.ParseUint(group, 10, 32); group == "" || err == nil {
			continue
		}

		if err := CheckAccountName("group", group); err != nil {
			return err
		}
	}

	if err := checkPath("home", u.Home); err != nil && u.Home != "" && u.Home != "/" {
		return err
	}

	if err := checkPath("shell", u.Shell); err != nil && u.Shell != "" {
		return err
	}

	if strings.ContainsAny(u.FullName+u.Shell+u.Password+u.Home, ":\n\x00") {
		return about("fullName", "shell", "home", "password").errorf(
			"fullName, shell, home and password cannot contain a colon or a line break")
	}

	if _, err := ExpiryDay(u.Expires); err != nil && u.Expires != "" {
		return err
	}

	if id == "root" && u.IsLocked() {
		return about("accountLocked").errorf(
			`accountLocked would also stop root's cron jobs: to disable its password, set password to "!"`)
	}

	return nil
}

// IsLocked reports whether the account must refuse all logins.
func (u *User) IsLocked() bool { return u.AccountLocked != nil && *u.AccountLocked }

// PrimaryGroup returns the name or ID of the user's primary group, or "" if the host chooses it.
func (u *User) PrimaryGroup() string {
	if gid := ManagedID(u.GID); gid != nil && u.LoginGroup == "" {
		return strconv.Itoa(*gid)
	}

	return u.LoginGroup
}

// ManagedID returns the ID of a user or group, or nil if the host chooses it, which -1 also means.
func ManagedID(id *int) *int {
	if id == nil || *id < 0 {
		return nil
	}

	return id
}

// accountName matches the names that Debian's tools accept without --force, and also capital letters.
var accountName = pattern.Lazy(`^[A-Za-z_][A-Za-z0-9_.-]{0,30}[A-Za-z0-9_.$-]?$`)

// CheckAccountName returns an error unless name is safe in commands and system files. kind is "user" or "group".
func CheckAccountName(kind, name string) error {
	if !accountName().MatchString(name) {
		return fmt.Errorf("%.80q cannot be the name of a %s: use a letter, then letters, digits and _ . - (32 at most)",
			name, kind)
	}

	return nil
}

// DeclaredAttribute returns the name under which applications declare an attribute that agents report. The names differ
// only for users, whose reports follow passwd(5) for ComodIT's client.
func DeclaredAttribute(resourceType, reported string) string {
	names := map[string]string{"dir": "home", "gecos": "fullName", "group": "loginGroup", "passwordHash": "password"}
	if name, ok := names[reported]; ok && resourceType == "users" {
		return name
	}

	return reported
}
