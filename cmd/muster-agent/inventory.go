package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"text/tabwriter"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/inventory"
	"github.com/muster-hq/muster/agent/plugin"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/packages"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/agent/updates"
	"github.com/muster-hq/muster/dispatch/wire"
)

// defaultPluginDir is the plugin directory of an installed agent.
const defaultPluginDir = "/etc/muster-agent/plugins"

func (f *runFlags) definePluginDir(fs *flag.FlagSet) {
	fs.StringVar(&f.pluginDir, "plugin-dir", "",
		"`DIR` with the *.cfg files that define inventory commands, and optionally the file \""+inventory.AllowedFile+
			"\" that lists the commands that are allowed to run (default: "+defaultPluginDir+", below --root)")
}

func (f *runFlags) machine() inventory.Linux {
	return inventory.Linux{
		Root:       f.root,
		PluginDir:  cmp.Or(f.pluginDir, f.root+defaultPluginDir),
		Allow:      f.access.Allow,
		Hypervisor: f.hypervisor.String(),
	}
}

// inventoryCommand implements "muster-agent inventory". Without an argument, it lists this machine's inventory
// commands, which are the things that it can report, such as its facts or packages. With a command's name, it runs that
// command locally and prints the resulting document as JSON. If the document reports an error, any partial value is
// printed before the error is returned.
func inventoryCommand(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	var f runFlags
	fs := flag.NewFlagSet("muster-agent inventory", flag.ContinueOnError)
	fs.StringVar(&f.root, "root", "", "`DIR` that the agent treats as the root of the file system")
	f.definePluginDir(fs)
	f.defineAllow(fs)
	f.defineHypervisor(fs)
	f.manager.define(fs)
	name := ""
	if len(args) > 0 && !strings.HasPrefix(args[0], "-") {
		name = args[0]
		args = args[1:]
	}

	if err := parseWithConfig(fs, args, stderr); err != nil {
		return err
	}

	if name == "" {
		return listCommands(inventory.Load(f.machine().Plugins()), stdout)
	}

	m, err := sys.New(sys.Options{Root: f.root})
	if err != nil {
		return err
	}

	defer m.Close()

	// The resource types are needed only to ask about the machine's tools and updates, so they get no file contents.
	all, closeAll, err := resourceTypes(f.root, f.state, f.manager, nil)
	if err != nil {
		return err
	}

	defer closeAll()

	// The empty file names here and below keep this command from writing the agent's caches.
	machine := plugin.NewFacts(withProviders{f.machine(), all}, m, "", newLog(stderr, slog.LevelWarn))
	if name == wire.CommandFacts {
		machine.Update(ctx) // runs the plugins that provide facts
	}

	v := inventory.New(machine, slog.New(slog.DiscardHandler))
	if p := patcherOf(m, all, ""); p != nil {
		v.SetUpdates(p)
	}

	d := v.Collect(ctx, name)
	if d.Value != nil {
		out := json.NewEncoder(stdout)
		out.SetIndent("", "  ")
		if err := out.Encode(d.Value); err != nil {
			return err
		}
	}

	if d.Error != "" {
		return errors.New(d.Error)
	}

	return nil
}

// patcherOf returns the Patcher that updates and reboots the machine. It returns nil if the machine is confined to a
// directory or its resource types are simulated.
func patcherOf(m *sys.Machine, all []resource.Type, file string) agent.Patcher {
	for _, c := range all {
		if real, ok := c.(*packages.Type); ok && !m.Confined() {
			return updates.New(m, real, file)
		}
	}

	return nil
}

func listCommands(c inventory.Commands, stdout io.Writer) error {
	table := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "NAME\tALLOWED\tFORMAT\tFILE\tDESCRIPTION")
	for _, p := range c.Commands {
		fmt.Fprintf(table, "%s\t%t\t%s\t%s\t%s\n", p.Name, p.Allowed, p.Format, cmp.Or(p.File, "(native)"), p.Description)
	}

	if err := table.Flush(); err != nil || len(c.Problems) == 0 {
		return err
	}

	return errors.New("these inventory commands could not be loaded:\n" + strings.Join(c.Problems, "\n"))
}

// readFacts returns this machine's facts, including the facts about providers and the facts from plugins.
func (f *runFlags) readFacts(ctx context.Context, log *slog.Logger) (map[string]any, error) {
	m, err := sys.New(sys.Options{Root: f.root})
	if err != nil {
		return nil, fmt.Errorf("open the machine: %w", err)
	}

	defer m.Close()

	all, closeAll, err := resourceTypes(f.root, f.state, f.manager, nil)
	if err != nil {
		return nil, err
	}

	defer closeAll()

	machine := plugin.NewFacts(withProviders{f.machine(), all}, m, "", log)
	machine.Update(ctx)
	return machine.Facts(), nil
}
