package model

import "encoding/json"

// Documents of these types are returned as they were given, including unknown fields and empty values
// (contract section 3.5), so they embed preserved.

// Delimiter encloses what a template replaces; the default is ${ and }.
type Delimiter struct {
	Start string `json:"start"` // text before it; default `${`
	End   string `json:"end"`   // text behind it; default `}`

	preserved
}

// Template says how to render the content of a file.
type Template struct {
	Name       string      `json:"name"`       // name of the template, for people
	Delimiter  *Delimiter  `json:"delimiter"`  // what encloses interpolations
	Parameters []Parameter `json:"parameters"` // kept, without a meaning

	preserved
}

// File is a file of an application (contract section 3.5), a platform or a distribution (section 3.4): the last two
// give name and delimiter only.
type File struct {
	UUID      string     `json:"uuid"`
	Version   int        `json:"version"`
	Name      string     `json:"name"`      // unique in the application; required
	Path      string     `json:"path"`      // absolute path on the machine; required
	Owner     string     `json:"owner"`     // name or number; default root for new files
	Group     string     `json:"group"`     // name or number; default root for new files
	Mode      string     `json:"mode"`      // octal digits as text, such as "644"; default 644 for new files
	Template  *Template  `json:"template"`  // how to render the content
	Delimiter *Delimiter `json:"delimiter"` // what encloses interpolations in a file of a platform or distribution, which has no template
	Handling
	Declaration

	Content *string `json:"content,omitempty"`  // format 2: the template; it is stored as an upload, and not returned here
	Literal bool    `json:"verbatim,omitempty"` // format 2: write the content as it is, not as a template; default false

	Ensure      string   `json:"ensure,omitempty"`      // format 2: `present`, or `absent` to remove it until the application is uninstalled; default present
	KeepContent bool     `json:"keepContent,omitempty"` // format 2: write the content only if the file is missing, and never compare it; default false
	Validator   []string `json:"validate,omitempty"`    // format 2: a program and its arguments that must accept a new content, whose file is %s
	Place       Place    `json:"place,omitempty"`       // format 2: `before-packages`, `before-files`, `before-services` or `after-services`; default before-services

	verbatim bool
	preserved
}

// UnmarshalJSON keeps unknown fields and empty values.
func (f *File) UnmarshalJSON(data []byte) error { return decode(data, f) }

// MarshalJSON writes the document as it was given.
func (f File) MarshalJSON() ([]byte, error) { return marshalPreserved(&f, nil) }

// Package is a package of an application.
type Package struct {
	Name    string            `json:"name"`              // name of the package; required
	Names   map[string]string `json:"names,omitempty"`   // other names by package manager: `apt`, `dnf` (also for yum), `zypper`, `pacman`, `apk`
	Ensure  string            `json:"ensure,omitempty"`  // `present`, `absent` or, in format 2, `latest`: the newest version in the index of the machine; default present
	Version string            `json:"version,omitempty"` // as the package manager writes it; another version is upgraded or downgraded; default any
	Hold    *bool             `json:"hold,omitempty"`    // true: upgrades of the machine skip the package; false: they do not; default left as it is

	Recommends *bool  `json:"recommends,omitempty"` // format 2: whether apt, dnf or zypper also installs the packages that it recommends; default as the machine is set up
	Repository string `json:"repository,omitempty"` // format 2: the release that apt prefers, the repositories that dnf also enables, or the one that zypper installs from
	Handling
	Declaration

	preserved
}

// Service is a service of an application.
type Service struct {
	Name    string `json:"name"`    // name of the systemd unit, with or without .service, or of the script in /etc/init.d; required
	Enabled *bool  `json:"enabled"` // true: runs now and at boot; false: neither; default left as it is

	Running *bool `json:"running,omitempty"` // format 2: whether it runs now, so that enabled is only about the boot; default as enabled
	Handling
	Declaration

	preserved
}

// Directory is a directory of an application.
type Directory struct {
	Name  string `json:"name"`  // unique in the application; required
	Path  string `json:"path"`  // absolute path on the machine; required
	Owner string `json:"owner"` // name or number; default root for new directories
	Group string `json:"group"` // name or number; default root for new directories
	Mode  string `json:"mode"`  // octal digits as text, such as "755"; default 755 for new directories

	Ensure string `json:"ensure,omitempty"` // format 2: `present`, or `absent` to remove it until the application is uninstalled; default present
	Place  Place  `json:"place,omitempty"`  // format 2: `before-packages`, `before-files`, `before-services` or `after-services`; default before-services
	Handling
	Declaration

	preserved
}

