package resource

import (
	"context"
	"maps"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/internal/sleep"
)

// Paths watches resources whose files are known only once they have been checked, such as the members of an archive.
// The zero value is ready for concurrent use.
type Paths struct {
	mu      sync.Mutex
	byID    map[string][]string
	updated chan struct{} // closed when byID changes; may be nil
}

// watchStart is how long a new watch is given to set itself up. It is not replaced before that.
const watchStart = time.Second

// MaxPaths is how many files of one resource are watched. The agent's timer finds changes of the others.
const MaxPaths = 5000

// Set replaces the files of a resource.
func (p *Paths) Set(id string, names []string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	names = names[:min(len(names), MaxPaths)]
	if slices.Equal(p.byID[id], names) {
		return
	}

	if p.byID == nil {
		p.byID = map[string][]string{}
	}

	p.byID[id] = slices.Clone(names)
	if len(names) == 0 {
		delete(p.byID, id)
	}

	if p.updated != nil {
		close(p.updated)
		p.updated = nil
	}
}

// Get returns the files of a resource. The caller must not change the result.
func (p *Paths) Get(id string) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.byID[id]
}

// index maps each file to watch to the ids of its resources. It also returns a channel that is closed when Set changes
// the files.
func (p *Paths) index(ids []string) (map[string][]string, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()

	owners := map[string][]string{}
	for _, id := range ids {
		if path.IsAbs(id) {
			owners[id] = append(owners[id], id)
		}

		for _, name := range p.byID[id] {
			owners[name] = append(owners[name], id)
		}
	}

	if p.updated == nil {
		p.updated = make(chan struct{})
	}

	return owners, p.updated
}

// Watch implements Watcher.Watch for the files that were passed to Set, and for ids that are paths themselves. It uses
// files to do the watching, and restarts it whenever Set changes the list.
func (p *Paths) Watch(ctx context.Context, files Watcher, ids []string, changed func(id string)) error {
	for restarted := false; ctx.Err() == nil; restarted = true {
		if err := p.watchUntilUpdated(ctx, files, ids, changed, restarted); err != nil {
			return err
		}
	}

	return nil
}

// watchUntilUpdated watches the current list of files until Set changes it, ctx ends or the watch fails. restarted says
// that an earlier watch has just ended.
func (p *Paths) watchUntilUpdated(
	ctx context.Context, files Watcher, ids []string, changed func(id string), restarted bool,
) error {
	idsByFile, updated := p.index(ids)
	watchCtx, stop := context.WithCancel(ctx)
	done := make(chan error)
	go func() {
		err := files.Watch(watchCtx, slices.Collect(maps.Keys(idsByFile)), func(name string) {
			for _, id := range idsByFile[name] {
				changed(id)
			}
		})

		// If the watch ended by itself, this wakes the selects below.
		stop()
		done <- err
	}()

	// Events between two watches are lost, so report every resource once the new watch is running.
	if restarted && sleep.For(watchCtx, watchStart) {
		for _, id := range ids {
			changed(id)
		}
	}

	select {
	case <-watchCtx.Done():
	case <-updated:
	}

	stop()
	return <-done
}
