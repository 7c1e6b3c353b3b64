// Package plugin extends the agent with executables that provide resource types and facts.
// docs/reference/agent.md#plugin-protocol describes the protocol, and DESIGN.md how plugins are contained.
package plugin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// The directories of plugins. The name of a file is the name of its plugin.
const (
	ResourceTypeDir = resourcetype.PluginDir
	FactDir         = "/etc/muster-agent/facts"
)

var (
	errNotInstalled = errors.New("is not installed")
	pluginName      = pattern.Lazy(`^[a-z][a-z0-9_-]{0,62}$`)
)

// Program is the executable of a plugin, which need not exist yet. It is safe for concurrent use.
type Program struct {
	Machine *sys.Machine
	Path    string
	// Draft lets the program run whatever its name and owner, for an author who tests it.
	Draft bool

	mu        sync.Mutex
	described sys.Info // the version of the file that gave the description
	cached    *Description
}

// List returns the programs in a directory by name, without hidden files.
func List(m *sys.Machine, dir string) (programs []*Program, err error) {
	names, err := m.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}

	slices.Sort(names)
	for _, name := range names {
		if !strings.HasPrefix(name, ".") {
			programs = append(programs, &Program{Machine: m, Path: path.Join(dir, name)})
		}
	}

	return programs, err
}

// Name returns the name of the plugin.
func (p *Program) Name() string { return path.Base(p.Path) }

// version describes the file. It returns an error if the file must not run.
func (p *Program) version() (sys.Info, error) {
	if p.Draft {
		return sys.Info{}, nil
	}

	switch i, err := p.Machine.StatProtected(p.Path); {
	case errors.Is(err, fs.ErrNotExist):
		return i, fmt.Errorf("plugin %s %w: put it at %s with mode 755, for example as a file of the application",
			p.Name(), errNotInstalled, p.Path)
	case !pluginName().MatchString(p.Name()):
		return i, fmt.Errorf("%q is ignored: name a plugin with small letters, digits, - and _, without an extension", p.Path)
	case err != nil:
		return i, fmt.Errorf("plugin %s is not run: %w", p.Name(), err)
	default:
		return i, nil
	}
}

// Describe returns the plugin's validated response to "describe", which has its schema and limits. The response is
// cached until the program's file changes. It is an error if the plugin is missing or unprivileged users can change it.
func (p *Program) Describe(ctx context.Context) (*Description, error) {
	version, err := p.version()
	if err != nil {
		return nil, err
	}

	d, described := p.lastDescription()
	if d != nil && described == version {
		return d, nil
	}

	// The plugin's own limits are not known yet, so this call gets the defaults.
	answer, err := p.call(ctx, &Description{Limits: defaultLimits()}, "describe", request{})
	if err != nil {
		return nil, err
	}

	if d, err = parseDescription(answer); err != nil {
		return nil, p.invalidResponse("describe", err)
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	p.cached = d
	p.described = version
	return d, nil
}

func (p *Program) lastDescription() (*Description, sys.Info) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.cached, p.described
}

func (p *Program) invalidResponse(verb string, err error) error {
	return fmt.Errorf("plugin %s gave a wrong response to %s: %s", p.Name(), verb, oneLine(err.Error()))
}

// timeoutError is the error of a call that took too long.
type timeoutError struct{ error }

// call runs the plugin under a supervisor with a verb ("describe", "read" or "apply") and the limits in d, and returns
// its standard output. The request is passed both as JSON on standard input and in environment variables.
//
// If the plugin fails, the error includes its standard error with secrets masked. After a timeout, the error wraps a
// timeoutError.
func (p *Program) call(ctx context.Context, d *Description, verb string, r request) ([]byte, error) {
	root := p.Machine.HostPath("/") // "/" unless the agent is confined to a directory
	seconds := d.Limits.ReadSeconds
	if verb == "apply" {
		seconds = d.Limits.ApplySeconds
	}

	o, err := job{
		Argv:  []string{p.Machine.HostPath(p.Path), verb},
		Dir:   root,
		Stdin: append(encode(r), '\n'),
		Env: append(r.environment(), "MUSTER_ROOT="+strings.TrimSuffix(root, "/"),
			"HOME="+cmp.Or(os.Getenv("HOME"), "/root")),
		Timeout:   time.Duration(seconds) * time.Second,
		MemoryMiB: d.Limits.MemoryMiB,
	}.start(ctx)
	if err == nil && o.Failure == "" {
		return []byte(o.Stdout), nil
	}

	failure := errors.New(oneLine(strings.TrimSuffix(o.Failure+": "+d.mask(r, o.Stderr), ": ")))
	err = cmp.Or(err, failure)

	if o.TimedOut {
		err = timeoutError{err}
	}

	return nil, fmt.Errorf("plugin %s failed in %s: %w", p.Name(), verb, err)
}