// UserResource is a user of the machine that an application declares.
type UserResource struct {
	Name       string   `json:"name"`       // login name; required
	Password   string   `json:"password"`   // hash of the password, as in shadow(5)
	LoginGroup string   `json:"loginGroup"` // name or number of the primary group; default chosen by the machine
	Groups     []string `json:"groups"`     // names of further groups
	UID        *int     `json:"uid"`        // number; default chosen by the machine
	GID        *int     `json:"gid"`        // number of the primary group, if loginGroup is empty
	Home       string   `json:"home"`       // absolute path of the home directory; default chosen by the machine
	FullName   string   `json:"fullName"`   // for people
	Shell      string   `json:"shell"`      // path of the login shell; default chosen by the machine
	System     bool     `json:"system"`     // create a system user; default false
	CreateHome *bool    `json:"createHome"` // create the home directory, and move it when home changes; default true, unless system

	Ensure string `json:"ensure,omitempty"` // format 2: `present`, or `absent` to remove it until the application is uninstalled; default present
	Handling
	Declaration

	preserved
}

// GroupResource is a group of the machine that an application declares.
type GroupResource struct {
	Name string `json:"name"` // name of the group; required
	GID  *int   `json:"gid"`  // number; default chosen by the machine

	Ensure string `json:"ensure,omitempty"` // format 2: `present`, or `absent` to remove it until the application is uninstalled; default present
	Handling
	Declaration

	preserved
}

// Repository is a package repository of an application.
type Repository struct {
	Name       string   `json:"name"`               // unique in the application; required
	Location   string   `json:"location"`           // a URL, or for apt "URL SUITE COMPONENT..." as in sources.list(5), with options in square brackets before it; required
	Components []string `json:"components"`         // components in addition to those of location
	Managers   []string `json:"managers,omitempty"` // machines with another package manager skip the repository: `apt`, `dnf`, `zypper`, `pacman`, `apk`; default all
	Handling
	Declaration

	preserved
}

// Action is one step of a handler.
type Action struct {
	Action   string `json:"action"`   // `update`, `execute`, `restart` or `reload`; the last two do not start a service that should be stopped; required
	Resource string `json:"resource"` // `file://NAME` or `file://TREE/PATH` for update and execute, `tree://NAME` and `resource://COLLECTION/NAME` for update, `resource://commands/NAME` also for execute, `service://NAME` for update, restart and reload; required

	preserved
}

// Handler runs its actions in order when a setting or a resource in its on list changes, and for _install and
// _uninstall.
type Handler struct {
	Name string   `json:"name"` // needed to run it by hand with `muster host run-handler`
	On   []string `json:"on"`   // keys of settings, `_install` and `_uninstall`; in format 2 also `file://NAME`, `tree://NAME`, `package://NAME` and `resource://COLLECTION/NAME`
	Do   []Action `json:"do"`   // actions, done in this order

	Risky *Risky `json:"risky,omitempty"` // undo the change unless the machine still works after these actions

	When json.RawMessage `json:"when,omitempty"` // format 2: the handler is declared only if this gives true

	preserved
}

// Parameter declares a setting of an application, with its default and schema.
type Parameter struct {
	UUID        string          `json:"uuid"`
	Version     int             `json:"version"`
	Name        string          `json:"name"`        // unique in the application; required
	Description string          `json:"description"` // for people
	Key         string          `json:"key"`         // key of the setting; required
	Value       json.RawMessage `json:"value"`       // value without a setting; default none
	Schema      json.RawMessage `json:"schema"`      // JSON schema of valid values; with `secret: true` the value is hidden from those who may not see secrets
	Generate    int             `json:"generate"`    // format 2: a host without a setting gets a secret of so many random letters and digits

	preserved
}

// UnmarshalJSON keeps unknown fields and empty values.
func (p *Parameter) UnmarshalJSON(data []byte) error { return decode(data, p) }

// MarshalJSON writes the document as it was given.
func (p Parameter) MarshalJSON() ([]byte, error) { return marshalPreserved(&p, nil) }

// Compatibility names an operating system that an application is made for.
type Compatibility struct {
	Type    string `json:"type"`    // operating system
	Version string `json:"version"` // its version

	preserved
}
