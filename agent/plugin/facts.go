package plugin

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/muster-hq/muster/agent/inventory"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/jsonschema"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/sleep"
)

// These limits stay below the orchestrator's, which would otherwise reject all facts of the machine together.
const (
	maxFactPlugins = 24
	maxFacts       = 64      // of one plugin
	maxFactBytes   = 4 << 10 // of one plugin
	maxFactText    = 1000
)

const (
	factScanInterval    = 5 * time.Second // of the directory
	minFactInterval     = time.Minute
	defaultFactInterval = 10 * time.Minute
)

// readFacts returns the facts of a plugin by their full names, and the time until they should be read again.
func (p *Program) readFacts(ctx context.Context) (resource.State, time.Duration, error) {
	d, err := p.Describe(ctx)
	if err != nil {
		return nil, defaultFactInterval, err
	}

	interval := max(minFactInterval, cmp.Or(time.Duration(d.Interval)*time.Second, defaultFactInterval))
	answer, err := p.call(ctx, d, "read", request{})
	if err != nil {
		return nil, interval, err
	}

	facts, err := d.parseFacts(p.factPrefix(), answer)
	if err != nil {
		return nil, interval, p.invalidResponse("read", err)
	}

	return facts, interval, nil
}

func (p *Program) factPrefix() string { return resourcetype.PluginPrefix + p.Name() + "." }

// parseFacts decodes and validates a fact plugin's response to "read", and returns the facts with prefix added to their
// names. Secrets are masked, and booleans become strings. Each fact must be a scalar that fits on one line, and their
// number and total size are limited.
func (d *Description) parseFacts(prefix string, answer []byte) (resource.State, error) {
	values, err := parseObject(answer, maxState, maxDepth)
	if err != nil {
		return nil, err
	}

	if err := d.checkValues(values); err != nil {
		return nil, err
	}

	// The whole schema may have rules that span properties, such as "required".
	if err := new(jsonschema.Checker).Check(d.compiled, encode(values)); err != nil {
		return nil, err
	}

	facts := resource.State{}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		value := d.redact(name, values[name])
		switch value.(type) {
		case string, json.Number:
		case bool:
			value = text(value)
		default:
			return nil, fmt.Errorf("%s must be a string, a number or a boolean", name)
		}

		if spelled := text(value); len(spelled) > maxFactText || strings.ContainsFunc(spelled, unicode.IsControl) {
			return nil, fmt.Errorf("%s must be one line of at most %d bytes", name, maxFactText)
		}

		facts[prefix+name] = value
	}

	if len(facts) > maxFacts || len(encode(facts)) > maxFactBytes {
		return nil, fmt.Errorf("it has more than %d facts or %d KiB: use an inventory command for large documents",
			maxFacts, maxFactBytes>>10)
	}

	return facts, nil
}

// Facts wraps an inventory.Machine and adds the facts from plugins. Plugins run in the background, so that a slow one
// does not delay other facts.
type Facts struct {
	inventory.Machine
	sys  *sys.Machine
	log  *slog.Logger
	file string

	mu      sync.Mutex
	values  map[string]resource.State // by plugin
	sources map[string]*factSource
	stamp   int
}

// factSource is the schedule of one plugin.
type factSource struct {
	*Program
	read    sys.Info // the version that was last run
	due     time.Time
	running bool
	failure string // that was logged
}

// NewFacts returns the facts of base together with the plugins' facts. Unless file is "", the plugins' facts are cached
// there, so that the host keeps matching selectors while its agent starts.
func NewFacts(base inventory.Machine, m *sys.Machine, file string, log *slog.Logger) *Facts {
	f := &Facts{Machine: base, sys: m, log: log, file: file, sources: map[string]*factSource{}}
	if data, err := os.ReadFile(file); err != nil || json.Unmarshal(data, &f.values) != nil || f.values == nil {
		f.values = map[string]resource.State{}
	}

	return f
}

// Facts implements inventory.Machine.
func (f *Facts) Facts() map[string]any {
	all := f.Machine.Facts()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, facts := range f.values {
		maps.Copy(all, facts)
	}

	return all
}

// FactsStamp implements inventory.FactsStamper.
func (f *Facts) FactsStamp() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.stamp
}

// Run keeps the facts current until ctx ends.
func (f *Facts) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for more := true; more; more = sleep.For(ctx, factScanInterval) {
		wg.Go(func() { f.Update(ctx) })
	}
}

// Update refreshes the facts (properties of the machine) that plugins provide. It scans their directory and drops the
// facts of removed plugins. It then concurrently runs the plugins that are new, changed or due, and waits for them. A
// plugin that is still running from an earlier call is skipped.
func (f *Facts) Update(ctx context.Context) {
	programs, err := List(f.sys, FactDir)
	if err != nil {
		f.log.Debug("the fact plugins cannot be listed", "error", err)
		return
	}

	programs = slices.DeleteFunc(programs, func(p *Program) bool { return !pluginName().MatchString(p.Name()) })
	programs = programs[:min(len(programs), maxFactPlugins)]

	// Wait is deferred before Unlock, so it runs after it: the goroutines need the lock.
	var wg sync.WaitGroup
	defer wg.Wait()

	f.mu.Lock()
	defer f.mu.Unlock()
	for name := range f.values {
		if !slices.ContainsFunc(programs, func(p *Program) bool { return p.Name() == name }) {
			delete(f.values, name)
			delete(f.sources, name)
			f.save()
		}
	}

	for _, p := range programs {
		s := cmp.Or(f.sources[p.Name()], &factSource{Program: p})
		f.sources[p.Name()] = s
		version, _ := p.version() // readFacts returns the error
		if !s.running && (version != s.read || time.Now().After(s.due)) {
			s.running = true
			s.read = version
			wg.Go(func() { f.read(ctx, s) })
		}
	}
}

// read runs one fact plugin, stores its facts, and schedules its next run. If the plugin fails, its previous facts stay
// and an error fact is added. The actual error may quote secrets, so it appears neither in that fact nor in the log.
func (f *Facts) read(ctx context.Context, s *factSource) {
	facts, interval, err := s.readFacts(ctx)
	if ctx.Err() != nil {
		return
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	failure := ""
	if err != nil {
		failure = err.Error()
		if failure != s.failure {
			f.log.Warn("a fact plugin failed", "plugin", s.Name(), "details", "muster-agent plugin test "+s.Name())
		}

		if s.failure == "" { // retry a first failure soon, because a service that it queries may still be starting
			interval = minFactInterval
		}

		facts = resource.State{s.factPrefix() + "error": "failed: see muster-agent plugin test " + s.Name()}
		maps.Copy(facts, f.values[s.Name()])
	}

	s.running = false
	s.due = time.Now().Add(interval)
	s.failure = failure
	if !maps.Equal(facts, f.values[s.Name()]) {
		f.values[s.Name()] = facts
		f.save()
	}
}

// save notes a change. A torn file does no harm: NewFacts ignores it.
func (f *Facts) save() {
	f.stamp++
	if f.file == "" {
		return
	}

	if err := os.WriteFile(f.file, encode(f.values), 0o600); err != nil {
		f.log.Warn("the facts of plugins could not be saved", "error", err)
	}
}
