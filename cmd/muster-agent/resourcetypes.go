package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"slices"

	"github.com/muster-hq/muster/agent/plugin"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/archives"
	"github.com/muster-hq/muster/agent/resource/commands"
	"github.com/muster-hq/muster/agent/resource/containers"
	"github.com/muster-hq/muster/agent/resource/directories"
	"github.com/muster-hq/muster/agent/resource/entries"
	"github.com/muster-hq/muster/agent/resource/executables"
	"github.com/muster-hq/muster/agent/resource/files"
	"github.com/muster-hq/muster/agent/resource/firewall"
	"github.com/muster-hq/muster/agent/resource/git"
	"github.com/muster-hq/muster/agent/resource/groups"
	"github.com/muster-hq/muster/agent/resource/links"
	"github.com/muster-hq/muster/agent/resource/packages"
	"github.com/muster-hq/muster/agent/resource/permissions"
	"github.com/muster-hq/muster/agent/resource/playbooks"
	"github.com/muster-hq/muster/agent/resource/repos"
	"github.com/muster-hq/muster/agent/resource/selinux"
	"github.com/muster-hq/muster/agent/resource/services"
	"github.com/muster-hq/muster/agent/resource/system"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/agent/resource/users"
	"github.com/muster-hq/muster/agent/resource/virtualenvs"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
)

// resourceTypes creates the agent's implementation of every resource type. They act on the machine, or on the directory
// root if it is set. The files type cannot read the agent's state directory. contents returns a file's content by
// digest. The caller must call closeAll when it is done.
func resourceTypes(
	root, state string, manager managerFlags, contents func(digest string) ([]byte, error),
) (all []resource.Type, closeAll func(), err error) {
	// A confined agent that is not root cannot set the owners of files.
	m, err := sys.New(sys.Options{Root: root, State: state, Unprivileged: root != "" && os.Geteuid() != 0})
	if err != nil {
		return nil, nil, fmt.Errorf("open the machine: %w", err)
	}

	editor, err := textfile.NewEditor(m, state)
	if err != nil {
		return nil, nil, errors.Join(err, m.Close())
	}

	units := services.New(m, services.Options{Provider: manager.services})
	all = slices.Concat([]resource.Type{
		files.New(m, files.Options{Private: []string{state}, Contents: contents, Validate: editor.Validate}),
		directories.New(m, directories.Options{}),
		links.New(m),
		permissions.New(m),
		firewall.New(m),
		archives.New(m, state),
		git.New(m),
		virtualenvs.New(m),
		plugin.New(m),
		commands.New(m),
		containers.New(editor, units),
		selinux.New(m),
		repos.New(m, repos.Options{Manager: manager.packages}),
		packages.New(m, packages.Options{Manager: manager.packages}),
		units,
		users.New(m, users.Options{}),
		groups.New(m, groups.Options{}),
		executables.New(m, executables.Options{}),
	}, entries.New(editor), system.New(editor, units))

	// Playbooks watch what their tasks name through the other resource types.
	others := resource.Set{}
	for _, c := range all {
		others[c.Name()] = c
	}

	all = append(all, playbooks.New(m, playbooks.Options{State: state, Contents: contents, Types: others}))
	return all, func() { _ = m.Close() }, nil
}

// managerFlags has the values of --package-manager and --service-manager.
type managerFlags struct{ packages, services string }

func (m *managerFlags) define(fs *flag.FlagSet) {
	const usage = "`NAME` of the package manager: apt, dnf (also for yum), zypper, pacman or apk (default: detected)"
	fs.Func("package-manager", usage, func(name string) error {
		m.packages = name
		if name == "" {
			return nil
		}

		return pkgname.CheckManager(name)
	})

	fs.Func("service-manager", "`NAME` of the service manager: systemd, openrc or sysv (default: detected)",
		func(name string) error {
			m.services = name
			if !slices.Contains([]string{"", "systemd", "openrc", "sysv"}, name) {
				return errors.New("use systemd, openrc or sysv")
			}

			return nil
		})
}

// loadFirewall loads the firewall rules after a boot, before they are watched.
func loadFirewall(ctx context.Context, all []resource.Type, log *slog.Logger) {
	for _, c := range all {
		if rules, ok := c.(*firewall.Type); ok {
			if err := rules.LoadAfterBoot(ctx); err != nil {
				log.Error("could not load the firewall rules", "error", err)
			}
		}
	}
}
