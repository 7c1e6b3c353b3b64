// Package simulated provides the resource types of a simulated machine. Files and directories are real, and live below
// a root directory. All other resources are only recorded, and no program is run.
package simulated

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/directories"
	"github.com/muster-hq/muster/agent/resource/files"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// The operating system that a simulated machine reports: one on which the applications of the library are tested.
const (
	OS        = "debian"
	OSVersion = "12"
)

// CreateRoot writes the os-release file of the simulated operating system below root, unless one exists.
func CreateRoot(root string) error {
	file := filepath.Join(root, "etc", "os-release")
	if _, err := os.Lstat(file); !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}

	return atomicfile.Write(file,
		fmt.Appendf(nil, "ID=%s\nVERSION_ID=%s\nPRETTY_NAME=\"%[1]s %[2]s, simulated\"\n", OS, OSVersion))
}

// Open returns the resource types of a simulated machine. Files and directories are real, and live below root. All
// other resources are only recorded, in JSON files in dir. contents looks up a file's content by its digest. The caller
// must call closeAll when it is done.
func Open(
	root, dir string, contents func(digest string) ([]byte, error),
) (all []resource.Type, closeAll func(), err error) {
	m, err := sys.New(sys.Options{Root: root, Unprivileged: true, AnyAccount: true})
	if err != nil {
		return nil, nil, fmt.Errorf("inspect the machine: %w", err)
	}

	all = []resource.Type{
		files.New(m, files.Options{Contents: contents}), directories.New(m, directories.Options{}), &executables{m},
		&fakePlugins{dir: dir, fakeType: &fakeType{name: "plugin"}, members: map[string]*fakeType{}},
	}

	// resourcetype.List adds the remaining resource types, such as mounts and cron.
	names := []string{"repos", "packages", "services", "users", "groups"}
	for _, d := range resourcetype.List() {
		names = append(names, d.Name)
	}

	for _, name := range names {
		s, err := openFake(name, filepath.Join(dir, name+".json"))
		if err != nil {
			return nil, nil, errors.Join(err, m.Close())
		}

		all = append(all, s)
	}

	return all, func() { _ = m.Close() }, nil
}

// Recorded returns the resources that were applied to the named resource type. all is the result of Open.
func Recorded(all []resource.Type, name string) map[string]resource.State {
	for _, c := range all {
		if s, ok := c.(*fakeType); ok && s.name == name {
			s.mu.Lock()
			defer s.mu.Unlock()
			return maps.Clone(s.items)
		}
	}

	return nil
}

// missingPrefix marks packages that cannot be installed, so that users can try out failures.
const missingPrefix = "no-such-"

// fakeType is a resource type that only records the applied attributes in a file, and reports them as the actual state.
type fakeType struct {
	name, file string

	mu    sync.Mutex
	items map[string]resource.State
}

func openFake(name, file string) (*fakeType, error) {
	s := &fakeType{name: name, file: file, items: map[string]resource.State{}}
	if err := atomicfile.ReadJSON(file, &s.items); err != nil {
		return nil, fmt.Errorf("read the simulated %s: %w", name, err)
	}

	return s, nil
}

// Name implements resource.Type.
func (s *fakeType) Name() string { return s.name }

// existsAttribute returns the name of the attribute that says whether a resource exists (contract section 3.6).
func (s *fakeType) existsAttribute() string {
	if s.name == "packages" {
		return "installed"
	}

	return "present"
}

// Read implements resource.Type.
func (s *fakeType) Read(_ context.Context, id string) (resource.State, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	out := resource.State{s.existsAttribute(): false}
	item, ok := s.items[id]
	if !ok {
		return out, nil
	}

	for k, v := range item {
		if k != "password" {
			out[k] = v
		}
	}

	out[s.existsAttribute()] = true
	return out, nil
}

// Check implements resource.Type.
func (s *fakeType) Check(_ context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	d, _, _, err := s.compare(id, want)
	return d, err
}

// Apply implements resource.Type. It records the attributes and saves all records to the resource type's file. If
// saving fails, it reverts the record in memory, so that a retry sees the same difference.
func (s *fakeType) Apply(_ context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	diff, next, absent, err := s.compare(id, want)
	if err != nil || diff.Empty() {
		return diff, err
	}

	// This lets users try out a failing change.
	if s.name == "packages" && !absent && strings.HasPrefix(id, missingPrefix) {
		return resource.Diff{}, fmt.Errorf(
			"there is no package %s: names that begin with %s cannot be installed on a simulated machine", id, missingPrefix)
	}

	old, existed := s.items[id]
	if absent {
		delete(s.items, id)
	} else {
		s.items[id] = next
	}

	if err := s.save(); err != nil {
		delete(s.items, id)
		if existed {
			s.items[id] = old
		}

		return resource.Diff{}, fmt.Errorf("save the simulated %s: %w", s.name, err)
	}

	// As on a real machine, applying a command without a check doesn't run it.
	if s.name == resourcetype.Commands && !absent && !resourcetype.HasCheck(next) {
		return resource.Diff{}, nil
	}

	return diff, nil
}

func (s *fakeType) save() error {
	return atomicfile.WriteJSON(s.file, s.items)
}

