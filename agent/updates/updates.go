// Package updates keeps a machine patched. It reports pending package updates, installs them, restarts the services
// that still run replaced code, and reboots. See DESIGN.md.
package updates

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/muster-hq/muster/agent/resource/packages"
	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// Times of the refresh of the package index. The random parts spread the load of a fleet on its mirrors.
const (
	refreshInterval, refreshJitter = 20 * time.Hour, 4 * time.Hour
	retryAfter, retryJitter        = time.Hour, 10 * time.Minute
	firstAfter, firstJitter        = 5 * time.Minute, 10 * time.Minute // from the agent's start
	refreshTimeout                 = 10 * time.Minute
)

// How long a result is used while no file that it depends on has changed.
const (
	listAge = 6 * time.Hour
	scanAge = 5 * time.Minute
)

// Machine is the whole machine that this process runs on. It is safe for concurrent use.
type Machine struct {
	sys      *sys.Machine
	packages *packages.Type
	file     string // keeps index; "" for none
	declared func() packages.Declared
	earliest time.Time // of a refresh that nobody requested

	mu              sync.Mutex
	index           index
	doc             patch.Updates
	stamp           string // of what doc was read from
	listed, scanned time.Time
}

// index is the outcome of the last refresh.
type index struct {
	Refreshed time.Time `json:"refreshed"`
	Error     string    `json:"error"`
	Next      time.Time `json:"next"`
}

// New returns the machine with the resource type for packages. The outcome of refreshes is kept in file, unless
// that is "".
func New(m *sys.Machine, c *packages.Type, file string) *Machine {
	u := &Machine{
		sys:      m,
		packages: c,
		file:     file,
		declared: func() packages.Declared { return nil },
		earliest: time.Now().Add(firstAfter + rand.N(firstJitter)),
	}
	if data, err := os.ReadFile(file); err == nil && json.Unmarshal(data, &u.index) != nil {
		u.index = index{}
	}

	return u
}

// SetDeclared sets the source of the packages that applications declare. Call it before all other methods.
func (m *Machine) SetDeclared(declared func() packages.Declared) { m.declared = declared }

// Read returns the inventory document "updates": the pending package updates, the services that run replaced code, and
// the reasons for a reboot. Failures are reported in the document.
//
// It first downloads the package index if refresh is set or a refresh is due. Otherwise it is usually cheap, because
// results are cached until the package database changes or they get too old.
func (m *Machine) Read(ctx context.Context, refresh bool) patch.Updates {
	m.mu.Lock()
	defer m.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()

	if refresh || (m.index.isDue(time.Now()) && time.Now().After(m.earliest)) {
		m.refresh(ctx)
	}

	// The stamp is a cheap fingerprint of the package database and of the packages that applications declare.
	declared := m.declared()
	stamp := m.readStamp(declared)
	if stamp != m.stamp || time.Since(m.listed) > listAge {
		m.stamp = stamp
		m.listed = time.Now()
		m.scanned = time.Time{} // list replaces the whole document, so the scan below must run too
		m.list(ctx, declared)
	}

	if time.Since(m.scanned) > scanAge {
		m.scanned = time.Now()
		m.scan(ctx)
	}

	doc := m.doc
	if doc.Error == "" && time.Since(doc.Refreshed) > patch.MaxIndexAge {
		doc.Error = patch.OldIndex
	}

	return doc
}

// scan reads the services that are stale, and the reasons for a reboot.
func (m *Machine) scan(ctx context.Context) {
	root := os.DirFS("/")
	stale := staleServices(root)
	m.doc.Reboot = rebootReasons(root, stale)

	var err error
	if m.doc.Restart, m.doc.Spared, err = splitRestartable(ctx, m.sys, root, stale); err != nil {
		m.doc.Spared = stale // a restart asks systemd again, and reports the error
	}
}

// isDue reports whether a refresh is due, or the clock was set back.
func (i index) isDue(now time.Time) bool {
	return now.After(i.Next) || i.Next.Sub(now) > refreshInterval+refreshJitter
}

func (m *Machine) refresh(ctx context.Context) {
	err := m.packages.Refresh(ctx)
	now := time.Now().UTC().Truncate(time.Second)
	m.stamp = ""
	switch {
	case err == nil:
		m.index = index{Refreshed: now, Next: now.Add(refreshInterval + rand.N(refreshJitter))}
	case ctx.Err() == context.Canceled:
		return
	default:
		m.index.Error = publicText(err)
		m.index.Next = now.Add(retryAfter + rand.N(retryJitter))
	}

	if data, err := json.Marshal(m.index); err == nil && m.file != "" {
		_ = atomicfile.Write(m.file, data) // without it, the next agent only refreshes earlier
	}
}

// list reads the updates of packages.
func (m *Machine) list(ctx context.Context, declared packages.Declared) {
	m.doc = patch.Updates{
		Manager:   m.packages.Provider(ctx).Name,
		Refreshed: m.index.Refreshed,
		Error:     m.index.Error,
		Packages:  []patch.Update{},
	}

	if m.index.Refreshed.IsZero() {
		m.doc.Error = cmp.Or(m.doc.Error, "the agent has not refreshed the package index yet")
		return
	}

	all, unclassified, err := m.packages.Updates(ctx, declared)
	if err != nil {
		m.doc.Error = cmp.Or(m.doc.Error, publicText(err))
		m.listed = time.Now().Add(scanAge - listAge) // retry after scanAge
	}

	m.doc.Unclassified = unclassified
	m.doc.Packages = append(m.doc.Packages, all...)
}

// readStamp returns a string that changes with the installed packages, their holds, apt's index and the marks for a
// reboot.
func (m *Machine) readStamp(declared packages.Declared) string {
	stamp, err := pkgmgr.Stamp(m.sys,
		append(pkgmgr.RPMFiles(), pkgmgr.DpkgStatus, "/var/lib/apt/lists", "/etc/dnf/dnf.conf", "/etc/zypp/locks")...)
	return fmt.Sprintf("%s %v %s %s", stamp, err, declared, markedReasons(os.DirFS("/")))
}

// rescan makes the next Read look at the processes again.
func (m *Machine) rescan() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.scanned = time.Time{}
}

var urls = pattern.Lazy(`(\w+://)(?:[^/\s]*@)?([^/\s?]*)\S*`)

// publicText returns an error as one short line. It keeps only the host of a URL, whose other parts may have a password
// or a token.
func publicText(err error) string {
	text := strings.Join(strings.FieldsFunc(urls().ReplaceAllString(err.Error(), "$1$2"), func(r rune) bool {
		return unicode.IsSpace(r) || unicode.IsControl(r)
	}), " ")
	return strings.ToValidUTF8(text[:min(len(text), patch.MaxText)], "")
}

// Upgrade installs updates, as packages.Type.Upgrade does.
func (m *Machine) Upgrade(
	ctx context.Context, wanted []patch.Upgrade, begin func([]patch.Upgrade) error,
) ([]patch.Upgrade, error) {
	return m.packages.Upgrade(ctx, wanted, m.declared(), begin)
}

// Verify returns an error if a package is only partly installed. Otherwise it reports whether the agent can
// check the services of this machine.
func (m *Machine) Verify(ctx context.Context) (checksServices bool, err error) {
	defer m.rescan()
	if err := m.packages.CheckFinished(ctx); err != nil {
		return false, fmt.Errorf("%w: patch the host to complete them", err)
	}

	return hasSystemd(), nil
}
