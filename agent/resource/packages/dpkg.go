package packages

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/agent/sys"
)

// listLimit is enough for some 100,000 packages.
const listLimit = 16 << 20

// dpkgCache has the latest result of dpkg-query, because each step and each check needs it several times.
type dpkgCache struct {
	mu     sync.Mutex
	digest string // see statusDigest
	db     database
}

func (p aptGet) read(ctx context.Context) (database, error) {
	digest := p.statusDigest()
	if digest == "" {
		return p.queryDatabase(ctx)
	}

	p.cache.mu.Lock()
	defer p.cache.mu.Unlock()
	if digest == p.cache.digest {
		return p.cache.db, nil
	}

	db, err := p.queryDatabase(ctx)
	if err == nil && p.statusDigest() == digest {
		p.cache.digest = digest
		p.cache.db = db
	}

	return db, err
}

// statusDigest identifies the content of dpkg's database, whose size and time can miss a change. It returns "" if the
// database is unreadable, or dpkg has not merged all changes into it yet.
func (p aptGet) statusDigest() string {
	file, _, err := p.sys.OpenContent(pkgmgr.DpkgStatus)
	if err != nil {
		return ""
	}
	defer file.Close()

	if pending, err := p.sys.ReadDir("/var/lib/dpkg/updates"); err != nil || len(pending) > 0 {
		return ""
	}

	if triggers, err := pkgmgr.ReadFile(p.sys, "/var/lib/dpkg/triggers/Unincorp"); err != nil || triggers != "" {
		return ""
	}

	sum := sha256.New()
	if _, err := io.Copy(sum, file); err != nil {
		return ""
	}

	return string(sum.Sum(nil))
}

func (p aptGet) queryDatabase(ctx context.Context) (database, error) {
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

// parseDatabase parses the output of dpkg-query in the format that queryDatabase requests, one package per line.
// Packages that are not installed at all are omitted, but their holds are kept.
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
