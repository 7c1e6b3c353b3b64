// Package inventory collects information about a machine for the orchestrator. It runs inventory commands, each of
// which produces a JSON document. Native commands, such as facts and packages, are built in and kept current. Others
// are plugins in the configuration format of the Vogeler inventory tool. core/host/inventory/DESIGN.md describes the
// protocol.
package inventory

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/sleep"
)

// Machine is a real or simulated machine. Its methods may be called concurrently.
type Machine interface {
	// Facts returns strings and numbers by the names in docs/reference/inventory.md.
	Facts() map[string]any
	// Packages returns the versions of the installed packages by name. Spaces separate several versions.
	Packages(ctx context.Context) (map[string]string, error)
	// Sources returns the document "sources" without its old code. It changes only when the packages do.
	Sources(ctx context.Context) (patch.Sources, error)
	// PackagesStamp cheaply returns a string that changes when packages do.
	PackagesStamp() string
	// Plugins returns the plugin directory.
	Plugins() fs.FS
	// Execute runs a plugin's command line until it ends, ctx ends, or it has printed more than wire.MaxDocument.
	Execute(ctx context.Context, argv []string) (sys.Result, error)
}

// FactsStamper is a Machine that knows when some of its facts have changed.
type FactsStamper interface {
	// FactsStamp cheaply returns a number that changes with them.
	FactsStamp() int
}

const (
	pollInterval  = 5 * time.Second // of the plugin directory and the packages' stamp
	factsInterval = time.Minute
	maxRunning    = 12 // requests at once; others are dropped, and the orchestrator repeats them
	// Responses are kept for repeated requests, up to a number and a time.
	maxCached = 8
	cacheTime = 2 * time.Minute
	// announcedDigits is the length of the digests in heartbeats.
	announcedDigits = 16
)

// Inventory answers the requests for one machine. It is safe for concurrent use.
type Inventory struct {
	machine   Machine
	log       *slog.Logger
	requests  chan wire.Collect
	documents chan wire.Document
	refresh   chan struct{}

	updates        UpdateReader // may be nil
	refreshUpdates chan struct{}
	packageFacts   packageFacts
	readingSources sync.Mutex

	isPaused           atomic.Bool // see PauseUpdates
	hasOldCode         atomic.Bool // in the latest document "sources"
	showsStaleServices atomic.Bool // the latest document "updates" does

	mu       sync.Mutex
	digests  map[string]string // of the native documents, by command
	running  map[request]bool
	cached   []cachedResponse // oldest first
	problems []string         // that were logged
}

type request struct{ run, command string }

type cachedResponse struct {
	document wire.Document
	at       time.Time
}

// New returns an inventory that does nothing until Run.
func New(m Machine, log *slog.Logger) *Inventory {
	return &Inventory{
		machine:        m,
		log:            log,
		requests:       make(chan wire.Collect, maxRunning),
		documents:      make(chan wire.Document),
		refresh:        make(chan struct{}, 1),
		digests:        map[string]string{},
		running:        map[request]bool{},
		refreshUpdates: make(chan struct{}, 1),
	}
}

// Documents returns the messages for the orchestrator.
func (v *Inventory) Documents() <-chan wire.Document { return v.documents }

// Digests returns what heartbeats say about the native documents.
func (v *Inventory) Digests() wire.NativeDigests {
	v.mu.Lock()
	defer v.mu.Unlock()
	short := func(command string) string { return fmt.Sprintf("%.*s", announcedDigits, v.digests[command]) }
	return wire.NativeDigests{
		Facts:    short(wire.CommandFacts),
		Packages: short(wire.CommandPackages),
		Commands: short(wire.CommandCommands),
		Updates:  short(wire.CommandUpdates),
		Sources:  short(wire.CommandSources),
	}
}

// Refresh makes Run look for changes immediately.
func (v *Inventory) Refresh() {
	for _, refresh := range []chan struct{}{v.refresh, v.refreshUpdates} {
		sleep.Wake(refresh)
	}
}

// Request queues a verified request without blocking. It drops the request if its command name is invalid, it is
// already being answered, or too many are.
func (v *Inventory) Request(c wire.Collect) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if key := (request{c.Run, c.Command}); isValidName(c.Command) && !v.running[key] && len(v.running) < maxRunning {
		v.running[key] = true
		v.requests <- c
	}
}

