package packages

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/sys"
)

// errShared says that a package is not removed because an application declares it under another name.
var errShared = errors.New("another application declares the package")

// plan returns the arguments of apt-get that make a package as wanted. It simulates them, and returns an error if they would remove a
// package that nobody asked to remove.
func (c *Collection) plan(ctx context.Context, id string, w Want) ([]string, error) {
	db, err := c.readDatabase(ctx)
	if err != nil {
		return nil, err
	}
	s, err := c.status(ctx, db, id)
	if err != nil {
		return nil, err
	}
	asked, kept, err := c.peers(ctx, db, id)
	if err != nil {
		return nil, err
	}
	if w.removes() && slices.Contains(kept, s.name) {
		return nil, errShared
	}
	args, err := c.arguments(ctx, s, w)
	if err != nil {
		return nil, err
	}
	removed, err := c.simulate(ctx, args)
	if err != nil {
		return nil, err
	}
	if len(removed) == 0 && !w.removes() { // another program may install a conflicting package after the simulation
		return append([]string{"--no-remove"}, args...), nil
	}
	if w.removes() {
		asked = append(asked, s.name)
	}
	if len(asked) > 0 && len(without(removed, asked)) > 0 {
		dependencies, err := c.automaticDependencies(ctx, asked)
		if err != nil {
			return nil, err
		}
		asked = append(asked, dependencies...)
	}
	if others := without(removed, without(asked, kept)); len(others) > 0 {
		verb, advice := "installing", "choose a package or version without this conflict"
		if w.removes() {
			verb, advice = "removing", "keep this package"
		}
		return nil, fmt.Errorf("%s it would also remove %s; remove that first if it is not needed, or %s", verb, strings.Join(others, ", "), advice)
	}
	return args, nil
}

func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
}

// peers returns apt's names of the other packages that the change removes, and of those that must stay.
func (c *Collection) peers(ctx context.Context, db database, id string) (removed, kept []string, err error) {
	peers := resource.PeersFrom(ctx)
	for _, peer := range without(slices.Concat(peers.Removed, peers.Declared), []string{id}) {
		s, err := c.status(ctx, db, peer)
		if err != nil {
			return nil, nil, err
		}
		if slices.Contains(peers.Removed, peer) {
			removed = append(removed, s.name)
		} else {
			kept = append(kept, s.name)
		}
	}
	return removed, kept, nil
}

func (c *Collection) arguments(ctx context.Context, s status, w Want) ([]string, error) {
	switch w.Ensure {
	case resource.Absent:
		return []string{"remove", "--", s.name}, nil
	case Purged:
		return []string{"purge", "--", s.name}, nil
	}
	name, err := c.findAvailable(ctx, s.name, w.Version)
	if err != nil {
		return nil, err
	}
	var options []string
	switch s.state {
	case configFiles: // dpkg would not bring back configuration files that were deleted after the removal
		options = []string{"-o", "Dpkg::Options::=--force-confmiss"}
	case halfInstalled:
		options = []string{"--reinstall"}
	}
	if w.Version != "" {
		return append(options, "--allow-downgrades", "install", "--", name+"="+w.Version), nil
	}
	return append(options, "install", "--", name), nil
}

// simulate returns the packages that apt-get would remove.
func (c *Collection) simulate(ctx context.Context, args []string) ([]string, error) {
	r, err := c.sys.Run(ctx, sys.Command{Limit: listLimit, Argv: slices.Concat(apt.Get(c.lockWait), []string{"--simulate"}, args)})
	if err != nil {
		return nil, err
	}
	if r.ExitCode == 0 {
		return parseRemoved(r.Stdout), nil
	}
	if held := parseSection(r.Stdout, "held packages will be changed:"); held != "" {
		return nil, fmt.Errorf("this would change packages that are on hold; to allow it, run apt-mark unhold %s on the machine", held)
	}
	if removed := parseSection(r.Stdout, "will be REMOVED:"); removed != "" {
		return nil, fmt.Errorf("this would remove %s, and apt refuses: %s", removed, apt.ErrorText(r))
	}
	return nil, fmt.Errorf("apt refuses the change: %s", apt.ErrorText(r))
}

// parseRemoved returns the packages that a simulation removes and does not install again.
func parseRemoved(text string) []string {
	var names []string
	for line := range strings.Lines(text) {
		switch f := strings.Fields(line); {
		case len(f) < 2:
		case f[0] == "Remv" || f[0] == "Purg":
			names = append(names, f[1])
		case f[0] == "Inst":
			names = without(names, f[1:2])
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// parseSection returns the indented words below a heading of apt-get.
func parseSection(text, heading string) string {
	_, rest, _ := strings.Cut(text, heading+"\n")
	var words []string
	for line := range strings.Lines(rest) {
		if !strings.HasPrefix(line, " ") {
			break
		}
		words = append(words, strings.Fields(line)...)
	}
	return strings.Join(words, " ")
}

// automaticDependencies returns the packages that apt installed by itself and that the named ones need or recommend. They may be removed
// with them: a server may bring a plugin, which in turn depends on the server.
func (c *Collection) automaticDependencies(ctx context.Context, names []string) ([]string, error) {
	tree, err := c.query(ctx, append([]string{"apt-cache", "depends", exactNames, "--recurse", "--installed", "--no-suggests", "--no-conflicts",
		"--no-breaks", "--no-replaces", "--no-enhances", "--"}, names...)...)
	if err != nil {
		return nil, err
	}
	automatic, err := c.query(ctx, "apt-mark", "showauto")
	lines := strings.Split(tree, "\n") // each package of the tree has a line with only its name
	return slices.DeleteFunc(strings.Fields(automatic), func(name string) bool { return !slices.Contains(lines, name) }), err
}
