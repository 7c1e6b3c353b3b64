package sys

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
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

// WatchAndNotify calls changed whenever one of the named files may have changed, until ctx ends. It uses inotify, and
// also watches the mount table. Unlike Watch, it calls begun once the watches are in place, and no change after that
// call is missed. It returns nil when ctx ends, and an error if watching fails.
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
	return w.run(ctx, mounts)
}

var errQueueClosed = errors.New("watch files: the kernel's event queue was closed")

// run handles inotify events and changes of the mounts until ctx ends or watching fails.
func (w *watch) run(ctx context.Context, mounts <-chan string) error {
	for {
		var err error
		select {
		case <-ctx.Done():
			return nil
		case <-w.rewatch: // a directory or link on the way to a watched file was replaced
			err = w.updateWatches()
		case point := <-mounts:
			// Mounting or unmounting has the same effect as replacing the mount point.
			w.event(fsnotify.Event{Name: point, Op: fsnotify.Create})
		case event, ok := <-w.inotify.Events:
			if !ok {
				return errQueueClosed
			}

			w.event(event)
		case inotifyErr, ok := <-w.inotify.Errors:
			if !ok {
				return errQueueClosed
			}

			err = w.recoverFrom(inotifyErr)
		}

		if err != nil {
			return err
		}
	}
}

// recoverFrom handles an error from inotify, and returns nil if watching can continue.
func (w *watch) recoverFrom(err error) error {
	// A directory was moved and deleted, and the kernel had already removed its watch.
	if errors.Is(err, syscall.EINVAL) {
		return nil
	}

	if !errors.Is(err, fsnotify.ErrEventOverflow) {
		return fmt.Errorf("watch files: %w", err)
	}

	// Events were lost, so rebuild all watches and report every name.
	for dir := range w.names {
		w.moved[dir] = true
	}

	for dir := range w.dirs {
		w.unwatch(dir)
	}

	return w.updateWatches()
}

// watch is the state of Machine.Watch. It watches every directory that leads to one of the names, because replacing any
// of them changes what the name refers to. A "path on the host" includes the root directory and contains no links.
type watch struct {
	m       *Machine
	inotify *fsnotify.Watcher
	changed func(name string)
	names   map[string][]string    // by their directory
	dirs    map[string]os.FileInfo // the watched directories, by path on the host
	entries map[string][]string    // names, by path on the host
	// dependents maps the host path of each directory and link on the way to the keys of names that are reached through
	// it.
	dependents map[string][]string
	moved      map[string]bool  // directories of names with a change on the way since the last update
	rewatch    <-chan time.Time // nil: no update is due
	hasRefused bool             // a path is unsafe, which another owner or mode may change
}

func (w *watch) event(e fsnotify.Event) {
	e.Name = filepath.Clean(e.Name) // entries of the root directory begin with two slashes
	for _, name := range w.entries[e.Name] {
		w.changed(name)
	}

	for _, name := range w.entries[filepath.Join(filepath.Dir(e.Name), AnyEntry)] {
		w.changed(name)
	}

	mayChangePath := e.Op&^(fsnotify.Write|fsnotify.Chmod) != 0 || (w.hasRefused && e.Has(fsnotify.Chmod))
	if len(w.dependents[e.Name]) == 0 || !mayChangePath {
		return
	}

	for _, dir := range w.dependents[e.Name] {
		w.moved[dir] = true
	}

	w.unwatch(e.Name) // a new directory may have the inode number of the old one
	if w.rewatch == nil {
		w.rewatch = time.After(rewatchDelay)
	}
}

// updateWatches moves the watches to the directories that currently lead to the names, and then reports the names whose
// path has changed.
func (w *watch) updateWatches() error {
	w.rewatch = nil

	// A directory may be replaced just before its watch is added, so resolve the paths again until nothing is new. If the
	// directories keep changing, give up: the next event calls this again.
	for range 16 {
		added, err := w.watchOnly(w.follow())
		if err != nil {
			return err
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

// watchOnly makes dirs the set of watched directories, and reports whether any of them is new. It ignores a directory
// that has disappeared or that the agent may not read.
func (w *watch) watchOnly(dirs map[string]os.FileInfo) (added bool, err error) {
	for dir, old := range w.dirs {
		if current, ok := dirs[dir]; !ok || !os.SameFile(old, current) {
			w.unwatch(dir)
		}
	}

	for dir, info := range dirs {
		if w.dirs[dir] != nil {
			continue
		}

		err := w.inotify.Add(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
			return false, fmt.Errorf("watch %s: %w", dir, err)
		}

		w.dirs[dir] = info
		added = true
	}

	return added, nil
}

// unwatch removes the watch on a directory, if there is one. Its only errors say that the kernel has removed it
// already.
func (w *watch) unwatch(dir string) {
	if w.dirs[dir] != nil {
		_ = w.inotify.Remove(dir)
		delete(w.dirs, dir)
	}
}

// follow resolves the watched names again, rebuilds entries and dependents, and returns all directories on the way by
// host path.
func (w *watch) follow() map[string]os.FileInfo {
	w.hasRefused = false
	w.entries = map[string][]string{}
	w.dependents = map[string][]string{}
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

// followTo resolves the directory dir and returns its path on the host. It adds each directory on the way to dirs, and
// each element to w.dependents, including a missing one, so that its creation is noticed. ok is false if an element is
// missing, or is a link that the agent does not follow.
func (w *watch) followTo(dir string, dirs map[string]os.FileInfo) (at string, ok bool) {
	walk, err := w.m.newWalk()
	if err != nil {
		return "", false
	}

	defer walk.close()

	add := func(name string) {
		if info, err := os.Lstat(w.m.HostPath(name)); err == nil {
			dirs[w.m.HostPath(name)] = info
		}
	}

	walk.visit = func(parent, element string) {
		add(parent)
		next := w.m.HostPath(path.Join(parent, element))
		w.dependents[next] = append(w.dependents[next], dir)
	}

	if _, err := walk.follow(dir, false); err != nil {
		w.hasRefused = w.hasRefused || errors.Is(err, ErrUnsafePath)
		return "", false
	}

	add(walk.at().name)
	return w.m.HostPath(walk.at().name), true
}

func (m *Machine) isDir(name string) bool {
	info, err := m.stat(name)
	return err == nil && info.IsDir()
}

// stat describes a file, and follows links. If the agent is confined to a directory, m.confined is an os.Root, which
// refuses links that lead out of it.
func (m *Machine) stat(name string) (os.FileInfo, error) {
	if m.confined != nil {
		return m.confined.Stat(relative(name))
	}

	return os.Stat(name)
}
