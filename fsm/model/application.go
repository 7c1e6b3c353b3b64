package model

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// Application is a set of packages, files, services and other resources that are installed on hosts together. The
// server returns it as it was submitted, except for the fields that the server sets (contract section 3.5).
type Application struct {
	UUID    string `json:"uuid"`
	Version int    `json:"version"`
	// Format is 1 for an application in ComodIT's format. Otherwise, omit it. Reading YAML fills it in, because JSON
	// without it has ComodIT's format.
	Format int `json:"format,omitempty"`
	// Name is the application's name, which is unique in the organization. YAML uses the file's name by default. It is
	// required in JSON.
	Name string `json:"name"`
	// Description is a description of what the application does.
	Description  string    `json:"description"`
	Organization string    `json:"organization"`
	Locked       bool      `json:"locked" readonly:"true"` // it cannot be changed
	Packages     []Package `json:"packages"`               // packages to install
	Services     []Service `json:"services"`               // services to run, or to stop
	// Files is the list of files to write. Upload their contents with `muster app edit --upload`
	Files       []File      `json:"files" createonly:"muster app edit"`
	Directories []Directory `json:"directories"` // directories to create
	// Trees is the list of directory trees to copy. Upload their contents with `muster app edit --upload-tree`
	Trees        []Tree          `json:"trees"`
	Users        []UserResource  `json:"users"`        // users of the machine
	Groups       []GroupResource `json:"groups"`       // groups of the machine
	Repositories []Repository    `json:"repositories"` // sources of packages
	// Entries is the list of resources of all other types, including plugins. Each item has a `collection`, a `name`
	// and `attributes`. They are applied in this order.
	Entries []Entry `json:"resources"`
	// Parameters is the list of settings that the templates use.
	Parameters []Parameter `json:"parameters" createonly:"muster app edit"`
	// Handlers is the list of actions to run when a setting or resource changes, or when the application is installed
	// or uninstalled.
	Handlers []Handler `json:"handlers"`
	// Compatibility is the list of operating systems that the application supports. Other systems are refused, unless
	// the setting accepted_systems lists them. In ComodIT's format, the list has no effect.
	Compatibility []Compatibility `json:"compatibility"`
	// FollowedBy is the list of applications that complete this one. They are applied after it, whichever a role lists
	// first, and this application fails on a host that lacks one of them.
	FollowedBy []Follower `json:"followedBy,omitempty"`
	// Warnings is the list of warnings to show in a plan that changes the application on a host.
	Warnings []Warning `json:"warnings,omitempty"`
	// CopyOf is the library application that this one was copied from, with a digest of the copied version.
	CopyOf string `json:"copyOf,omitempty"`
	// FetchedFrom is the Git repository, path and commit from which a site has taken the application, as
	// URL//PATH@COMMIT. It is only a record, and the server never fetches anything.
	FetchedFrom string `json:"fetchedFrom,omitempty"`
	Handling
	SiteMark

	// Behavior is stored with the document, but the API omits it.
	Behavior Behavior `json:"behavior,omitzero" readonly:"true" internal:"true"`

	expanded bool // it is the result of Expand
	canPull  bool // the library has another version
	preserved
}

// UnmarshalJSON keeps unknown fields and empty values.
func (a *Application) UnmarshalJSON(data []byte) error { return decode(data, a) }

// MarshalJSON writes the document as it was given, with the fields that every application has.
func (a Application) MarshalJSON() ([]byte, error) {
	none := []any{}
	return MarshalPreserved(&a, map[string]any{
		"description": "", "locked": false, "canPull": a.canPull, "canPush": false,
		"packages": none, "services": none, "files": none, "directories": none,
		"users": none, "groups": none, "repositories": none,
		"parameters": none, "handlers": none,
	})
}

// Resources returns all resources that the application declares, including the contents of expanded trees, in the order
// in which they are applied. Each type of resource comes after the types that it may depend on.
func (a *Application) Resources() []Resource {
	out := make([]Resource, 0,
		len(a.Groups)+len(a.Users)+len(a.Repositories)+len(a.Packages)+len(a.Directories)+len(a.Files)+len(a.Services))
	earlyAccounts, lateAccounts := a.orderAccounts()
	out = append(out, earlyAccounts...)
	out = a.appendPlace(out, BeforePackages)
	out = appendResources(out, a.Repositories)
	out = appendResources(out, a.Packages)
	out = append(out, lateAccounts...)
	out = a.appendPlace(out, BeforeFiles)
	out = a.appendPlace(out, BeforeServices)
	out = appendResources(out, a.Services)
	return a.appendPlace(out, AfterServices)
}

func appendResources[T any, P interface {
	*T
	Resource
}](out []Resource, parts []T) []Resource {
	for i := range parts {
		out = append(out, P(&parts[i]))
	}

	return out
}

