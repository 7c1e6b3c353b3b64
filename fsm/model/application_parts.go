package model

import "encoding/json"

// Documents of these types are returned as they were given, including unknown fields and empty values
// (contract section 3.5), so they embed preserved.

// Delimiter is the pair of markers around an interpolation in a template. The default is ${ and }.
type Delimiter struct {
	Start string `json:"start"` // text that starts an interpolation; default `${`
	End   string `json:"end"`   // text that ends an interpolation; default `}`

	preserved
}

// Template says how to render the content of a file.
type Template struct {
	Name       string      `json:"name"`       // human-readable name of the template
	Delimiter  *Delimiter  `json:"delimiter"`  // what encloses interpolations
	Parameters []Parameter `json:"parameters"` // stored, but not used

	preserved
}

// File is a file that an application, platform or distribution provides. The files of platforms and distributions have
// only a name and a delimiter (contract sections 3.4 and 3.5).
type File struct {
	UUID     string    `json:"uuid"`
	Version  int       `json:"version"`
	Name     string    `json:"name"`     // unique in the application; required
	Path     string    `json:"path"`     // absolute path on the machine; required
	Owner    string    `json:"owner"`    // name or number; default root for new files
	Group    string    `json:"group"`    // name or number; default root for new files
	Mode     string    `json:"mode"`     // octal digits as text, such as "644"; default 644 for new files
	Template *Template `json:"template"` // how to render the content
	// Delimiter is the pair of markers around interpolations in a platform's or distribution's file, which has no template
	// field
	Delimiter *Delimiter `json:"delimiter"`
	Handling
	Declaration

	Content *string `json:"content,omitempty"`  // format 2: the template; it is stored as an upload, and not returned here
	Literal bool    `json:"verbatim,omitempty"` // format 2: write the content as it is, not as a template; default false

	// Ensure is `present`, or `absent` to remove the file until the application is uninstalled (format 2); default present
	Ensure string `json:"ensure,omitempty"`
	// KeepContent is true to write the content only if the file is missing, and never compare it (format 2); default false
	KeepContent bool `json:"keepContent,omitempty"`
	// Validator is a program and its arguments that must accept new content before it is installed. %s stands for the file
	// to check (format 2)
	Validator []string `json:"validate,omitempty"`
	// Place is when the file is applied: `before-packages`, `before-files`, `before-services` or `after-services` (format
	// 2); default before-services
	Place Place `json:"place,omitempty"`

	verbatim bool
	preserved
}

// UnmarshalJSON keeps unknown fields and empty values.
func (f *File) UnmarshalJSON(data []byte) error { return decode(data, f) }

// MarshalJSON writes the document as it was given.
func (f File) MarshalJSON() ([]byte, error) { return marshalPreserved(&f, nil) }

// Package is a package of an application.
type Package struct {
	Name string `json:"name"` // name of the package; required
	// Names is the package's name for package managers that use a different one: `apt`, `dnf` (also for yum), `zypper`,
	// `pacman`, `apk`
	Names map[string]string `json:"names,omitempty"`
	// Ensure is `present`, `absent` or, in format 2, `latest` for the newest version in the machine's package index;
	// default present
	Ensure string `json:"ensure,omitempty"`
	// Version is the version in the package manager's notation. Any other version is upgraded or downgraded; default any
	Version string `json:"version,omitempty"`
	// Hold is true to exclude the package from system upgrades, or false to include it; default left as it is
	Hold *bool `json:"hold,omitempty"`

	// Recommends is whether apt, dnf or zypper also installs recommended packages (format 2); default as the machine is
	// set up
	Recommends *bool `json:"recommends,omitempty"`
	// Repository is the release that apt prefers, the repositories that dnf also enables, or the repository that zypper
	// installs from (format 2)
	Repository string `json:"repository,omitempty"`
	Handling
	Declaration

	preserved
}

// Service is a service of an application.
type Service struct {
	// Name is the name of the systemd unit, with or without .service, or of the script in /etc/init.d; required
	Name    string `json:"name"`
	Enabled *bool  `json:"enabled"` // true: runs now and at boot; false: neither; default left as it is

	// Running is whether the service runs now. If it is set, enabled only controls starting at boot (format 2); default as
	// enabled
	Running *bool `json:"running,omitempty"`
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

	// Ensure is `present`, or `absent` to remove the directory until the application is uninstalled (format 2); default
	// present
	Ensure string `json:"ensure,omitempty"`
	// Place is when the directory is applied: `before-packages`, `before-files`, `before-services` or `after-services`
	// (format 2); default before-services
	Place Place `json:"place,omitempty"`
	Handling
	Declaration

	preserved
}

