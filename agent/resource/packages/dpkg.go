package packages

import (
	"context"
	"fmt"
	"strings"

	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/sys"
)

// listLimit is enough for some 100,000 packages.
const listLimit = 16 << 20

func (p aptGet) read(ctx context.Context) (database, error) {
	r, err := p.sys.Run(ctx, sys.Command{
		Limit: listLimit,
		Argv: []string{
			"dpkg-query", "-W",
			`-f=${Package}\t${db:Status-Status}\t${Version}\t${Architecture}\t${Provides}\t${db:Status-Want}\n`},
	})
	if err != nil {
		return database{}, err
	}

	if r.ExitCode != 0 || r.Truncated {
		return database{}, fmt.Errorf("dpkg-query failed: %s", apt.ErrorText(r))
	}

	return parseDatabase(r.Stdout), nil
}

// parseDatabase parses the output of dpkg-query in the format that aptGet.read requests, one package per line. Packages
// that are not installed at all are omitted, but their holds are kept.
func parseDatabase(text string) database {
	// Package names depend on the native architecture, so find that first. By definition it is dpkg's own.
	var db database
	var rows []dpkgRow
	for line := range strings.Lines(text) {
		f := strings.Split(strings.TrimRight(line, "\n"), "\t")
		if len(f) != 6 {
			continue
		}

		row := dpkgRow{name: f[0], state: f[1], version: f[2], arch: f[3], provides: f[4], selection: f[5]}
		rows = append(rows, row)
		if row.name == "dpkg" && row.state != notInstalled {
			db.native = row.arch
		}
	}

	for _, row := range rows {
		s := db.statusOf(row)
		if row.selection == "hold" {
			db.holds = append(db.holds, s.name)
		}

		if s.state != notInstalled {
			db.packages = append(db.packages, s)
		}
	}

	return db
}

// dpkgRow is one line of dpkg-query's output.
type dpkgRow struct{ name, state, version, arch, provides, selection string }

// statusOf converts a row. A removed package has no version and provides nothing.
func (db database) statusOf(row dpkgRow) status {
	s := status{name: db.aptName(row.name + ":" + row.arch), state: row.state, arch: row.arch}
	if !s.present() {
		return s
	}

	s.version = row.version
	for provided := range strings.SplitSeq(row.provides, ", ") {
		if name, _, _ := strings.Cut(provided, " "); name != "" {
			s.provides = append(s.provides, db.aptName(name+":"+s.arch))
		}
	}

	return s
}

// aptName returns an id without its architecture, unless that is foreign.
func (db database) aptName(id string) string {
	if name, arch, _ := strings.Cut(id, ":"); arch == db.native || arch == "all" {
		return name
	}

	return id
}
