// Package cause searches a machine's logs for the likely cause of drift, such as a package upgrade or a sudo command.
package cause

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/muster-hq/muster/agent/sys"
)

const (
	// logDelay is how long a program may take to log what it did. Logs that were read at least that long after a change
	// include it, and are reused for up to cacheTime.
	logDelay  = 250 * time.Millisecond
	cacheTime = time.Second
	// maxOwn is how many periods of the agent's own work are remembered.
	maxOwn = 64
	// maxText is the length of a cause in characters.
	maxText = 300
)

// Drift is a change of a resource.
type Drift struct {
	Type, ID string
	Since    time.Time // the change happened after this
	Event    time.Time // of the first event after Since; zero if there was none
}

// Finder searches the logs of one machine. It is safe for concurrent use. A nil Finder finds nothing.
type Finder struct {
	machine *sys.Machine
	timeout time.Duration

	mu  sync.Mutex
	own []*period

	cacheMu sync.Mutex
	cache   *logs
}

// New returns a Finder that waits up to timeout for the systemd journal.
func New(m *sys.Machine, timeout time.Duration) *Finder { return &Finder{machine: m, timeout: timeout} }

// period is a span of time. to is zero while it lasts.
type period struct{ from, to time.Time }

func at(t time.Time) period { return period{t, t} }

func (p period) overlaps(q period) bool {
	return (p.to.IsZero() || !p.to.Before(q.from)) && (q.to.IsZero() || !q.to.Before(p.from))
}

// Working records that the agent changes the machine until done is called, so that its work is not named as a cause.
func (f *Finder) Working() (done func()) {
	if f == nil {
		return func() {}
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	p := &period{from: time.Now()}
	if len(f.own) >= maxOwn {
		if i := slices.IndexFunc(f.own, func(p *period) bool { return !p.to.IsZero() }); i >= 0 {
			f.own = slices.Delete(f.own, i, i+1)
		}
	}

	f.own = append(f.own, p)
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		p.to = time.Now()
	}
}

func (f *Finder) worked(during period) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.ContainsFunc(f.own, func(p *period) bool { return p.overlaps(during) })
}

// Find returns the likely cause in one line, or "" if the logs show none.
func (f *Finder) Find(ctx context.Context, d Drift) string {
	if f == nil {
		return ""
	}

	s := f.newSearch(d)
	s.logs = f.logsAfter(ctx, slices.MaxFunc([]time.Time{d.Since, d.Event, s.moment}, time.Time.Compare))
	record := s.byRecord()
	var parts []string
	if transaction := s.byTransaction(); transaction != "" {
		parts = []string{transaction}
	} else if process := s.byAudit(); process != "" {
		parts = []string{process}
	} else {
		parts = []string{record, cmp.Or(s.byCommand(), s.bySession())}
	}

	text := []rune(strings.Trim(strings.Join(parts, "; "), "; "))
	text = slices.DeleteFunc(text, func(r rune) bool { return !unicode.IsPrint(r) })
	return string(text[:min(len(text), maxText)])
}

// logsAfter returns logs that were read late enough to include what happened at moment. It caches them briefly, so that
// many resources that drift together cause only one read.
func (f *Finder) logsAfter(ctx context.Context, moment time.Time) *logs {
	f.cacheMu.Lock()
	defer f.cacheMu.Unlock()

	if f.cache != nil && f.cache.read.After(moment.Add(logDelay)) {
		return f.cache
	}

	f.cache = f.readLogs(ctx)
	time.AfterFunc(cacheTime, func() {
		f.cacheMu.Lock()
		defer f.cacheMu.Unlock()
		f.cache = nil
	})

	return f.cache
}
