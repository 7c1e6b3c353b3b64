package services

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/health"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
)

// provider is a service manager. Its methods correspond to the methods of Type, and receive validated arguments.
type provider interface {
	read(ctx context.Context, id string) (status, error)
	check(ctx context.Context, id string, w Want) (resource.Diff, error)
	apply(ctx context.Context, id string, w Want) (resource.Diff, error)
	act(ctx context.Context, id string, a action) error
	done(ctx context.Context, id string, a action, started time.Time) (bool, error)
	units(ctx context.Context, names []string) ([]health.Unit, error)
	watch(ctx context.Context, ids []string, changed func(id string)) error
}

// status is the state of a service, in a form that all providers share.
type status struct {
	switches
	name                 string // the primary one
	file                 string // the unit file or init script
	present, failed      bool
	startsWithoutPackage bool // it stays enabled when its package is removed
	oneshot              bool // it does its work and ends
	triggered            bool // an active socket, timer or path starts it
	idle                 bool // it is a daemon that waits for the first client of its socket
	details              resource.State
}

// Provider implements resource.Detector.
func (c *Type) Provider(context.Context) resource.Provider {
	_, choice, err := c.detect()
	if err != nil {
		return resource.Provider{Reason: cmp.Or(choice.Reason, err.Error())}
	}

	return choice
}

// detect returns the provider for the machine's service manager, and the reason for that choice. System V also needs
// update-rc.d or chkconfig. It returns an error if the machine has no supported service manager.
func (c *Type) detect() (provider, resource.Provider, error) {
	choice, err := c.choose()
	if err != nil {
		return nil, resource.Provider{}, err
	}

	switch choice.Name {
	case "systemd":
		return systemd{c.sys, cmp.Or(c.options.Bus, DefaultBus)}, choice, nil
	case "openrc":
		return scripts{c.sys, openRC{c.sys}}, choice, nil
	// System V has no standard tool to enable a script. Debian has update-rc.d, and Red Hat has chkconfig.
	case "sysv":
		for _, tool := range []string{"update-rc.d", "chkconfig"} {
			path, err := sys.FindProgram(tool)
			if err != nil {
				return nil, resource.Provider{}, err
			}

			if path != "" {
				choice.Reason += "; " + path + " exists"
				return scripts{c.sys, sysV{c.sys, tool}}, choice, nil
			}
		}

		choice.Reason += "; neither update-rc.d nor chkconfig is installed"
	}

	return nil, choice, fmt.Errorf("this machine has no supported service manager (systemd, OpenRC, System V): %s",
		choice.Reason)
}

// choose names the machine's service manager, unless a setting overrides it. It looks at which one is running, because
// a machine may have several installed. The name is empty if none is recognized.
func (c *Type) choose() (resource.Provider, error) {
	if c.sys.Confined() {
		return resource.Provider{}, resource.ErrUnavailable
	}

	if c.options.Provider != "" {
		return resource.Provider{
			Name:   c.options.Provider,
			Reason: "the setting service-manager names " + c.options.Provider,
		}, nil
	}

	// Each of these paths exists only if that manager has booted the machine.
	for _, m := range []struct{ name, title, sign string }{
		{"systemd", "systemd", "/run/systemd/system"},
		{"openrc", "OpenRC", softLevel},
	} {
		if found, err := exists(c.sys, m.sign); found || err != nil {
			return resource.Provider{Name: m.name, Reason: m.title + " booted this machine: " + m.sign + " exists"}, err
		}
	}

	comm, err := os.ReadFile("/proc/1/comm")
	initName := strings.TrimSpace(string(comm))
	choice := resource.Provider{Reason: "process 1 is " + initName + ", and neither systemd nor OpenRC runs"}
	if initName == "init" {
		choice.Name = "sysv"
	} else {
		choice.Reason += "; to use init scripts anyway, set service-manager to sysv"
	}

	return choice, err
}

func exists(s System, name string) (bool, error) {
	_, err := s.Lstat(name)
	return err == nil, sys.UnlessMissing(err)
}

// maxScript is how many bytes of an init script or another file are read.
const maxScript = 256 << 10

// readFile returns the trimmed text of a file. info is nil if the file does not exist.
func readFile(s System, name string) (text string, info fs.FileInfo, err error) {
	f, _, err := s.OpenContent(name)
	if err != nil {
		return "", nil, sys.UnlessMissing(err)
	}

	defer f.Close()

	if info, err = f.Stat(); err != nil {
		return "", nil, err
	}

	data, err := io.ReadAll(io.LimitReader(f, maxScript))
	return strings.TrimSpace(string(data)), info, err
}

// run runs a tool that must succeed.
func run(ctx context.Context, s System, argv ...string) error {
	r, err := s.Run(ctx, sys.Command{Argv: argv, Limit: maxOutput})
	if err != nil {
		return err
	}

	return failure(r, argv...)
}

// maxOutput is how many bytes of a tool's output an error shows.
const maxOutput = 2048

// failure returns an error with the output of a tool, unless the tool succeeded.
func failure(r sys.Result, argv ...string) error {
	if r.ExitCode == 0 {
		return nil
	}

	output := strings.Join(strings.Fields(r.Stdout+" "+r.Stderr+" "+r.Advice), " ")
	return fmt.Errorf("%s failed: %s (status %d)", strings.Join(argv, " "), cmp.Or(output, "no output"), r.ExitCode)
}
