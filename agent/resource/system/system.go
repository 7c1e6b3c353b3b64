// Package system provides the resource types for machine-wide settings: sudoers, cron, timers, sysctl, mounts,
// hostname, timezone and certificates.
package system

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// New returns the package's resource types, which edit files through e. The timers type uses units to watch systemd
// units by name.
//
// WholeMachine makes a resource type unavailable to an agent that is confined to a directory. Access marks resources
// that can grant access, Permanent those that cannot be absent, and Triggers lists additional paths to watch.
func New(e *textfile.Editor, units resource.Watcher) []resource.Type {
	m := machine{e}
	return []resource.Type{
		textfile.New(e, sudoers{m}, textfile.Options{
			Name:         "sudoers",
			Access:       true,
			WholeMachine: true,
			Triggers:     sudoersTriggers,
		}),
		cronType{textfile.New(e, cron{m}, textfile.Options{Name: "cron", WholeMachine: true, Triggers: cronTriggers})},
		timerType{
			textfile.New(e, timers{m, units}, textfile.Options{Name: "timers", WholeMachine: true, Triggers: timerTriggers}),
			m,
		},
		textfile.New(e, sysctl{m}, textfile.Options{
			Name:         "sysctl",
			WholeMachine: true,
			Permanent:    true,
			Triggers:     sysctlTriggers,
		}),
		mountType{textfile.New(e, mounts{m}, textfile.Options{
			Name:         "mounts",
			WholeMachine: true,
			Triggers:     mountTriggers,
		})},
		textfile.New(e, hostname{m}, textfile.Options{Name: "hostname", WholeMachine: true, Permanent: true}),
		textfile.New(e, timezone{m}, textfile.Options{Name: "timezone", WholeMachine: true, Permanent: true}),
		certificateType{textfile.New(e, certificates{m}, textfile.Options{
			Name:         "certificates",
			Access:       true,
			WholeMachine: true,
			Triggers:     trustTriggers,
		})},
	}
}

// The resource types that have further methods.
type (
	cronType struct {
		*textfile.Type[*resourcetype.CronEntry]
	}
	timerType struct {
		*textfile.Type[*resourcetype.Timer]
		machine machine
	}
	mountType struct {
		*textfile.Type[*resourcetype.Mount]
	}
	certificateType struct {
		*textfile.Type[*resourcetype.Certificate]
	}
)

// machine is the editor of an agent that is not confined to a directory. Paths that only root controls can therefore be
// read directly with package os.
type machine struct{ *textfile.Editor }

func (m machine) run(ctx context.Context, argv ...string) error {
	_, err := m.Run(ctx, sys.Command{Argv: argv})
	return err
}

// errNoUser is returned by checkUser.
var errNoUser = errors.New("no user has the name")

func (m machine) checkUser(ctx context.Context, name string) error {
	user, found, err := m.Machine.LookupUser(ctx, name)
	if err == nil && (!found || user.Name != name || user.GID < 0) {
		return fmt.Errorf("%w %s: declare it", errNoUser, name)
	}

	return err
}

// compareUser returns a difference if the user of a job does not exist. Shortly after a boot that is not yet drift,
// because a directory service may start after the agent.
func (m machine) compareUser(ctx context.Context, name string) (d resource.Diff, err error) {
	if name == "" || name == "root" {
		return d, nil
	}

	if err = m.checkUser(ctx, name); !errors.Is(err, errNoUser) {
		return d, err
	}

	d = textfile.Ineffective(err.Error())
	d.Settle = restOfBoot()
	return d, nil
}

// systemdDir exists while systemd runs: see sd_booted(3).
const systemdDir = "/run/systemd/system"

// reloadSystemd makes systemd read its units and fstab, if it runs.
func (m machine) reloadSystemd(ctx context.Context) error {
	if booted, err := exists(systemdDir); !booted {
		return err
	}

	return m.run(ctx, "systemctl", "daemon-reload")
}

func exists(name string) (bool, error) {
	_, err := os.Stat(name)
	return err == nil, sys.UnlessMissing(err)
}

// fileName returns a name that sudo, cron and systemd accept. One that had to be changed gets a digest, which keeps it
// unique.
func fileName(name string) string {
	safe := strings.Map(func(r rune) rune {
		isLetter := (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z')
		if isLetter || (r >= '0' && r <= '9') || r == '-' {
			return r
		}

		return '_'
	}, name)

	if safe == name && name != "" && len(name) <= 100 {
		return name
	}

	return fmt.Sprintf("%.100s-%.4x", safe, sha256.Sum256([]byte(name)))
}

func trueByDefault(attribute *bool) bool { return attribute == nil || *attribute }

// compareFile returns the difference between a file of root and the wanted one.
func compareFile(p textfile.Part, found, wanted textfile.File) resource.Diff {
	switch {
	case string(found.Data) != string(wanted.Data):
		return textfile.Ineffective(p.Path + " was changed")
	case found.Attr != sys.Attr{Perm: wanted.Attr.Perm}:
		return textfile.Ineffective(fmt.Sprintf("%s must belong to root and have the mode %o", p.Path, wanted.Attr.Perm))
	}

	return resource.Diff{}
}

// rootFile returns a file of the user and the group root.
func rootFile(content string, perm uint32) textfile.File {
	return textfile.File{Exists: true, Data: []byte(content), Attr: sys.Attr{Perm: perm}}
}

// compare adds an attribute to a difference unless it has the wanted value.
func compare[T comparable](d *resource.Diff, attribute string, wanted, observed T) {
	if wanted != observed {
		d.Add(attribute, wanted, observed)
	}
}