// Resource returns a resource by its type and its name in the application, or nil.
func (a *Application) Resource(resourceType, name string) Resource {
	if f := a.File(name); f != nil && resourceType == TypeFiles { // avoid listing what may be thousands of files
		return f
	}

	if e := a.Entry(resourceType + "/" + name); e != nil {
		return e
	}

	for _, r := range a.Resources() {
		if ref := r.Ref(); ref.Type == resourceType && ref.Name == name {
			return r
		}
	}

	return nil
}

// ClearServerFields removes the fields that only the server sets (contract section 1.6), at all depths.
func (a *Application) ClearServerFields() {
	a.UUID = ""
	a.Version = 0
	a.Organization = ""
	a.Locked = false
	a.Site = ""
	a.drop("behavior", "site", "uuid", "version", "organization", "locked", "canPull", "canPush",
		"publishedAs", "purchasedAs")
	clearParts(a.Files, a.Parameters)
}

// SetPurchased sets the fields by which the ComodIT client recognizes an application that was copied from the store.
// canPull means that the library has a different version.
func (a *Application) SetPurchased(canPull bool) {
	a.fields = maps.Clone(a.fields) // the map may be shared with a stored row
	a.keep("purchasedAs", ToJSON(a.UUID))
	a.canPull = canPull
}

// find returns a pointer to the first element of list for which is returns true, or nil.
func find[T any](list []T, is func(*T) bool) *T {
	for i := range list {
		if is(&list[i]) {
			return &list[i]
		}
	}

	return nil
}

// File returns a file of the application or of one of its trees by name, or nil.
func (a *Application) File(name string) *File {
	if tree, ok := TreeOf(name); ok {
		return a.treeFile(tree, name)
	}

	return find(a.Files, func(f *File) bool { return f.Name == name })
}

// Service returns a service by name, or nil.
func (a *Application) Service(name string) *Service {
	return find(a.Services, func(s *Service) bool { return s.Name == name })
}

// Package returns a package by name, or nil.
func (a *Application) Package(name string) *Package {
	return find(a.Packages, func(p *Package) bool { return p.Name == name })
}

// Handler returns a handler by name, or nil.
func (a *Application) Handler(name string) *Handler {
	return find(a.Handlers, func(h *Handler) bool { return name != "" && h.Name == name })
}

// Parameter returns a parameter by its key, or nil.
func (a *Application) Parameter(key string) *Parameter {
	return find(a.Parameters, func(p *Parameter) bool { return p.Key == key })
}

// Triggers reports whether the handler's on list contains the key.
func (h *Handler) Triggers(key string) bool { return slices.Contains(h.On, key) }

// Target splits the resource of an action, file://NAME, tree://NAME, service://NAME or resource://TYPE/NAME; ok is
// false for any other text.
func (a *Action) Target() (kind, name string, ok bool) {
	kind, name, ok = strings.Cut(a.Resource, "://")
	return kind, name, ok && name != "" && (kind == "file" || kind == "tree" || kind == "service" || kind == "resource")
}

// Marks returns the delimiters of the file's interpolations, ${ and } by default.
func (f *File) Marks() (start, end string) {
	start = "${"
	end = "}"
	d := f.Delimiter // of platforms, distributions and trees
	if f.Template != nil && f.Template.Delimiter != nil {
		d = f.Template.Delimiter
	}

	if d != nil {
		start = cmp.Or(d.Start, start)
		end = cmp.Or(d.End, end)
	}

	return start, end
}

// FileState is what the server stores about a file, tree or parameter in addition to its document.
type FileState struct {
	ID      string `json:"id,omitempty"`     // set for a parameter
	Number  int    `json:"number,omitempty"` // set for a file; its owner never reuses a number
	Version int    `json:"version"`
	Content string `json:"content,omitempty"` // digest; "": nothing was uploaded yet
}

// ApplicationRow is the row of an application: its document without the server's fields, and the state of its files and
// parameters by name.
type ApplicationRow struct {
	Templated
	Document  Application          `json:"document"`
	Manifests map[string]FileState `json:"trees,omitempty"` // manifests of the uploaded trees, by name

	// Many files are stored outside the row, and put back when it is read.
	FileIndexes []string  `json:"fileIndexes,omitempty"` // digests of lists of PageRef
	Pages       []PageRef `json:"-"`                     // what they list

	// Cost is zero unless the row is the result of Expand.
	Cost ExpansionCost `json:"-"`
}

// ExpansionCost says what it took to expand an application.
type ExpansionCost struct {
	Size         int // of the expanded parts in bytes
	Steps, Bytes int // the part of the template budget that the fields have used; the caller of Expand sets these
}

// MaxFiles is how many files an application may have, including the files and directories in its trees.
const MaxFiles = 10_000

// FilePage is a batch of an application's files. Pages are kept in the content store, so that editing one file doesn't
// rewrite all of them.
type FilePage struct {
	Files  []File      `json:"files"`
	States []FileState `json:"states"` // in the same order
}

// PageRef names a stored FilePage.
type PageRef struct {
	Digest string    `json:"digest"`
	Size   int       `json:"size"` // bytes
	Page   *FilePage `json:"-"`    // shared by all readers
}

// Table names the table of applications.
func (*ApplicationRow) Table() string { return "application" }
