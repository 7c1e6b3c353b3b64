package packages

import (
	"context"
	"fmt"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
)

// stream is a stream of a dnf module, such as version 20 of nodejs. While it is enabled, dnf takes the module's
// packages from it. Enabling it installs nothing, but moves the module's installed packages to the stream.
type stream struct {
	dnf          dnf
	module, name string
}

// moduleSetting is what a machine has chosen for a module. The zero value leaves the choice to the distribution.
type moduleSetting struct {
	Stream   string `json:",omitempty"` // the enabled one
	Disabled bool   `json:",omitempty"`
}

// stream returns the stream that an id names. ok is false for a package.
func (m manager) stream(id string) (s stream, ok bool) {
	module, name, isStream := pkgname.Stream(pkgname.For(id, m.name))
	p, isDnf := m.provider.(dnf)
	return stream{dnf: p, module: module, name: name}, isStream && isDnf
}

func (s stream) file() string { return "/etc/dnf/modules.d/" + s.module + ".module" }

// setting reads the module's file, because asking dnf is too slow for every drift check.
func (s stream) setting() (moduleSetting, error) {
	values := map[string]string{}
	err := pkgmgr.Lines(s.dnf.sys, s.file(), func(line string) {
		key, value, _ := strings.Cut(line, "=")
		values[strings.TrimSpace(key)] = strings.TrimSpace(value)
	})

	if values["state"] == "enabled" {
		return moduleSetting{Stream: values["stream"]}, err
	}

	return moduleSetting{Disabled: values["state"] == "disabled"}, err
}

func (s stream) compare(w Want) (d resource.Diff, err error) {
	current, err := s.setting()
	if isEnabled := current.Stream == s.name; err == nil && isEnabled == w.removes() {
		d.Add("stream", s.wanted(w).Stream, current.Stream)
	}

	return d, err
}

func (s stream) wanted(w Want) moduleSetting {
	if w.removes() {
		return moduleSetting{}
	}

	return moduleSetting{Stream: s.name}
}

// arguments returns the arguments of dnf that change the module's setting.
func (s stream) arguments(setting moduleSetting) []string {
	switch {
	case setting.Stream != "":
		// "enable" would refuse to switch, and would leave installed packages in a stream that gets no more updates.
		return []string{"module", "switch-to", s.module + ":" + setting.Stream}
	case setting.Disabled:
		return []string{"module", "disable", s.module}
	}

	return []string{"module", "reset", s.module}
}

// check returns an error if dnf refuses a setting, or would remove packages for it.
func (s stream) check(ctx context.Context, setting moduleSetting) error {
	simulated, err := s.dnf.resolve(ctx, s.arguments(setting)...)
	if len(simulated.removed) > 0 {
		return &collateralError{"switching to", strings.Join(simulated.removed, ", "), "keep the current stream"}
	}

	return outdatedIf(err, "missing groups or modules")
}

func (s stream) set(ctx context.Context, setting moduleSetting) error {
	if err := s.check(ctx, setting); err != nil {
		return err
	}

	_, err := pkgmgr.Change(ctx, s.dnf.sys, append(s.dnf.command("-y"), s.arguments(setting)...)...)
	return err
}

// record returns the module's setting, which always exists.
func (s stream) record() (resource.Original, error) {
	setting, err := s.setting()
	if err != nil {
		return resource.Original{}, fmt.Errorf("module %s: %w", s.module, err)
	}

	return resource.Found(setting)
}

// restore plans the return to the module's original setting.
func (s stream) restore(r resource.Release) (resource.Plan, error) {
	var old moduleSetting
	if err := r.Decode(&old); err != nil {
		return resource.Plan{}, err
	}

	if r.Purge {
		old = moduleSetting{}
	}

	current, err := s.setting()
	if err != nil || current == old {
		return resource.Unchanged(), err
	}

	return resource.Plan{
		Effect: resource.Restored,
		Detail: "dnf " + strings.Join(s.arguments(old), " "),
		Do:     func(ctx context.Context) error { return s.set(ctx, old) },
	}, nil
}
