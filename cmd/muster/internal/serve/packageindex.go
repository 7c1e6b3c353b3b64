package serve

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"time"

	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	packageIndexInterval = 15 * time.Minute
	minIndexedLists      = 200 // decoding fewer lists takes less than a second
)

// packageIndexFile keeps an inventory.PackageIndex between the runs of a node, encrypted like a backup. The file only
// saves time, so failures are logged and otherwise ignored.
type packageIndexFile struct {
	path string
	log  *slog.Logger
	node interface {
		Local() *state.View
		BackupKeys() (active *seal.Key, all *seal.Keyring, err error)
	}
}

// saveRegularly saves the index every packageIndexInterval, and once more when ctx ends.
func (f packageIndexFile) saveRegularly(ctx context.Context) {
	for isRunning := true; isRunning; {
		isRunning = sleep.For(ctx, packageIndexInterval)
		f.try("the package index was not saved", f.save)
	}
}

// try calls use with the node's state. Reading it panics while the node lacks a key, and Try makes that an error.
func (f packageIndexFile) try(failure string, use func(*state.View) error) {
	view := f.node.Local()
	err := state.DryRun(view, "").Try(func(*state.Tx) error { return use(view) })
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.log.Info(failure, "error", err)
	}
}

func (f packageIndexFile) save(view *state.View) error {
	index := inventory.NewPackageIndex(view)
	if len(index.Lists) < minIndexedLists {
		return os.Remove(f.path) // it may have the packages of a deleted organization
	}

	key, _, err := f.node.BackupKeys()
	if err != nil {
		return err
	}

	var file bytes.Buffer
	encrypted, err := key.EncryptBackup(&file)
	if err != nil {
		return err
	}

	if err := errors.Join(index.Write(encrypted), encrypted.Close()); err != nil {
		return err
	}

	return atomicfile.Write(f.path, file.Bytes())
}

func (f packageIndexFile) load(view *state.View) error {
	file, err := os.ReadFile(f.path)
	if err != nil {
		return err
	}

	_, keys, err := f.node.BackupKeys()
	if err != nil {
		return err
	}

	decrypted, err := keys.DecryptBackup(bytes.NewReader(file))
	if err != nil {
		return err
	}

	return inventory.LoadPackageIndex(decrypted, view)
}
