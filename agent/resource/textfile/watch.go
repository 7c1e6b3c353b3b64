package textfile

import (
	"context"
	"maps"
	"slices"

	"github.com/muster-hq/muster/agent/resource"
)

// Watch implements resource.Watcher.
func (c *Type[A]) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	if err := c.checkAvailable(); err != nil {
		return err
	}

	live, ok := c.kind.(resource.Watcher)
	if !ok {
		return c.watchFiles(ctx, ids, changed)
	}

	return resource.WatchTogether(ctx,
		func(ctx context.Context) error { return live.Watch(ctx, ids, changed) },
		func(ctx context.Context) error { return c.watchFiles(ctx, ids, changed) },
	)
}

// watchFiles watches the files of the resources. It starts over whenever a resource moves to another file, for example
// because a link or a home directory was changed.
func (c *Type[A]) watchFiles(ctx context.Context, ids []string, changed func(id string)) error {
	for restarted := false; ; restarted = true {
		if err := c.watchUntilMoved(ctx, ids, changed, restarted); err != nil || ctx.Err() != nil {
			return err
		}
	}
}

// watchUntilMoved watches the resources' current files, and returns when one of the resources has a new file. restarted
// says that an earlier watch has just ended.
func (c *Type[A]) watchUntilMoved(
	ctx context.Context, ids []string, changed func(id string), restarted bool,
) error {
	byPath := map[string][]string{}
	for _, id := range ids {
		for _, name := range c.paths(ctx, id) {
			byPath[name] = append(byPath[name], id)
		}
	}

	watchCtx, stop := context.WithCancel(ctx)
	defer stop()

	// recheck ends this watch if one of the resources now has a file that is not watched.
	recheck := func(ids []string, report bool) {
		for _, id := range ids {
			if report {
				changed(id)
			}

			isUnwatched := func(name string) bool { return !slices.Contains(byPath[name], id) }
			if slices.ContainsFunc(c.paths(ctx, id), isUnwatched) {
				stop()
			}
		}
	}

	// Changes before the watch is ready cause no event, so look at every resource once it is.
	ready := func() { recheck(ids, restarted) }
	return c.editor.Machine.WatchAndNotify(watchCtx, slices.Collect(maps.Keys(byPath)), ready, func(name string) {
		recheck(byPath[name], true)
	})
}

// paths returns the files of a resource and the targets of their links, as far as they can be found. Check reports the
// errors.
func (c *Type[A]) paths(ctx context.Context, id string) (names []string) {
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
