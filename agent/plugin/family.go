package plugin

import (
	"context"
	"encoding/json"
	"errors"
	"path"
	"sync"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
)

// maxMembers limits how many resource types are cached, because a query may name any number of plugins.
const maxMembers = 4096

var errNoMember = errors.New("name the plugin, as in plugin.NAME")

// Family implements resource.Family for the resource types plugin.NAME. It has no resources of its own.
type Family struct {
	machine *sys.Machine
	mu      sync.Mutex
	members map[string]*Type
}

// New returns the resource types of a machine's plugins.
func New(m *sys.Machine) *Family { return &Family{machine: m, members: map[string]*Type{}} }

// Name returns "plugin".
func (f *Family) Name() string { return "plugin" }

// Member implements resource.Family.
func (f *Family) Member(name string) resource.Type {
	if !pluginName().MatchString(name) {
		return nil
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	c := f.members[name]
	if c == nil {
		c = newType(&Program{Machine: f.machine, Path: path.Join(ResourceTypeDir, name)})
	}

	if len(f.members) < maxMembers {
		f.members[name] = c
	}

	return c
}

// Read returns an error.
func (f *Family) Read(context.Context, string) (resource.State, error) { return nil, errNoMember }

// Check returns an error.
func (f *Family) Check(context.Context, string, json.RawMessage) (resource.Diff, error) {
	return resource.Diff{}, errNoMember
}

// Apply returns an error.
func (f *Family) Apply(context.Context, string, json.RawMessage) (resource.Diff, error) {
	return resource.Diff{}, errNoMember
}