// compare returns how the recorded item differs from the desired attributes, and the item as it is after applying them.
// absent means that the item is to be deleted. The caller must hold s.mu.
func (s *fakeType) compare(
	id string, raw json.RawMessage,
) (d resource.Diff, next resource.State, absent bool, err error) {
	want := map[string]any{}
	if len(raw) > 0 {
		if err := json.Unmarshal(raw, &want); err != nil {
			return d, nil, false, fmt.Errorf("the wanted attributes are not a JSON object: %w", err)
		}
	}

	item, exists := s.items[id]
	if want["ensure"] == "absent" {
		if exists {
			d.Add(s.existsAttribute(), false, true)
		}

		return d, nil, true, nil
	}

	delete(want, "ensure")
	next = resource.State{}
	maps.Copy(next, item)

	// Like a real service, a missing one is reported as not running and not enabled, instead of as absent.
	isService := s.name == "services"
	if !exists && !isService {
		d.Add(s.existsAttribute(), true, false)
	}

	for key, value := range want {
		if found, ok := item[key]; ok && reflect.DeepEqual(found, value) {
			continue
		}

		next[key] = value
		switch {
		case key == "password":
			d.Add("passwordHash", "***", "***")
		case isService && item[key] == nil:
			d.Add(key, value, false)
		// A new item differs only in its existence, which was added above.
		case exists:
			d.Add(key, value, item[key])
		}
	}

	return d, next, false, nil
}

// Record implements resource.Restorer.
func (s *fakeType) Record(
	_ context.Context, id string, _ json.RawMessage, _ resource.Copies,
) (resource.Original, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, exists := s.items[id]
	return resource.Original{Exists: exists}, nil
}

// Restore implements resource.Restorer. A simulated machine begins empty, so there are no attributes to restore.
func (s *fakeType) Restore(_ context.Context, id string, r resource.Release) (resource.Plan, error) {
	switch {
	case !r.Added && !r.Purge:
		return resource.Unchanged(), nil
	case r.Stop:
		return resource.Plan{Effect: resource.Stopped, Do: resource.Applying(s, id, resource.State{"running": false})}, nil
	}

	return resource.Plan{
		Effect: resource.Removed,
		Do:     resource.Applying(s, id, resource.State{"ensure": resource.Absent}),
	}, nil
}

// Act implements resource.Actor for services and commands. An action does not change the recorded state.
func (s *fakeType) Act(_ context.Context, id string, a resource.Action) (resource.Output, error) {
	if s.name == resourcetype.Commands {
		return resource.Output{Stdout: "simulated: command " + id + " was not run\n"}, nil
	}

	if s.name != "services" {
		return resource.Output{}, fmt.Errorf("simulated %s have no action %q", s.name, a.Verb)
	}

	return resource.Output{Stdout: "simulated: " + a.Verb + " of service " + id + "\n"}, nil
}

// Done implements resource.Actor. A simulated action is safe to repeat.
func (s *fakeType) Done(context.Context, string, resource.Action, int64) (bool, error) {
	return false, nil
}

// fakePlugins provides a fakeType for every plugin that is asked for.
type fakePlugins struct {
	*fakeType // stays empty
	dir       string
	members   map[string]*fakeType
}

// maxPlugins is how many plugins a simulated machine can have.
const maxPlugins = 256

// Member implements resource.Family.
func (p *fakePlugins) Member(name string) resource.Type {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.members[name] == nil {
		s, err := openFake(resourcetype.PluginPrefix+name,
			filepath.Join(p.dir, resourcetype.PluginPrefix+url.PathEscape(name)+".json"))
		if err != nil || len(p.members) == maxPlugins {
			return nil
		}

		p.members[name] = s
	}

	return p.members[name]
}

// executables pretends to run programs. Really running them would change the machine that hosts the simulation.
type executables struct{ m *sys.Machine }

// Name implements resource.Type.
func (*executables) Name() string { return "executables" }

// Read implements resource.Type.
func (e *executables) Read(_ context.Context, id string) (resource.State, error) {
	_, err := e.m.Lstat(id)
	if errors.Is(err, fs.ErrNotExist) {
		return resource.State{"present": false}, nil
	}

	return resource.State{"present": err == nil}, err
}

// Check implements resource.Type.
func (e *executables) Check(context.Context, string, json.RawMessage) (resource.Diff, error) {
	return resource.Diff{}, nil
}

// Apply implements resource.Type.
func (e *executables) Apply(context.Context, string, json.RawMessage) (resource.Diff, error) {
	return resource.Diff{}, nil
}

// Act implements resource.Actor. It runs nothing. The program need not exist, because it may belong to a package, and
// packages are only simulated.
func (*executables) Act(_ context.Context, id string, _ resource.Action) (resource.Output, error) {
	return resource.Output{Stdout: "simulated: " + id + " was not run\n"}, nil
}

// Stream implements once.Programs.
func (*executables) Stream(context.Context, []string, string, string, io.Writer) (sys.Result, error) {
	return sys.Result{Stdout: "simulated: the command was not run\n"}, nil
}

// Done implements resource.Actor.
func (*executables) Done(context.Context, string, resource.Action, int64) (bool, error) {
	return false, nil
}
