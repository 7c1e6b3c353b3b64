package packages

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/internal/pattern"
)

// rpmDatabase is the database of dnf and zypper. Listing it takes up to a second, so the checks that follow one event
// share a list.
type rpmDatabase struct {
	sys System

	mu       sync.Mutex
	stamp    string // of the files from which packages was read
	expires  time.Time
	packages []status
}

// read returns the installed packages. It reuses its last result for up to a minute, as long as the database files are
// unchanged.
func (d *rpmDatabase) read(ctx context.Context) ([]status, error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	stamp, err := pkgmgr.Stamp(d.sys, pkgmgr.RPMFiles()...)
	if err != nil || (stamp != "" && stamp == d.stamp && time.Now().Before(d.expires)) {
		return d.packages, err
	}

	r, err := pkgmgr.Query(ctx, d.sys, "rpm", "-qa", "--qf",
		`%{NAME} %{ARCH} %|EPOCH?{%{EPOCH}:}|%{VERSION}-%{RELEASE}[ %{PROVIDENAME}]\n`)
	if err != nil {
		return nil, err
	}

	if strings.Contains(r.Stderr, "error:") { // its status may be 0 although it cannot open the database
		return nil, fmt.Errorf("rpm cannot read its database: %.500s", strings.TrimSpace(r.Stderr))
	}

	d.stamp = stamp
	d.expires = time.Now().Add(time.Minute)
	d.packages = parseRPMs(r.Stdout)
	return d.packages, nil
}

// parseRPMs parses the output of the query in rpmDatabase.read, and sorts the packages by name and version. It skips
// signing keys, which rpm lists as packages.
func parseRPMs(text string) (packages []status) {
	for line := range strings.Lines(text) {
		f := strings.Fields(line)
		if len(f) < 3 || f[0] == "gpg-pubkey" {
			continue
		}

		s := status{
			name:    rpmName(f[0] + "." + f[1]),
			state:   fullyInstalled,
			arch:    strings.Clone(f[1]),
			version: strings.Clone(strings.TrimPrefix(f[2], "0:")), // copies, so that the text is not kept
		}
		for _, name := range f[3:] {
			if s.name == f[0] && name != s.name && !strings.Contains(name, "(") {
				s.provides = append(s.provides, strings.Clone(name))
			}
		}

		packages = append(packages, s)
	}

	slices.SortFunc(packages, func(a, b status) int { // of several kernels, the last one counts
		return cmp.Or(cmp.Compare(a.name, b.name), compareVersions(a.version, b.version))
	})
	return packages
}

var rpmArch = pattern.Lazy(
	`\.(noarch|x86_64(_v\d)?|i[3-6]86|aarch64|armv\dh?l|ppc64(le)?|s390x|riscv64|loongarch64)$`)

// rpmName returns NAME.ARCH without the architecture, unless that is foreign.
func rpmName(name string) string {
	arch := rpmArch().FindString(name)
	if strings.HasPrefix(arch, ".i") && runtime.GOARCH != "386" {
		return name
	}

	return strings.TrimSuffix(name, arch)
}

// rpmTarget returns the package to install as NAME-VERSION.ARCH.
func rpmTarget(t transaction) string {
	arch := rpmArch().FindString(t.install)
	t.install = strings.TrimSuffix(t.install, arch)
	return t.target("-") + arch
}

// watch calls changed when the database or one of the settings files changes. Queries cause inotify events too, so it
// ignores events that leave the database's stamp unchanged.
func (d *rpmDatabase) watch(ctx context.Context, settings []string, changed func()) error {
	last := ""
	return d.sys.Watch(ctx, append(pkgmgr.RPMFiles(), settings...), func(name string) {
		stamp, err := pkgmgr.Stamp(d.sys, pkgmgr.RPMFiles()...)
		if err != nil || stamp != last || slices.Contains(settings, name) {
			last = stamp
			changed()
		}
	})
}

func (d *rpmDatabase) dependencies(ctx context.Context, names []string) ([]string, error) {
	const format = `%{NAME}.%{ARCH}\t[%{PROVIDENAME} ]\t[%{REQUIRENAME} ]`
	r, err := pkgmgr.Query(ctx, d.sys, "rpm", "-qa", "--qf", format+`[%{RECOMMENDNAME} ]\n`)
	if strings.Contains(r.Stderr, "unknown tag") { // before rpm 4.12
		r, err = pkgmgr.Query(ctx, d.sys, "rpm", "-qa", "--qf", format+`\n`)
	}

	g := newGraph()
	for line := range strings.Lines(r.Stdout) {
		if f := strings.Split(line, "\t"); len(f) == 3 {
			name := rpmName(f[0])
			g.provides[name] = strings.Fields(f[1])
			g.needs[name] = strings.Fields(f[2])
		}
	}

	return g.dependencies(names), err
}
