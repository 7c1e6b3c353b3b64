package edits

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
)

// rollbackReserve is how many bytes of the disk a copy leaves to a rollback.
const rollbackReserve = 16 << 20

var errTooLarge = fmt.Errorf("the copies of one resource may not exceed %d MiB", maxStepSize>>20)

// Step describes a resource that the agent is about to change.
type Step struct {
	Type resource.Type
	ID   string
	// Last holds the attributes that the agent has last applied, or nil.
	Last json.RawMessage
	// IsRecorded says that the agent has just recorded the resource's original, which an uninstall restores.
	IsRecorded bool
	// PredatesRestore says that Last was applied before the cluster was restored from a backup. The machine may then have
	// the only copy of what the agent wrote.
	PredatesRestore bool
	// IsRollback says that the step must go ahead even without a copy, because the machine may be cut off.
	IsRollback bool
}

// Keeper saves the copies of one step. A nil Keeper saves nothing. It is not safe for concurrent use.
type Keeper struct {
	store      *Store
	step       Step
	hasDrifted bool

	batch  string
	size   int64
	seen   map[string]bool     // paths on the machine
	copies map[string][]string // paths on the machine, by the directory of their batch
	losses []error
}

type keeperKey struct{}

// Protect calls change with a context from which resource types get their Keeper. It returns the error of change, and a
// note for the user that names the copies. The note is "" if nothing had to be saved.
func (s *Store) Protect(ctx context.Context, step Step, change func(context.Context) error) (note string, _ error) {
	k := &Keeper{store: s, step: step, seen: map[string]bool{}, copies: map[string][]string{}}

	// This can't wait until a file is written, because a resource that is half changed looks like one that has drifted.
	if _, ok := step.Type.(resource.FileOwner); ok && !step.IsRecorded && step.Last != nil {
		diff, err := resource.Check(ctx, step.Type, step.ID, step.Last)
		k.hasDrifted = err != nil || !diff.Empty()
	}

	err := change(context.WithValue(ctx, keeperKey{}, k))
	s.noteGrowth(k.size)
	return k.note(), err
}

// From returns the Keeper of the step that ctx belongs to, or nil.
func From(ctx context.Context) *Keeper {
	k, _ := ctx.Value(keeperKey{}).(*Keeper)
	return k
}

// LastApplied returns the attributes that the agent has last applied, if any. needsCopy is false if the resource can be
// overwritten whatever it contains.
func (k *Keeper) LastApplied() (last json.RawMessage, needsCopy bool) {
	if k == nil {
		return nil, false
	}

	return k.step.Last, !k.step.IsRecorded
}

// PredatesRestore reports whether even the content that the agent wrote needs a copy.
func (k *Keeper) PredatesRestore() bool { return k != nil && k.step.PredatesRestore }

// Opener is the part of the machine that a Keeper uses.
type Opener interface {
	OpenToCopy(name string) (f *os.File, writer string, err error)
}

// SaveIfDrifted is like Save, for a resource type that doesn't know what it has written. It does nothing if the
// resource was as the agent had left it, unless that was before a restore.
func (k *Keeper) SaveIfDrifted(m Opener, name string) error {
	if last, needsCopy := k.LastApplied(); !needsCopy || (last != nil && !k.hasDrifted && !k.PredatesRestore()) {
		return nil
	}

	return k.Save(m, name)
}

// Save durably copies a file that the caller is about to overwrite or delete. It does nothing unless name is a regular
// file with some content. After an error, the caller must leave the file alone.
func (k *Keeper) Save(m Opener, name string) error {
	// If the step writes a file twice, the second version is its own.
	if k == nil || k.seen[name] {
		return nil
	}

	f, writer, err := m.OpenToCopy(name)
	if f != nil {
		defer f.Close()
		err = k.copyFile(f, writer)
	}

	// A user could otherwise block every change to a file by making it huge.
	mayBeSabotage := errors.Is(err, errTooLarge) && writer != sys.RootWriter
	switch {
	case err == nil:
	case mayBeSabotage || k.step.IsRollback:
		k.store.log.Warn("overwriting a manual edit without a copy", "file", name, "error", err)
		k.losses = append(k.losses, fmt.Errorf("%.150s (%w)", name, err))
	default:
		return fmt.Errorf("%s has content that the agent did not write, and saving a copy failed: %w; "+
			"move the file away, and try again", name, err)
	}

	k.seen[name] = true
	return nil
}

func (k *Keeper) copyFile(f *os.File, writer string) error {
	info, err := f.Stat()
	if err != nil || info.Size() == 0 {
		return err
	}

	overhead := entrySize * int64(strings.Count(f.Name(), "/")+1)
	if info.Size() > maxStepSize-k.size-overhead {
		return errTooLarge
	}

	if k.step.IsRollback && !k.store.hasFreeSpace(info.Size()+rollbackReserve) {
		return unix.ENOSPC
	}

	if k.batch == "" {
		k.batch = time.Now().UTC().Format(timeLayout) + "-" + strings.ToLower(rand.Text()[:8])
	}

	// Package fs can't walk through names that are not UTF-8, so they would escape the limits.
	name := strings.ToValidUTF8(f.Name(), "?")
	if err := k.store.write(filepath.Join(writer, k.batch, name), io.LimitReader(f, info.Size())); err != nil {
		return err
	}

	dir := filepath.Join(k.store.dir, writer, k.batch)
	k.store.log.Info("saved a copy of a manual edit", "copy", dir+name)
	k.copies[dir] = append(k.copies[dir], name)
	k.size += info.Size() + overhead
	return nil
}

// note starts with the losses, because the server shortens a long note.
func (k *Keeper) note() string {
	var parts []string
	if len(k.losses) > 0 {
		parts = append(parts, fmt.Sprint("could not save a copy of ", k.losses[0]))
	}

	if len(k.losses) > 1 {
		parts[0] += fmt.Sprintf(" and of %d more", len(k.losses)-1)
	}

	kind := "edited"
	if k.PredatesRestore() {
		kind = "pre-restore"
	}

	for _, dir := range slices.Sorted(maps.Keys(k.copies)) {
		if names := k.copies[dir]; len(names) == 1 {
			parts = append(parts, "saved the "+kind+" file as "+dir+names[0])
		} else {
			parts = append(parts, fmt.Sprintf("saved %d %s files in %s", len(names), kind, dir))
		}
	}

	return strings.Join(parts, ", ")
}

func (s *Store) hasFreeSpace(size int64) bool {
	var disk unix.Statfs_t
	return unix.Statfs(filepath.Dir(s.dir), &disk) == nil && disk.Bfree*uint64(disk.Bsize) >= uint64(size)
}

// write durably creates a file in the store, with the directories above it.
func (s *Store) write(name string, content io.Reader) error {
	state, err := os.OpenRoot(filepath.Dir(s.dir))
	if err != nil {
		return err
	}
	defer state.Close()

	name = filepath.Join(filepath.Base(s.dir), name)
	if err := state.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}

	f, err := state.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}

	_, err = io.Copy(f, content)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, state.Remove(name))
	}

	for name != "." {
		name = filepath.Dir(name)
		dir, err := state.Open(name)
		if err != nil {
			return err
		}

		if err := errors.Join(dir.Sync(), dir.Close()); err != nil {
			return err
		}
	}

	return nil
}
