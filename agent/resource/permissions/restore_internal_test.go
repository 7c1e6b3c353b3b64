package permissions

import (
	"testing"

	"github.com/muster-hq/muster/agent/sys"
)

func TestProgramThatAUserHasOwnedLosesItsSetIDBits(t *testing.T) {
	t.Parallel()
	names := []string{"mode", "owner"}
	old := original{Attr: sys.Attr{Perm: 0o6755, GID: 42}}
	current := sys.Attr{Perm: 0o755, UID: 1000, GID: 42}
	if got := restored(names, old, current); got.Perm != 0o755 || got.UID != 0 {
		t.Errorf("a program gets mode %o and owner %d", got.Perm, got.UID)
	}

	old.IsDir = true
	if got := restored(names, old, current); got.Perm != 0o6755 {
		t.Errorf("a directory gets mode %o", got.Perm)
	}
}
