package textfile

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/muster-hq/muster/agent/resource"
)

// Watch implements resource.Watcher.
func (c *Collection[A]) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	if err := c.available(); err != nil {
		return err
	}

	live, ok := c.kind.(resource.Watcher)
	if !ok {
		return c.watchFiles(ctx, ids, changed)
	}

	ctx, stop := context.WithCancel(ctx)
	result := make(chan error)
	go func() { result <- live.Watch(ctx, ids, changed) }()
	go func() { result <- c.watchFiles(ctx, ids, changed) }()
	err := <-result
	stop()
	return errors.Join(err, <-result)
}

// watchFiles starts again whenever a resource has moved to another file, because a link or a home directory was
// changed.
func (c *Collection[A]) watchFiles(ctx context.Context, ids []string, changed func(id string)) error {
	for restarted := false; ; restarted = true {
		byPath := map[string][]string{}
		for _, id := range ids {
			for _, name := range c.paths(ctx, id) {
				byPath[name] = append(byPath[name], id)
			}
		}

		round, restart := context.WithCancel(ctx)
		follow := func(ids []string, report bool) {
			for _, id := range ids {
				if report {
					changed(id)
				}

				if slices.ContainsFunc(c.paths(ctx, id), func(name string) bool { return !slices.Contains(byPath[name], id) }) {
					restart()
				}
			}
		}

		begun := func() { follow(ids, restarted) } // what changed until now has caused no event
		err := c.editor.Machine.WatchAndNotify(round, slices.Collect(maps.Keys(byPath)), begun, func(name string) {
			follow(byPath[name], true)
		})
		restart()
		if err != nil || ctx.Err() != nil {
			return err
		}
	}
}

// paths returns the files of a resource and the targets of their links, as far as they can be found. Check reports the
// errors.
func (c *Collection[A]) paths(ctx context.Context, id string) (names []string) {
	if c.options.Triggers != nil {
		names = c.options.Triggers(id)
	}

	parts, _ := c.kind.Parts(ctx, id, c.newAttributes())
	for _, p := range parts {
		if !p.Private {
			at, _, _ := c.editor.locate(p)
			names = append(names, p.Path, at.name)
		}
	}

	return slices.Compact(names)
}
