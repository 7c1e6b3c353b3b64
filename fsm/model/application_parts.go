package model

import (
	"encoding/json"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// Documents of these types are returned as they were given, including unknown fields and empty values
// (contract section 3.5), so they embed preserved.

// Delimiter is the pair of markers around an interpolation in a template. The default is ${ and }.
type Delimiter struct {
	// Start is the text that starts an interpolation. The default is `${`.
	Start string `json:"start"`
	// End is the text that ends an interpolation. The default is `}`.
	End string `json:"end"`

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
	UUID    string `json:"uuid"`
	Version int    `json:"version"`
	// Name is the name that plans, drift reports and handlers use. YAML derives it from the path. It is required in
	// JSON.
	Name string `json:"name"`
	// Path is the file's absolute path. It is required.
	Path string `json:"path"`
	// Owner is the owner's name or ID. A new file belongs to root by default.
	Owner string `json:"owner"`
	// Group is the group's name or ID. A new file belongs to root by default.
	Group string `json:"group"`
	// Mode is the octal mode. The default for a new file is 644.
	Mode     string    `json:"mode"`
	Template *Template `json:"template"` // how to render the content
	// Delimiter is the pair of markers around interpolations in a platform's or distribution's file, which has no template
	// field
	Delimiter *Delimiter `json:"delimiter"`
	Handling
	Declaration

	// Content is the file's template. The API stores it separately, and returns it only on request.
	Content *string `json:"content,omitempty"`
	// Literal is whether to write the content unchanged instead of rendering it as a template.
	Literal bool `json:"verbatim,omitempty"`

	// Ensure is `present`, or `absent` to remove the file until the application is uninstalled. The default is
	// `present`.
	Ensure string `json:"ensure,omitempty"`
	// KeepContent is whether to write the content only if the file is missing, and never compare it.
	KeepContent bool `json:"keepContent,omitempty"`
	// Validator is a program and its arguments that must accept new content before it is installed. %s stands for the
	// file to check.
	Validator []string `json:"validate,omitempty"`
	// Place is when the file is applied: `before-packages`, `before-files`, `before-services` or `after-services`. The
	// default is `before-services`.
	Place Place `json:"place,omitempty"`

	verbatim bool
	preserved
}

// UnmarshalJSON keeps unknown fields and empty values.
func (f *File) UnmarshalJSON(data []byte) error { return decode(data, f) }

// MarshalJSON writes the document as it was given.
func (f File) MarshalJSON() ([]byte, error) { return MarshalPreserved(&f, nil) }

// Package is a package of an application.
type Package struct {
	// Name is the package's name, or a dnf module stream such as `@nodejs:20`. It is required.
	Name string `json:"name"`
	// Names is the package's name for package managers that use a different one, by manager: `apt`, `dnf` (also for
	// yum), `zypper`, `pacman` or `apk`.
	Names map[string]string `json:"names,omitempty"`
	resourcetype.Package
	Handling
	Declaration

	preserved
}

// Service is a service of an application.
type Service struct {
	// Name is the name of the systemd unit, with or without .service, or of the script in /etc/init.d. It is required.
	Name string `json:"name"`
	resourcetype.Service
	Handling
	Declaration

	preserved
}

// Directory is a directory of an application.
type Directory struct {
	// Name is the name that plans, drift reports and handlers use. YAML derives it from the path. It is required in
	// JSON.
	Name string `json:"name"`
	// Path is the directory's absolute path. It is required.
	Path string `json:"path"`
	resourcetype.Directory
	// Place is when the directory is applied: `before-packages`, `before-files`, `before-services` or `after-services`.
	// The default is `before-services`.
	Place Place `json:"place,omitempty"`
	Handling
	Declaration

	preserved
}

// UserResource is a user of the machine that an application declares.
type UserResource struct {
	// Name is the login name. It is required.
	Name string `json:"name"`
	resourcetype.User
	Handling
	Declaration

	preserved
}

// GroupResource is a group of the machine that an application declares.
type GroupResource struct {
	// Name is the group's name. It is required.
	Name string `json:"name"`
	resourcetype.Group
	Handling
	Declaration

	preserved
}

// Repository is a package repository of an application.
type Repository struct {
	// Name is the repository's name, which also names its file on the host. It is required.
	Name string `json:"name"`
	resourcetype.Repository
	Handling
	Declaration

	preserved
}

// Action is one step of a handler.
type Action struct {
	// Action is `update`, `execute`, `restart` or `reload`. The last two don't start a service that should be stopped.
	// It is required.
	Action string `json:"action"`
	// Resource is the target, such as `service://NAME`, `file://NAME`, `tree://NAME` or `resource://TYPE/NAME`. You can
	// execute only files and commands, and restart or reload only services. It is required.
	Resource string `json:"resource"`

	preserved
}

// Handler runs its actions in order when a setting or a resource in its on list changes, and for _install and
// _uninstall.
type Handler struct {
	// Name is the name with which `muster app run-handler` runs the handler.
	Name string `json:"name"`
	// On is the list of triggers: setting keys, `_install`, `_uninstall`, or resources such as `file://NAME`,
	// `tree://NAME`, `package://NAME` and `resource://TYPE/NAME`.
	On []string `json:"on"`
	// Do is the list of actions, which run in this order.
	Do []Action `json:"do"`

	// Risky is whether to undo the change if the host stops working after these actions.
	Risky *Risky `json:"risky,omitempty"`

	// When is a condition. The handler is declared only if it is true.
	When json.RawMessage `json:"when,omitempty"`

	// isForRemovedItems marks a handler that Expand has added. It has no triggers, but keeps the actions available that
	// the removal of an instance may notify.
	isForRemovedItems bool

	preserved
}

// Parameter declares a setting of an application, with its default and schema.
type Parameter struct {
	UUID    string `json:"uuid"`
	Version int    `json:"version"`
	// Name is a name that is unique in the application. YAML uses the key by default. It is required in JSON.
	Name string `json:"name"`
	// Description is a description of what the setting does.
	Description string `json:"description"`
	// Key is the setting's key. It is required.
	Key string `json:"key"`
	// Value is the default value, which applies if no setting has the key.
	Value json.RawMessage `json:"value"`
	// Schema is the JSON Schema of valid values. With `secret: true`, the value is hidden from users who may not see
	// secrets.
	Schema json.RawMessage `json:"schema"`
	// Generate is the length of a random secret of letters and digits, which Muster generates for each host that has no
	// setting. With `ssh`, the secret is an Ed25519 private key.
	Generate Generator `json:"generate"`

	preserved
}

// UnmarshalJSON keeps unknown fields and empty values.
func (p *Parameter) UnmarshalJSON(data []byte) error { return decode(data, p) }

// MarshalJSON writes the document as it was given.
func (p Parameter) MarshalJSON() ([]byte, error) { return MarshalPreserved(&p, nil) }
