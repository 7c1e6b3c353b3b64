package serve

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// indexedNode is a state with one cluster key.
type indexedNode struct {
	*statetest.DB
	key *seal.Key
}

func (n indexedNode) BackupKeys() (*seal.Key, *seal.Keyring, error) {
	var all seal.Keyring
	all.Add(n.key)
	return n.key, &all, nil
}

// newIndexedNode returns a node with enough different package lists for an index. None of them is decoded.
func newIndexedNode(t *testing.T, key *seal.Key) indexedNode {
	db := statetest.New(t,
		state.Define[model.OrganizationRow](state.TableOptions[model.OrganizationRow]{}),
		state.Define[model.EnvironmentRow](state.TableOptions[model.EnvironmentRow]{}),
		state.Define[model.HostRow](state.TableOptions[model.HostRow]{}),
		state.Define[model.DocumentRow](state.TableOptions[model.DocumentRow]{}))
	err := db.Update(t.Context(), func(tx *state.Tx) error {
		err := errors.Join(state.Put(tx, &model.OrganizationRow{ID: "o"}),
			state.Put(tx, &model.EnvironmentRow{Object: model.Object{ID: "e", OrgID: "o", OwnerID: "o"}}))
		for i := range minIndexedLists {
			host := &model.HostRow{Object: model.Object{ID: fmt.Sprint(i), OrgID: "o", OwnerID: "e"}}
			list := fmt.Appendf(nil, `{"openssl": "%d"}`, i)
			err = errors.Join(err, state.Put(tx, host), inventory.Put(tx, host, model.DocumentPackages, list))
		}

		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	return indexedNode{db, key}
}

func TestPackageIndexSurvivesARestartOnlyIfItIsAuthentic(t *testing.T) {
	path := filepath.Join(t.TempDir(), "index")
	first := newIndexedNode(t, seal.NewKey())
	for i := range minIndexedLists {
		inventory.DecodePackages(first.Local(), fmt.Sprint(i))
	}

	if err := (packageIndexFile{path: path, node: first}).save(first.Local()); err != nil {
		t.Fatal(err)
	}

	if file, _ := os.ReadFile(path); bytes.Contains(file, []byte("openssl")) {
		t.Error("the file is not encrypted")
	}

	stranger := newIndexedNode(t, seal.NewKey())
	if err := (packageIndexFile{path: path, node: stranger}).load(stranger.Local()); err == nil {
		t.Error("a node without the key has loaded the index")
	}

	restarted := newIndexedNode(t, first.key)
	err := packageIndexFile{path: path, node: restarted}.load(restarted.Local())
	if n := len(inventory.NewPackageIndex(restarted.Local()).Lists); err != nil || n != minIndexedLists {
		t.Errorf("the restarted node has %d lists: %v", n, err)
	}

	// A node with few lists deletes the file.
	err = packageIndexFile{path: path, node: stranger}.save(stranger.Local())
	if _, statErr := os.Stat(path); err != nil || !errors.Is(statErr, fs.ErrNotExist) {
		t.Errorf("the file has stayed: %v", err)
	}
}
