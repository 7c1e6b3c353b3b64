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

func parseDatabase(text string) database {
	var db database
	var rows [][]string
	for line := range strings.Lines(text) {
		f := strings.Split(strings.TrimRight(line, "\n"), "\t")
		if len(f) != 6 {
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

		if f[5] == "hold" {
			db.holds = append(db.holds, s.name)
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
