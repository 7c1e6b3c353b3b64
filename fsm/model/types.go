package model

import (
	"reflect"
	"slices"
	"sync"

	"github.com/muster-hq/muster/internal/redact"
	"github.com/muster-hq/muster/internal/slicesx"
)

// Type describes a type of object. Its routes and its location in site directories and exports are
// derived from this description.
type Type struct {
	Name  string // name of the table, and of the kind in events and audit records: "rpmmodule"
	Title string // name in messages: "rpm module"
	Owner string // Name of the owner's type; "": the site
	// Path is the last segment of the collection's URL path, and the name of its directory, such as "rpmmodules". For a
	// Single type, it is the last segment of the object's path.
	Path      string
	Route     string     // prefix of the route names: "applications.rpmmodules"
	Param     string     // placeholder of the object's name in paths: "mod"; "" for a Single
	NameField string     // field of the document with the name
	New       func() any // returns a pointer to an empty document

	Single   bool // an owner has at most one, which is set instead of created
	Settings bool // it has settings
	Files    bool // it has files and parameters
	Picture  bool // it may have a picture
	Local    bool // it is specific to this cluster, so site directories and exports omit it

	// Computed lists fields that an update ignores: the server sets them, or they have their own collections. Fields of
	// all types, like uuid, are not listed.
	Computed []string
}

// Secrets returns the paths of the document's secret fields, besides the fields that a document marks itself.
func (t Type) Secrets() []string { return redact.Fields(reflect.TypeOf(t.New()).Elem()) }

// TypeNamed returns the type with a name.
func TypeNamed(name string) (t Type, ok bool) {
	return slicesx.Find(types(), func(t Type) bool { return t.Name == name })
}

// TypesOf returns the types that belong to another type, in the order of their creation.
func TypesOf(owner string) []Type {
	return slicesx.Filter(types(), func(t Type) bool { return t.Owner == owner })
}

// Types returns all object types in the order of their creation: an object comes after its owner, and after those to
// which it may refer.
func Types() []Type { return slices.Clone(types()) }

var types = sync.OnceValue(func() []Type {
	return []Type{
		userType(), organizationType(), applicationKeyType(), applicationType(), rpmModuleType(),
		gitType(), distributionType(), platformType(),
		environmentType(), hostType(), contextType(), platformContextType(),
		distributionContextType(), hostgroupType(), webhookType(), notificationType(), roleType(), WorkflowType(),
	}
})

// userType describes user accounts for Types. Users belong to the cluster and not to an organization, so exports omit
// them.
func userType() Type {
	return Type{
		Name:      "user",
		Title:     "user",
		Path:      "users",
		Route:     "users",
		Param:     "name",
		NameField: "username",
		Local:     true,
		New:       func() any { return &User{} },
	}
}

func organizationType() Type {
	return Type{
		Name:      "organization",
		Title:     "organization",
		Path:      "organizations",
		Route:     "organizations",
		Param:     "org",
		NameField: "name",
		New:       func() any { return &Organization{} },
		Settings:  true,
		Computed:  []string{"environments", "groups", "access", "suspended"},
	}
}

// applicationKeyType describes API keys, which are specific to a cluster, so exports omit them.
func applicationKeyType() Type {
	return Type{
		Name:      "applicationkey",
		Title:     "API key",
		Owner:     "organization",
		Path:      "applicationkeys",
		Route:     "applicationkeys",
		Param:     "key",
		NameField: "name",
		New:       func() any { return &ApplicationKey{} },
		Local:     true,
		Computed:  []string{"token", "owner", "problem"},
	}
}

func applicationType() Type {
	return Type{
		Name:      "application",
		Title:     "application",
		Owner:     "organization",
		Path:      "applications",
		Route:     "applications",
		Param:     "app",
		NameField: "name",
		New:       func() any { return &Application{} },
		Files:     true,
		Picture:   true,
	}
}

// rpmModuleType describes an application's RPM modules for Types. Muster stores them only for compatibility with
// ComodIT.
func rpmModuleType() Type {
	return Type{
		Name:      "rpmmodule",
		Title:     "rpm module",
		Owner:     "application",
		Path:      "rpmmodules",
		Route:     "applications.rpmmodules",
		Param:     "mod",
		NameField: "name",
		New:       func() any { return &RpmModule{} },
	}
}

