package resourcetype

import (
	"errors"
	"path"
	"strconv"
	"strings"
)

// PermissionsName is the name of the resource type of Permissions.
const PermissionsName = "permissions"

// Permissions is the owner, group and mode of the files and directories that match a pattern. Nothing is created, and a
// missing path is not an error.
type Permissions struct {
	// Path is an absolute path, which can contain the wildcards `*`, `?` and `[a-z]`.
	Path string `json:"path" id:"true"`
	// Type is the kind of entry to change. By default, both files and directories are changed.
	Type string `json:"type,omitempty" enum:"file,directory" id:"true"`
	// Recursive is whether to also change everything below the matching directories.
	Recursive bool `json:"recursive,omitempty"`
	// Owner is the owner's name or ID.
	Owner string `json:"owner,omitempty"`
	// Group is the group's name or ID.
	Group string `json:"group,omitempty"`
	// Mode is an octal mode such as `0640`, or a symbolic mode as in chmod(1), such as `go-w` or `u=rwX,go=`.
	Mode string `json:"mode,omitempty"`
}

func permissions() Definition {
	return Definition{
		Name:    PermissionsName,
		Noun:    "permission rule",
		New:     func() Attributes { return new(Permissions) },
		Example: `{"path": "/etc/cron.*", "owner": "root", "mode": "go-rwx"}`,
	}
}

// ID returns the path, followed by "#" and the type if there is one.
func (p *Permissions) ID(string) string {
	if p.Type == "" {
		return p.Path
	}

	return p.Path + "#" + p.Type
}

// Validate implements Attributes.
func (p *Permissions) Validate(string) error {
	if err := checkPath("path", p.Path); err != nil {
		return err
	}

	for part := range strings.SplitSeq(p.Path, "/") {
		if _, err := path.Match(part, ""); err != nil {
			return about("path").errorf(
				"path %.200q is not a valid pattern: close each [ with ], or escape it with a backslash", p.Path)
		}
	}

	switch {
	case strings.Contains(p.Path, "**"):
		return about("path").errorf("path cannot contain **: name the top directory and set recursive to true")
	case p.Owner+p.Group+p.Mode == "":
		return errors.New("there is nothing to change: set owner, group or mode")
	case strings.ContainsAny(p.Owner+p.Group, ": \n\x00"):
		return about("owner", "group").errorf("owner and group must be plain names or numbers, without spaces or colons")
	}

	_, err := ChangeMode(p.Mode, 0, false)
	return err
}

// ChangeMode returns the permission bits that result from applying an octal or symbolic mode to perm. An empty mode
// changes nothing. Unlike in chmod(1), a clause that names nobody applies to all, regardless of the umask.
func ChangeMode(mode string, perm uint32, isDir bool) (uint32, error) {
	if mode == "" {
		return perm, nil
	}

	if octal, err := strconv.ParseUint(mode, 8, 12); err == nil && len(mode) >= 3 {
		return uint32(octal), nil
	}

	for clause := range strings.SplitSeq(mode, ",") {
		actions := strings.TrimLeft(clause, "ugoa")
		if strings.IndexAny(actions, "+-=") != 0 || strings.Trim(actions, "+-=rwxXst") != "" {
			return 0, about("mode").errorf("mode %.40q is not valid: write an octal mode such as 0640, "+
				"or a symbolic mode such as go-w or u=rwX,go=", mode)
		}

		perm = applyModeActions(actions, modeMask(strings.TrimSuffix(clause, actions)), perm, isDir)
	}

	return perm, nil
}

// modeMask returns the bits that belong to the classes of users in who, such as "go".
func modeMask(who string) (mask uint32) {
	if who == "" {
		return 0o7777
	}

	masks := map[rune]uint32{'u': 0o4700, 'g': 0o2070, 'o': 0o1007, 'a': 0o7777}
	for _, class := range who {
		mask |= masks[class]
	}

	return mask
}

// applyModeActions applies actions such as "+r-w" to the bits of perm that are in mask.
func applyModeActions(actions string, mask, perm uint32, isDir bool) uint32 {
	bits := map[rune]uint32{'r': 0o444, 'w': 0o222, 'x': 0o111, 's': 0o6000, 't': 0o1000}
	var operator rune
	for _, letter := range actions {
		switch {
		case strings.ContainsRune("+-=", letter):
			operator = letter
			bits['X'] = 0
			if isDir || perm&0o111 != 0 {
				bits['X'] = 0o111
			}

			// As in chmod(1), "=" leaves a directory's setuid and setgid alone.
			if letter == '=' && isDir {
				perm &^= mask &^ 0o6000
			} else if letter == '=' {
				perm &^= mask
			}
		case operator == '-':
			perm &^= bits[letter] & mask
		default:
			perm |= bits[letter] & mask
		}
	}

	return perm
}