// UserResource is a user of the machine that an application declares.
type UserResource struct {
	Name       string   `json:"name"`       // login name; required
	Password   string   `json:"password"`   // hash of the password, as in shadow(5)
	LoginGroup string   `json:"loginGroup"` // name or number of the primary group; default chosen by the machine
	Groups     []string `json:"groups"`     // names of additional groups
	UID        *int     `json:"uid"`        // number; default chosen by the machine
	GID        *int     `json:"gid"`        // number of the primary group, if loginGroup is empty
	Home       string   `json:"home"`       // absolute path of the home directory; default chosen by the machine
	FullName   string   `json:"fullName"`   // the user's full name
	Shell      string   `json:"shell"`      // path of the login shell; default chosen by the machine
	System     bool     `json:"system"`     // create a system user; default false
	// CreateHome is whether to create the home directory, and to move it when home changes; default true, unless system
	CreateHome *bool `json:"createHome"`

	// Ensure is `present`, or `absent` to remove the user until the application is uninstalled (format 2); default present
	Ensure string `json:"ensure,omitempty"`
	Handling
	Declaration

	preserved
}

// GroupResource is a group of the machine that an application declares.
type GroupResource struct {
	Name string `json:"name"` // name of the group; required
	GID  *int   `json:"gid"`  // number; default chosen by the machine

	// Ensure is `present`, or `absent` to remove the group until the application is uninstalled (format 2); default
	// present
	Ensure string `json:"ensure,omitempty"`
	Handling
	Declaration

	preserved
}

// Repository is a package repository of an application.
type Repository struct {
	Name string `json:"name"` // unique in the application; required
	// Location is a URL or, for apt, "URL SUITE COMPONENT..." as in sources.list(5), optionally preceded by options in
	// square brackets; required
	Location   string   `json:"location"`
	Components []string `json:"components"` // components to use in addition to the ones in location
	// Managers is the list of package managers that use the repository: `apt`, `dnf`, `zypper`, `pacman`, `apk`. Other
	// machines skip it; default all
	Managers []string `json:"managers,omitempty"`
	Handling
	Declaration

	preserved
}

// Action is one step of a handler.
type Action struct {
	// Action is `update`, `execute`, `restart` or `reload`. The last two don't start a service that should be stopped;
	// required
	Action string `json:"action"`
	// Resource is the target: `file://NAME` or `file://TREE/PATH` for update and execute, `tree://NAME` and
	// `resource://COLLECTION/NAME` for update, `resource://commands/NAME` also for execute, `service://NAME` for update,
	// restart and reload; required
	Resource string `json:"resource"`

	preserved
}

// Handler runs its actions in order when a setting or a resource in its on list changes, and for _install and
// _uninstall.
type Handler struct {
	Name string `json:"name"` // needed to run it by hand with `muster app run-handler`
	// On is the list of triggers: setting keys, `_install` and `_uninstall`. Format 2 also accepts `file://NAME`,
	// `tree://NAME`, `package://NAME` and `resource://COLLECTION/NAME`
	On []string `json:"on"`
	Do []Action `json:"do"` // actions, done in this order

	Risky *Risky `json:"risky,omitempty"` // undo the change unless the machine still works after these actions

	When json.RawMessage `json:"when,omitempty"` // format 2: the handler is declared only if this is true

	preserved
}

// Parameter declares a setting of an application, with its default and schema.
type Parameter struct {
	UUID        string          `json:"uuid"`
	Version     int             `json:"version"`
	Name        string          `json:"name"`        // unique in the application; required
	Description string          `json:"description"` // human-readable description
	Key         string          `json:"key"`         // key of the setting; required
	Value       json.RawMessage `json:"value"`       // value to use if there is no setting; default none
	// Schema is the JSON schema of valid values. With `secret: true`, the value is hidden from users who may not see
	// secrets
	Schema json.RawMessage `json:"schema"`
	// Generate is the length of a random secret of letters and digits, which is generated for each host that has no
	// setting (format 2)
	Generate int `json:"generate"`

	preserved
}

// UnmarshalJSON keeps unknown fields and empty values.
func (p *Parameter) UnmarshalJSON(data []byte) error { return decode(data, p) }

// MarshalJSON writes the document as it was given.
func (p Parameter) MarshalJSON() ([]byte, error) { return marshalPreserved(&p, nil) }

// Compatibility names an operating system that an application is made for.
type Compatibility struct {
	Type    string `json:"type"`    // operating system
	Version string `json:"version"` // version of the operating system

	preserved
}