// gitType describes an application's git repositories for Types. Muster stores them only for compatibility with
// ComodIT.
func gitType() Type {
	return Type{
		Name:      "git",
		Title:     "git repository",
		Owner:     "application",
		Path:      "gits",
		Route:     "applications.gits",
		Param:     "git",
		NameField: "name",
		New:       func() any { return &Git{} },
	}
}

func distributionType() Type {
	return Type{
		Name:      "distribution",
		Title:     "distribution",
		Owner:     "organization",
		Path:      "distributions",
		Route:     "distributions",
		Param:     "dist",
		NameField: "name",
		New:       func() any { return &Distribution{} },
		Settings:  true,
		Files:     true,
		Picture:   true,
	}
}

func platformType() Type {
	return Type{
		Name:      "platform",
		Title:     "platform",
		Owner:     "organization",
		Path:      "platforms",
		Route:     "platforms",
		Param:     "plat",
		NameField: "name",
		New:       func() any { return &Platform{} },
		Settings:  true,
		Files:     true,
	}
}

func environmentType() Type {
	return Type{
		Name:      "environment",
		Title:     "environment",
		Owner:     "organization",
		Path:      "environments",
		Route:     "environments",
		Param:     "env",
		NameField: "name",
		New:       func() any { return &Environment{} },
		Settings:  true,
		Computed:  []string{"hosts", "isolated"},
	}
}

func hostType() Type {
	return Type{
		Name:      "host",
		Title:     "host",
		Owner:     "environment",
		Path:      "hosts",
		Route:     "hosts",
		Param:     "host",
		NameField: "name",
		New:       func() any { return &Host{} },
		Settings:  true,
		Computed: []string{
			"platform", "distribution", "applications", "environment", "state", "sync", "reason", "failedChanges",
			"pause", "roles", "keptRoles", "instance", "revisions", "observed",
		},
	}
}

// contextType describes an application on a host.
func contextType() Type {
	return Type{
		Name:      "context",
		Title:     "application on host",
		Owner:     "host",
		Path:      "applications",
		Route:     "host.applications",
		Param:     "app",
		NameField: "application",
		New:       func() any { return &ApplicationContext{} },
		Settings:  true,
		Computed:  []string{"application", "environment", "host", "byRole"},
	}
}

func platformContextType() Type {
	return Type{
		Name:      "platformcontext",
		Title:     "platform of host",
		Owner:     "host",
		Path:      "platform",
		Route:     "host.platform",
		NameField: "platform",
		New:       func() any { return &PlatformContext{} },
		Single:    true,
		Settings:  true,
		Computed:  []string{"environment", "host"},
	}
}

func distributionContextType() Type {
	return Type{
		Name:      "distributioncontext",
		Title:     "distribution of host",
		Owner:     "host",
		Path:      "distribution",
		Route:     "host.distribution",
		NameField: "distribution",
		New:       func() any { return &DistributionContext{} },
		Single:    true,
		Settings:  true,
		Computed:  []string{"environment", "host"},
	}
}

func hostgroupType() Type {
	return Type{
		Name:      "hostgroup",
		Title:     "host group",
		Owner:     "organization",
		Path:      "hostgroups",
		Route:     "hostgroups",
		Param:     "hg",
		NameField: "name",
		New:       func() any { return &Hostgroup{} },
		Settings:  true,
	}
}

func webhookType() Type {
	return Type{
		Name:      "webhook",
		Title:     "webhook",
		Owner:     "organization",
		Path:      "webhooks",
		Route:     "webhooks",
		Param:     "hook",
		NameField: "name",
		New:       func() any { return &Webhook{} },
		Computed:  []string{"owner", "ownerProblem"},
	}
}

func notificationType() Type {
	return Type{
		Name:      "notification",
		Title:     "notification channel",
		Owner:     "organization",
		Path:      "notifications",
		Route:     "notifications",
		Param:     "chan",
		NameField: "name",
		New:       func() any { return &NotificationChannel{} },
		Computed:  []string{"owner", "ownerProblem"},
	}
}
