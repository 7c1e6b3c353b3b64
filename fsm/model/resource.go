package model

import (
	"cmp"
	"maps"
	"path"
	"reflect"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// Resource is a part of an application that agents apply on machines. docs/develop/adding.md
// lists what a new resource type needs.
type Resource interface {
	// Ref names the resource.
	Ref() ResourceRef
	// Apply returns the title of the task that applies the resource, and the wanted attributes. Attributes that depend on
	// the host, such as the content of a file, are added when the change is planned.
	Apply() (title string, want map[string]any)
	// Handled returns what the resource itself states about drift and risk.
	Handled() Handling
	// validate reports mistakes to c.
	validate(c *checker)
}

// ResourceRef names a resource: its type, its key there, and its name in the application.
type ResourceRef struct{ Type, Key, Name string }

// declaredFields returns the fields of the struct that v points to by their JSON names, with pointers dereferenced. It
// omits the fields that are not set, so that the agent leaves them alone.
func declaredFields(v any) map[string]any {
	set := map[string]any{}
	for _, f := range fieldsOf(make([]field, 0, 32), reflect.ValueOf(v).Elem()) {
		isEmpty := f.omitEmpty && f.value.Kind() == reflect.Slice && f.value.Len() == 0
		if !f.value.IsZero() && !isEmpty {
			set[f.name] = reflect.Indirect(f.value).Interface()
		}
	}

	return set
}

// ensured is like declaredFields, but also fills in the default of "ensure".
func ensured(attributes any) map[string]any {
	want := declaredFields(attributes)
	want["ensure"] = cmp.Or(want["ensure"], "present")
	return want
}

func (g *GroupResource) Ref() ResourceRef { return ResourceRef{TypeGroups, g.Name, g.Name} }

func (g *GroupResource) Apply() (string, map[string]any) {
	if g.Ensure == Absent {
		return removal("group " + g.Name)
	}

	group := g.Group
	group.GID = resourcetype.ManagedID(g.GID)
	return "Configure group " + g.Name, ensured(&group)
}

func (u *UserResource) Ref() ResourceRef { return ResourceRef{TypeUsers, u.Name, u.Name} }

// Apply implements Resource. The password has to be a hash.
func (u *UserResource) Apply() (string, map[string]any) {
	if u.Ensure == Absent {
		return removal("user " + u.Name)
	}

	// Applications that share a user are compared by their attributes, so each value has only one spelling.
	user := u.User
	user.UID = resourcetype.ManagedID(u.UID)
	user.LoginGroup = u.PrimaryGroup()
	user.GID = nil
	return "Configure user " + u.Name, ensured(&user)
}

func (r *Repository) Ref() ResourceRef { return ResourceRef{TypeRepositories, r.Name, r.Name} }

func (r *Repository) Apply() (string, map[string]any) {
	repository := r.Repository
	if s, err := r.Source(); err == nil { // Validate has checked it
		repository.Location = s.String()
		repository.Components = nil
	}

	return "Add repository " + r.Name, ensured(&repository)
}

func (d *Directory) Ref() ResourceRef {
	return ResourceRef{TypeDirectories, path.Clean(d.Path), d.Name}
}

func (d *Directory) Apply() (string, map[string]any) {
	if d.Ensure == Absent {
		return removal("directory " + d.Path)
	}

	return "Configure directory " + d.Path, ensured(&d.Directory)
}

func (f *File) Ref() ResourceRef { return ResourceRef{TypeFiles, f.Path, f.Name} }

func (f *File) Apply() (string, map[string]any) {
	if f.Ensure == Absent {
		return removal("file " + f.Path)
	}

	want := map[string]any{
		"ensure":      "present",
		"owner":       f.Owner,
		"group":       f.Group,
		"mode":        f.Mode,
		"keepContent": f.KeepContent,
	}

	maps.DeleteFunc(want, func(_ string, value any) bool { return value == "" || value == false })
	if len(f.Validator) > 0 {
		want["validate"] = f.Validator
	}

	return "Update file " + f.Path, want
}

func (s *Service) Ref() ResourceRef { return ResourceRef{TypeServices, s.Name, s.Name} }

// FollowsFiles reports whether one of the application's services restarts when a file changes. An application lists
// another one's service without a state, so that handlers can name it. Only they restart it.
func (a *Application) FollowsFiles(s *Service) bool {
	return s.Runs() != nil || a.Behavior.OwnsAllServices
}

// Switched reports whether the service should run now and at boot (on), or neither.
func (s *Service) Switched(on bool) bool {
	return s.Enabled != nil && *s.Enabled == on && *s.Runs() == on
}

// Apply implements Resource. If Enabled or Running leaves something unspecified, it is omitted from the attributes so
// that the agent doesn't change it. The task's title names the combination, such as "Enable and start service nginx".
func (s *Service) Apply() (string, map[string]any) {
	// Runs returns Running if it is set, and otherwise Enabled. It is nil only if neither is set.
	runs := s.Runs()
	if runs == nil {
		return "Keep service " + s.Name + " as it is", map[string]any{}
	}

	want := declaredFields(&s.Service)
	want["running"] = *runs

	verb := "Stop"
	switch {
	// Switched reports whether both "enabled" and "running" have the given value.
	case s.Switched(true):
		verb = "Enable and start"
	case s.Switched(false):
		verb = "Stop and disable"
	case s.Enabled != nil && *runs:
		verb = "Disable but start"
	case s.Enabled != nil:
		verb = "Enable but stop"
	case *runs:
		verb = "Start"
	}

	return verb + " service " + s.Name, want
}
