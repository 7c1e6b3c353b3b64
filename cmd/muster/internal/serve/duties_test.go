package serve

import (
	"os"
	"testing"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
	"github.com/muster-hq/muster/internal/atomicfile"
)

// A node may lose leadership between writing the password file and creating the administrator.
func TestStaleAdministratorPasswordIsRemoved(t *testing.T) {
	db := statetest.New(t, orchestrate.Tables()...)
	c := config{Data: t.TempDir()}
	ended := make(chan struct{})
	begin := func() {
		ended = make(chan struct{})
		go func() {
			defer close(ended)
			c.deleteStalePassword(t.Context(), db.Local, discard())
		}()
	}

	if err := atomicfile.Write(c.passwordFile(), []byte("mine\n")); err != nil {
		t.Fatal(err)
	}

	begin()
	hash := auth.HashPassword("another's")
	if err := db.Update(t.Context(), func(tx *state.Tx) error {
		_, err := account.FirstStart(tx, adminName, hash)
		return err
	}); err != nil {
		t.Fatal(err)
	}

	<-ended
	if _, err := os.Stat(c.passwordFile()); !os.IsNotExist(err) {
		t.Errorf("the file of a password that opens nothing: %v", err)
	}

	if err := atomicfile.Write(c.passwordFile(), []byte("another's\n")); err != nil {
		t.Fatal(err)
	}

	begin()
	<-ended
	if _, err := os.Stat(c.passwordFile()); err != nil {
		t.Errorf("the file of the right password: %v", err)
	}
}
