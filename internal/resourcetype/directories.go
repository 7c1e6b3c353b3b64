package resourcetype

import "strings"

// Directory is a directory.
type Directory struct {
	// Owner is the owner's name or ID. A new directory belongs to root by default.
	Owner string `json:"owner,omitzero" adopt:"owner"`
	// Group is the group's name or ID. A new directory belongs to root by default.
	Group string `json:"group,omitzero" adopt:"group"`
	// Mode is the octal mode. The default for a new directory is 755.
	Mode string `json:"mode,omitzero" adopt:"mode"`

	// Ensure is `present`, or `absent` to remove the directory until the application is uninstalled. The default is
	// `present`.
	Ensure string `json:"ensure,omitzero" enum:"present,absent"`
}

// Validate implements Validator.
func (d *Directory) Validate(string) error { return CheckOwnership(d.Owner, d.Group, d.Mode) }

// CheckOwnership returns an error if the owner, group or mode of a file or directory is malformed. Each may be empty.
func CheckOwnership(owner, group, mode string) error {
	if strings.ContainsAny(owner+group, ": \n\x00") {
		return about("owner", "group").errorf("owner and group are plain names or numbers, without blanks and colons")
	}

	isOctal := len(mode) >= 3 && len(mode) <= 4 && strings.Trim(mode, "01234567") == ""
	if mode != "" && !isOctal {
		return about("mode").errorf("mode is %.40q: write three or four octal digits, such as 644", mode)
	}

	return nil
}
