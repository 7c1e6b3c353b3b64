package state_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"weak"

	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

func TestCacheDropsTheLeastRecentlyUsedBeyondItsBytes(t *testing.T) {
	const size = state.MaxCacheBytes * 2 / 5
	var cache state.Cache
	cache.Put("a", 1, size)
	cache.Put("b", 2, size)
	cache.Get("a")
	cache.Put("c", 3, size)
	if cache.Get("a") != 1 || cache.Get("b") != nil || cache.Get("c") != 3 {
		t.Errorf("the cache has a=%v b=%v c=%v, want a and c", cache.Get("a"), cache.Get("b"), cache.Get("c"))
	}

	cache.Put("huge", 4, 2*state.MaxCacheBytes)
	if cache.Get("a") != nil || cache.Get("c") != nil || cache.Get("huge") != 4 {
		t.Error("an entry above the capacity must replace all others")
	}
}

func TestTransactionKeepsOnlyRecentlyDecodedContents(t *testing.T) {
	const size = 1 << 20
	db := statetest.NewOptions(t, diskOptions(t, 0))
	tx := state.DryRun(db.Local(), "")
	var decoded []weak.Pointer[string]
	for i := range state.MaxCacheBytes/size + 1 {
		digest, err := state.PutContent(tx, "a", fmt.Appendf(nil, `"%d%s"`, i, strings.Repeat("x", size)))
		must(t, err)
		decoded = append(decoded, weak.Make(state.MustDecode[string](tx, "a", digest)))
	}

	runtime.GC()
	if decoded[0].Value() != nil {
		t.Errorf("the transaction still holds the first of %d contents of 1 MiB", len(decoded))
	}

	if decoded[len(decoded)/2].Value() == nil {
		t.Error("the transaction has dropped content that fits into its cache")
	}

	runtime.KeepAlive(tx)
}