// Run answers requests and announces changes of the native documents. When ctx ends, it kills the running commands.
func (v *Inventory) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()

	wg.Go(func() { v.watch(ctx) })
	if v.updates != nil {
		wg.Go(func() { v.watchUpdates(ctx) })
	}

	for {
		select {
		case <-ctx.Done():
			return
		case c := <-v.requests:
			wg.Go(func() {
				v.send(ctx, v.respond(ctx, c))
				v.mu.Lock()
				defer v.mu.Unlock()
				delete(v.running, request{c.Run, c.Command})
			})
		}
	}
}

func (v *Inventory) send(ctx context.Context, d wire.Document) {
	if ctx.Err() != nil {
		return // the command was killed: the next process answers
	}

	select {
	case v.documents <- d:
	case <-ctx.Done():
	}
}

// respond returns the document for a request. It reuses the cached result if the request is a repeat, and omits the
// value if the orchestrator already has it.
func (v *Inventory) respond(ctx context.Context, c wire.Collect) wire.Document {
	d, ok := v.cachedFor(c.Run)
	if !ok {
		d = v.collect(ctx, c.Command, c.Run != "")
		d.Run = c.Run
		if d.Run != "" {
			v.log.Debug("answered an inventory command", "command", d.Command, "run", d.Run,
				"refused", d.Refused, "status", d.ExitStatus)
			v.mu.Lock()
			v.cached = append(v.cached, cachedResponse{d, time.Now()})
			v.cached = slices.Delete(v.cached, 0, max(0, len(v.cached)-maxCached))
			v.mu.Unlock()
		}
	}

	if d.Digest == c.Known {
		d.Value = nil
	}

	return d
}

func (v *Inventory) cachedFor(run string) (wire.Document, bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, k := range v.cached {
		if k.document.Run == run {
			return k.document, true
		}
	}

	return wire.Document{}, false
}

// watch keeps the orchestrator's copy of this machine's inventory current, until ctx ends. It polls the three built-in
// documents: facts, installed packages, and the list of inventory commands. When one changes, it sends only the digest,
// and the orchestrator requests the value if it lacks it.
//
// Listing packages is expensive, so it happens only when their stamp, a cheap fingerprint of the package databases,
// changes or the last attempt failed. watch also expires the cached responses.
func (v *Inventory) watch(ctx context.Context) {
	announced := map[string]string{}
	announce := func(command string) (ok bool) { return v.announce(ctx, announced, command) }

	ticks := time.Tick(pollInterval)

	var factsRead time.Time
	packagesStamp := ""
	versionsStamp := ""
	factsStamp := 0
	packagesRead := false
	for {
		factsDue := time.Since(factsRead) >= factsInterval
		if m, ok := v.machine.(FactsStamper); ok && m.FactsStamp() != factsStamp {
			factsStamp = m.FactsStamp()
			factsDue = true
		}

		if stamp := v.packageFacts.currentStamp(v.machine); stamp != versionsStamp {
			versionsStamp = stamp
			factsDue = true
		}

		if factsDue {
			factsRead = time.Now()
			announce(wire.CommandFacts)
		}

		// A failed listing is retried only as often as the facts are read.
		if stamp := v.machine.PackagesStamp(); stamp != packagesStamp || (factsDue && !packagesRead) {
			packagesRead = announce(wire.CommandPackages)
			packagesStamp = stamp
			if v.updates == nil { // otherwise watchUpdates does it
				packagesRead = announce(wire.CommandSources) && packagesRead
			}
		}

		announce(wire.CommandCommands)
		v.mu.Lock()
		v.cached = slices.DeleteFunc(v.cached, func(k cachedResponse) bool { return time.Since(k.at) > cacheTime })
		v.mu.Unlock()
		select {
		case <-ctx.Done():
			return
		case <-ticks:
		case <-v.refresh:
		}
	}
}

// announce reads a native document, and sends its digest unless announced already has that outcome for the command. It
// reports whether the document could be read.
func (v *Inventory) announce(ctx context.Context, announced map[string]string, command string) (ok bool) {
	d := v.collect(ctx, command, false)
	if outcome := d.Digest + d.Error; announced[command] != outcome {
		announced[command] = outcome
		d.Value = nil
		v.send(ctx, d)
	}

	return d.Error == ""
}

