package sys

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/fsnotify/fsnotify"
)

// rewatchDelay is the time from a change above a watched name to the new watches, so that many changes cause few
// updates.
const rewatchDelay = 50 * time.Millisecond

// AnyEntry is the last part of a watched name that stands for all entries of its directory.
const AnyEntry = "*"

// Watch calls changed(name) whenever one of the names may have been written, replaced, created, deleted, or had its
// attributes changed, also because a directory or link that leads to it was replaced or mounted. It may call it too
// often. It returns nil when ctx ends.
func (m *Machine) Watch(ctx context.Context, names []string, changed func(name string)) error {
	return m.WatchAndNotify(ctx, names, func() {}, changed)
}

// WatchAndNotify is like Watch, and calls begun as soon as no change is missed.
func (m *Machine) WatchAndNotify(ctx context.Context, names []string, begun func(), changed func(name string)) error {
	inotify, err := fsnotify.NewWatcher()
	if err != nil {
		return fmt.Errorf("watch files: %w", err)
	}
	defer inotify.Close()

	mounts, stop := watchMounts()
	defer stop()

	w := &watch{
		m:       m,
		inotify: inotify,
		changed: changed,
		names:   map[string][]string{},
		dirs:    map[string]os.FileInfo{},
		moved:   map[string]bool{},
	}

	for _, name := range names {
		w.names[path.Dir(name)] = append(w.names[path.Dir(name)], name)
	}

	if err := w.updateWatches(); err != nil {
		return err
	}

	begun()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-w.rewatch:
			if err := w.updateWatches(); err != nil {
				return err
			}
		case at := <-mounts:
			w.event(fsnotify.Event{Name: at, Op: fsnotify.Create})
		case e, ok := <-inotify.Events:
			if !ok {
				return errors.New("watch files: the kernel's event queue was closed")
			}

			w.event(e)
		case err, ok := <-inotify.Errors:
			if !ok {
				return errors.New("watch files: the kernel's event queue was closed")
			}

			if errors.Is(err, syscall.EINVAL) { // a directory was moved and deleted: the kernel had removed its watch
				continue
			}

			if !errors.Is(err, fsnotify.ErrEventOverflow) {
				return fmt.Errorf("watch files: %w", err)
			}

			for dir := range w.names { // events were lost
				w.moved[dir] = true
			}

			for dir := range w.dirs {
				w.unwatch(dir)
			}

			if err := w.updateWatches(); err != nil {
				return err
			}
		}
	}
}

// watch watches each directory on the way to the names. Paths on the host are those without links.
type watch struct {
	m       *Machine
	inotify *fsnotify.Watcher
	changed func(name string)
	names   map[string][]string    // by their directory
	dirs    map[string]os.FileInfo // the watched directories, by path on the host
	entries map[string][]string    // names, by path on the host
	ways    map[string][]string    // directories of names, by the path on the host of each directory and link that leads there
	moved   map[string]bool        // directories of names with a change on the way since the last update
	rewatch <-chan time.Time       // nil: no update is due
}

func (w *watch) event(e fsnotify.Event) {
	e.Name = filepath.Clean(e.Name) // entries of the root directory begin with two slashes
	for _, name := range w.entries[e.Name] {
		w.changed(name)
	}

	for _, name := range w.entries[filepath.Join(filepath.Dir(e.Name), AnyEntry)] {
		w.changed(name)
	}

	if len(w.ways[e.Name]) == 0 || e.Op&^(fsnotify.Write|fsnotify.Chmod) == 0 {
		return
	}

	for _, dir := range w.ways[e.Name] {
		w.moved[dir] = true
	}

	w.unwatch(e.Name) // a new directory may have the inode number of the old one
	if w.rewatch == nil {
		w.rewatch = time.After(rewatchDelay)
	}
}

// updateWatches watches the directories that lead to the names now. It follows them again after each new watch, since a
// part may have been replaced in between.
func (w *watch) updateWatches() error {
	w.rewatch = nil
	for range 16 { // gives up if the directories keep changing; the next event calls this again
		dirs := w.follow()
		for dir, old := range w.dirs {
			if now, ok := dirs[dir]; !ok || !os.SameFile(old, now) {
				w.unwatch(dir)
			}
		}

		added := false
		for dir, info := range dirs {
			if w.dirs[dir] != nil {
				continue
			}

			err := w.inotify.Add(dir)
			if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
				return fmt.Errorf("watch %s: %w", dir, err)
			}

			w.dirs[dir] = info
			added = true
		}

		if !added {
			break
		}
	}

	for dir := range w.moved {
		for _, name := range w.names[dir] {
			w.changed(name)
		}
	}

	clear(w.moved)
	return nil
}

// unwatch removes the watch on a directory, if there is one. Its only errors say that the kernel has removed it
// already.
func (w *watch) unwatch(dir string) {
	if w.dirs[dir] != nil {
		_ = w.inotify.Remove(dir)
		delete(w.dirs, dir)
	}
}

// follow finds out where the names are, and returns the directories on the way.
func (w *watch) follow() map[string]os.FileInfo {
	w.entries = map[string][]string{}
	w.ways = map[string][]string{}
	dirs := map[string]os.FileInfo{}
	for dir, names := range w.names {
		at, ok := w.followTo(dir, dirs)
		for _, name := range names {
			host := filepath.Join(at, path.Base(name))
			if ok {
				w.entries[host] = append(w.entries[host], name)
			}
		}
	}

	return dirs
}

// followTo returns the path of a directory on the host, and adds the directories on the way to dirs. ok is false if a
// part is missing, or is a link that the agent does not follow.
func (w *watch) followTo(dir string, dirs map[string]os.FileInfo) (at string, ok bool) {
	at = w.m.root
	info, err := os.Lstat(at)
	if err != nil {
		return "", false
	}

	dirs[at] = info
	parts := strings.Split(dir, "/")
	for links := 0; len(parts) > 0; {
		part := parts[0]
		parts = parts[1:]
		switch part {
		case "", ".":
			continue
		case "..": // only in the targets of links
			if at != w.m.root {
				at = filepath.Dir(at)
			}

			continue
		}

		next := filepath.Join(at, part)
		w.ways[next] = append(w.ways[next], dir)
		info, err := os.Lstat(next)
		switch {
		case err != nil:
			return "", false
		case info.IsDir():
			at = next
			dirs[next] = info
			continue
		}

		target, err := os.Readlink(next)
		st, known := info.Sys().(*syscall.Stat_t)
		links++
		if err != nil || !known || !trusted(st.Uid) || links > maxLinks || (path.IsAbs(target) && w.m.confined != nil) {
			return "", false
		}

		if path.IsAbs(target) {
			at = w.m.root
		}

		parts = append(strings.Split(target, "/"), parts...)
	}

	return at, true
}

func (m *Machine) isDir(name string) bool {
	var info os.FileInfo
	var err error
	if m.confined != nil {
		info, err = m.confined.Stat(relative(name))
	} else {
		info, err = os.Stat(name)
	}

	return err == nil && info.IsDir()
}
