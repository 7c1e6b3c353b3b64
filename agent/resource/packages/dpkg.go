package packages

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/sys"
)

// States in dpkg's status.
const (
	installedWord = "installed"
	halfInstalled = "half-installed"
	configFiles   = "config-files"
	notInstalled  = "not-installed"
)

// listLimit is enough for some 100,000 packages.
const listLimit = 16 << 20

// status is a package in dpkg's database.
type status struct {
	name                 string // as apt writes it: with ":arch" only for a foreign architecture
	state, version, arch string
	provides             []string // names in the same form
}

func (s status) installed() bool { return s.state == installedWord }

// present reports whether the package is installed, at least in part.
func (s status) present() bool { return s.state != configFiles && s.state != notInstalled }

// incomplete reports whether a change of the package is running, has failed or was interrupted.
func (s status) incomplete() bool { return s.present() && !s.installed() }

// database is the state of all packages at one moment.
type database struct {
	native   string // the machine's architecture
	packages []status
}

func (c *Collection) readDatabase(ctx context.Context) (database, error) {
	r, err := c.sys.Run(ctx, sys.Command{Limit: listLimit, Argv: []string{
		"dpkg-query", "-W", `-f=${Package}\t${db:Status-Status}\t${Version}\t${Architecture}\t${Provides}\n`}})
	if err != nil {
		return database{}, err
	}
	if r.ExitCode != 0 || r.Truncated {
		return database{}, fmt.Errorf("dpkg-query failed: %s", apt.ErrorText(r))
	}
	return parseDatabase(r.Stdout), nil
}

func parseDatabase(text string) database {
	var db database
	var rows [][]string
	for line := range strings.Lines(text) {
		f := strings.Split(strings.TrimRight(line, "\n"), "\t")
		if len(f) != 5 {
			continue
		}
		rows = append(rows, f)
		if f[0] == "dpkg" && f[1] != notInstalled { // the native architecture is by definition that of dpkg
			db.native = f[3]
		}
	}
	for _, f := range rows {
		s := status{name: db.aptName(f[0] + ":" + f[3]), state: f[1], arch: f[3]}
		if s.present() {
			s.version = f[2]
			for provided := range strings.SplitSeq(f[4], ", ") {
				if name, _, _ := strings.Cut(provided, " "); name != "" {
					s.provides = append(s.provides, db.aptName(name+":"+s.arch))
				}
			}
		}
		if s.state != notInstalled {
			db.packages = append(db.packages, s)
		}
	}
	return db
}

// aptName returns an id without its architecture, unless that is foreign.
func (db database) aptName(id string) string {
	if name, arch, _ := strings.Cut(id, ":"); arch == db.native || arch == "all" {
		return name
	}
	return id
}

// status returns the package that an id stands for. For a virtual package, that is an installed provider if there is one.
func (c *Collection) status(ctx context.Context, db database, id string) (status, error) {
	own := status{name: db.aptName(id), state: notInstalled}
	var provider status
	for _, s := range db.packages {
		if s.name == own.name {
			own = s
		} else if slices.Contains(s.provides, own.name) && !provider.installed() {
			provider = s
		}
	}
	if own.present() || provider.name == "" {
		return own, nil
	}
	// A provider does not replace a real package of that name.
	if version, err := c.candidate(ctx, own.name); err != nil || version != "" {
		return own, err
	}
	return provider, nil
}