// Collect executes a command by its name or alias.
func (v *Inventory) Collect(ctx context.Context, command string) wire.Document {
	return v.collect(ctx, command, true)
}

// collect runs an inventory command, which is built in or a plugin, and returns its result as a JSON document that also
// holds any error. For a built-in command, it remembers the digest, which heartbeats report. requested means that a
// user asked for the command, which makes "updates" refresh the package index first.
func (v *Inventory) collect(ctx context.Context, command string, requested bool) wire.Document {
	d := wire.Document{Command: command, Format: "json"}
	start := time.Now()
	var value any
	var err error
	switch command {
	case wire.CommandFacts:
		value = v.readFacts(ctx)
	case wire.CommandPackages:
		value, err = v.machine.Packages(ctx)
	case wire.CommandCommands:
		value = v.loadCommands()
	case wire.CommandUpdates:
		value, err = v.readUpdates(ctx, requested)
	case wire.CommandSources:
		value, err = v.readSources(ctx)
	default:
		return v.collectPlugin(ctx, command)
	}

	d.Duration = time.Since(start)
	if err != nil {
		d.Error = err.Error()
	} else if err := setValue(&d, value); err != nil {
		d.Error = err.Error()
	}

	v.mu.Lock()
	defer v.mu.Unlock()
	v.digests[command] = d.Digest
	return d
}

// loadCommands reads the plugin directory, and logs each of its problems once.
func (v *Inventory) loadCommands() Commands {
	c := Load(v.machine.Plugins())
	v.mu.Lock()
	defer v.mu.Unlock()

	for _, p := range c.Problems {
		if !slices.Contains(v.problems, p) {
			v.log.Warn("an inventory plugin is not loaded", "problem", p)
		}
	}

	v.problems = c.Problems
	return c
}

// collectPlugin runs the inventory plugin with this name or alias, and parses its output into a document for the
// orchestrator. An unknown or forbidden plugin yields a refusal. If the plugin exits with a non-zero status but prints
// something, the document has both the error and the value, for compatibility with the Vogeler inventory tool.
func (v *Inventory) collectPlugin(ctx context.Context, name string) wire.Document {
	p, err := v.loadCommands().find(name)
	if err != nil {
		return wire.Document{Command: name, Refused: true, Error: err.Error()}
	}

	ctx, cancel := context.WithTimeoutCause(ctx, p.timeout,
		fmt.Errorf("it took longer than %s; set timeout in %s", p.timeout, p.File))
	defer cancel()

	start := time.Now()
	r, err := v.machine.Execute(ctx, p.argv)
	d := wire.Document{Command: p.Name, Format: p.Format, Duration: time.Since(start), ExitStatus: r.ExitCode}
	if err != nil {
		// 127 is the status that a shell reports for a program that it cannot start.
		d.Error = err.Error()
		d.ExitStatus = cmp.Or(r.ExitCode, 127)
		return d
	}

	if r.ExitCode != 0 {
		d.Error = strings.TrimSuffix(fmt.Sprintf("exit status %d: %.400s", r.ExitCode, strings.TrimSpace(r.Stderr)), ": ")
		if strings.TrimSpace(r.Stdout) == "" {
			return d
		}
	}

	if err := setParsedValue(&d, p.Format, r.Stdout); err != nil && d.Error == "" {
		d.Error = fmt.Sprintf("the output cannot be read as %s: %.400s", p.Format, err)
	}

	return d
}

func setParsedValue(d *wire.Document, format, output string) error {
	value, err := parserOf(format)(output)
	if err != nil {
		return err
	}

	return setValue(d, value)
}

// setValue encodes a value with sorted keys, so that equal values have the same digest.
func setValue(d *wire.Document, value any) error {
	encoded, err := json.Marshal(value)
	if err != nil {
		return err
	}

	if len(encoded) > wire.MaxDocument {
		return errTooLarge
	}

	sum := sha256.Sum256(encoded)
	d.Value = encoded
	d.Digest = hex.EncodeToString(sum[:])
	return nil
}
