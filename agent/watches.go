package agent

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/sleep"
)

// watches holds the watch of each resource type. A plugin's watch is created when it is first needed.
type watches struct {
	a      *Agent
	mu     sync.Mutex
	byName map[string]*watch
	added  chan struct{}
}

func newWatches(a *Agent) *watches {
	ws := &watches{a: a, byName: map[string]*watch{}, added: make(chan struct{}, 1)}
	for name := range a.types {
		ws.get(name)
	}

	for name := range a.store.expected { // nothing else runs yet
		ws.get(name)
	}

	return ws
}

// get returns the watch of a resource type, or nil if there is no such type.
func (ws *watches) get(name string) *watch {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if c := ws.a.types.Get(name); c != nil && ws.byName[name] == nil {
		ws.byName[name] = newWatch(ws.a, c)
		sleep.Wake(ws.added)
	}

	return ws.byName[name]
}

// all returns the watches by the names of their resource types.
func (ws *watches) all() map[string]*watch {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return maps.Clone(ws.byName)
}

// checkAfterPreview schedules checks of the watched resources that a dry run has compared with a different desired
// state. Some resource types learn from each check which files to watch, and must learn the real ones again.
func (ws *watches) checkAfterPreview(steps []wire.Step) {
	all := ws.all()
	for _, s := range steps {
		if w := all[s.Type]; w != nil && len(s.Want) > 0 &&
			!bytes.Equal(s.Want, ws.a.store.want(s.Type, s.Resource)) {
			w.scheduleCheck(s.Resource, 0)
		}
	}
}

// run runs each watch until ctx ends.
func (ws *watches) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()

	wg.Go(func() { ws.watchAccounts(ctx) })
	running := map[string]bool{}
	for {
		for name, w := range ws.all() {
			if !running[name] {
				running[name] = true
				wg.Go(func() { w.run(ctx) })
			}
		}

		select {
		case <-ctx.Done():
			return
		case <-ws.added:
		}
	}
}

// watchAccounts checks the resources that name a user or group whenever the machine's accounts change, until ctx ends.
func (ws *watches) watchAccounts(ctx context.Context) {
	watcher, ok := ws.a.types.Get("files").(resource.AccountWatcher)
	if !ok {
		return
	}

	for wait := watchRetryMin; ; wait = min(2*wait, watchRetryMax) {
		err := watcher.WatchAccounts(ctx, func() {
			for _, x := range ws.a.store.all() {
				if w := ws.get(x.Type); w != nil && namesAccount(x) {
					w.scheduleCheck(x.Resource, accountsDelay)
				}
			}
		})

		if !sleep.For(ctx, jitter(wait)) {
			return
		}

		ws.a.log.Warn("accounts could not be watched; resources that name them are still checked by timer", "error", err)
	}
}

// accountsDelay is the time from a change of the accounts to the checks. The tools write several files, one after
// another.
const accountsDelay = time.Second

// namesAccount reports whether a resource may name a user or a group.
func namesAccount(x expectation) bool {
	attributes := []string{`"owner":`, `"group":`, `"loginGroup":`, `"groups":`, `"user":`}
	return slices.ContainsFunc(attributes, func(name string) bool {
		return bytes.Contains(x.Want, []byte(name))
	})
}
