package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"text/tabwriter"

	"github.com/muster-hq/muster/agent/inventory"
	"github.com/muster-hq/muster/agent/plugin"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

const pluginUsage = "A plugin is an executable that adds a resource type or facts to this agent:\n" +
	"  " + plugin.ResourceTypeDir + "/NAME   adds the resource type plugin.NAME\n" +
	"  " + plugin.FactDir + `/NAME         adds the facts plugin.NAME.KEY

A plugin receives {"name": ..., "ensure": ..., "attributes": {...}} on standard input, and one of
these arguments:
  describe   print {"schema": {"properties": {"size": {"type": "integer"}}}}
  read       print {"present": true, "size": 3}, or for facts {"size": 3}
  apply      create or update the resource, or remove it if ensure is "absent"

Usage:
  muster-agent plugin list
      List this machine's plugins, and any problems with them.
  muster-agent plugin test NAME|FILE [--name RESOURCE] [--set KEY=VALUE ...] [--apply]
      Call a plugin as the agent does, and check its responses. Only --apply changes the machine.

Flags:
`

// pluginCommand implements "muster-agent plugin". A plugin is an executable that adds a resource type or facts to the
// agent. The subcommand "list" shows the installed plugins and their problems. The subcommand "test" calls one plugin
// as the agent would and checks its responses, and changes the machine only with --apply.
func pluginCommand(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	trial := plugin.Trial{Out: stdout, Attributes: map[string]any{}}
	fs := flag.NewFlagSet("muster-agent plugin", flag.ContinueOnError)
	root := fs.String("root", "", "`DIR` that the agent treats as the root of the file system")
	fs.StringVar(&trial.Name, "name", "muster-test", "name of the `RESOURCE` to test with")
	fs.BoolVar(&trial.Apply, "apply", false, "apply the resource to this machine, then restore the previous state")
	fs.BoolVar(&trial.Facts, "facts", false, "test the plugin as a provider of facts (default: depends on its directory)")
	fs.Func("set", "set an attribute, as `KEY=VALUE`, with lists and objects in JSON; may be repeated",
		func(text string) error {
			key, value, ok := strings.Cut(text, "=")
			if !ok {
				return errors.New("write KEY=VALUE")
			}

			trial.Attributes[key] = value
			return nil
		})

	fs.SetOutput(stderr)
	fs.Usage = func() {
		fmt.Fprint(stderr, pluginUsage)
		fs.PrintDefaults()
	}

	// The flag package stops at the first argument, so parse repeatedly to allow flags anywhere.
	var words []string
	err := fs.Parse(args)
	for ; err == nil && fs.NArg() > 0; err = fs.Parse(fs.Args()[1:]) {
		words = append(words, fs.Arg(0))
	}

	if errors.Is(err, flag.ErrHelp) {
		return errHelp
	} else if err != nil {
		return usageError("") // the flag package has printed the message
	}

	m, err := sys.New(sys.Options{Root: *root})
	if err != nil {
		return err
	}

	defer m.Close()

	switch {
	case len(words) == 1 && words[0] == "list":
		return listPlugins(ctx, m, stdout)
	case len(words) == 2 && words[0] == "test":
		if trial.Program, err = findPlugin(m, words[1], trial.Facts); err != nil {
			return err
		}

		trial.Facts = trial.Facts || filepath.Base(filepath.Dir(trial.Program.Path)) == filepath.Base(plugin.FactDir)
		return trial.Run(ctx)
	}

	fs.Usage()
	return usageError("")
}

// findPlugin returns an installed plugin by its name, or any file by a path with a slash.
func findPlugin(m *sys.Machine, name string, facts bool) (*plugin.Program, error) {
	if strings.Contains(name, "/") {
		file, err := filepath.Abs(name)
		dir := filepath.Dir(file)
		return &plugin.Program{Machine: m, Path: file, Draft: dir != plugin.ResourceTypeDir && dir != plugin.FactDir}, err
	}

	dirs := []string{plugin.ResourceTypeDir, plugin.FactDir}
	if facts {
		dirs = dirs[1:]
	}

	for _, dir := range dirs {
		file := filepath.Join(dir, strings.TrimPrefix(name, resourcetype.PluginPrefix))
		if _, err := m.Lstat(file); !errors.Is(err, os.ErrNotExist) {
			return &plugin.Program{Machine: m, Path: file}, nil
		}
	}

	return nil, fmt.Errorf("there is no plugin %s in %s; to test a file, write ./%[1]s", name, strings.Join(dirs, " or "))
}

func listPlugins(ctx context.Context, m *sys.Machine, stdout io.Writer) error {
	var problems []error
	table := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "NAME\tPROVIDES\tPROPERTIES\tDESCRIPTION")
	for _, kind := range []struct{ name, dir string }{{"collection", plugin.ResourceTypeDir}, {"facts", plugin.FactDir}} {
		programs, err := plugin.List(m, kind.dir)
		problems = append(problems, err)
		for _, p := range programs {
			d, err := p.Describe(ctx)
			problems = append(problems, err)
			if err == nil {
				fmt.Fprintf(table, "%s\t%s\t%s\t%s\n", p.Name(), kind.name, strings.Join(d.Names(), ","), d.Summary)
			}
		}
	}

	return errors.Join(append(problems, table.Flush())...)
}

// withPluginFacts adds the facts of plugins to a machine, and keeps them current until stop is called.
func (f *runFlags) withPluginFacts(
	ctx context.Context, base inventory.Machine, log *slog.Logger,
) (_ inventory.Machine, stop func(), err error) {
	m, err := sys.New(sys.Options{Root: f.root})
	if err != nil {
		return nil, nil, err
	}

	facts := plugin.NewFacts(base, m, filepath.Join(f.state, "plugin-facts.json"), log)
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		defer m.Close()
		facts.Run(ctx)
	})

	return facts, func() {
		cancel()
		wg.Wait()
	}, nil
}
