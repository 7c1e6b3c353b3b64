//go:build torture

package state_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/state"
)

// TestLargeTransactionStaysFast fails if each read of a range visits all writes of the transaction.
func TestLargeTransactionStaysFast(t *testing.T) {
	tx := state.DryRun(newDB(t).Local(), "")
	if err := state.Put(tx, &env{ID: "e"}); err != nil {
		t.Fatal(err)
	}

	start := time.Now()
	for i := range 20_000 {
		name := fmt.Sprint(i)
		if _, taken := state.Find[item](tx, "name/e/"+name); taken {
			t.Fatalf("the name %s is taken", name)
		}

		if err := state.Put(tx, &item{ID: name, Env: "e", Name: name}); err != nil {
			t.Fatal(err)
		}

		if elapsed := time.Since(start); elapsed > 10*time.Second {
			t.Fatalf("%d rows took %s", i, elapsed)
		}
	}
}
