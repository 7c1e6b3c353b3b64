package resource

import (
	"context"
	"maps"
	"path"
	"slices"
	"sync"
	"time"
)

// Paths watches resources whose files are known only once they have been checked, such as the members of an archive.
// The zero value is ready for concurrent use.
type Paths struct {
	mu      sync.Mutex
	byID    map[string][]string
	updated chan struct{} // closed when byID changes; may be nil
}

// watchStart is the time that a new watch of files gets to begin, and after which it may be replaced.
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

// index returns the ids by file, and a channel that is closed when that changes.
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

// Watch is Watcher.Watch for the files of the resources, and for ids that are paths.
func (p *Paths) Watch(ctx context.Context, files Watcher, ids []string, changed func(id string)) error {
	for renewed := false; ctx.Err() == nil; renewed = true {
		owners, updated := p.index(ids)
		current, stop := context.WithCancel(ctx)
		done := make(chan error)
		go func() {
			err := files.Watch(current, slices.Collect(maps.Keys(owners)), func(name string) {
				for _, id := range owners[name] {
					changed(id)
				}
			})

			stop()
			done <- err
		}()

		if renewed { // events between two watches are lost
			select {
			case <-current.Done():
			case <-time.After(watchStart):
				for _, id := range ids {
					changed(id)
				}
			}
		}

		select {
		case <-current.Done():
		case <-updated:
		}

		stop()
		if err := <-done; err != nil {
			return err
		}
	}

	return nil
}
