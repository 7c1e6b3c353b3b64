package resolve_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func liveBytes() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

func TestTransactionDoesNotKeepTheParametersOfAllVersions(t *testing.T) {
	tx := state.DryRun(coretest.New(t).DB.Local(), "")
	text := strings.Repeat("x", 250_000)
	before := liveBytes()
	for version := range 400 {
		app := &model.ApplicationRow{}
		app.Document.Parameters = []model.Parameter{{
			Key:    "k",
			Value:  fmt.Appendf(nil, `"%s"`, text),
			Schema: fmt.Appendf(nil, `{"final": true, "description": "%d%s"}`, version, text),
		}}

		chain := resolve.Chain{Templated: app}
		if chain.IsComputed(tx, "k") || !resolve.IsFinal(tx, &model.SettingRow{Name: "k"}, app) {
			t.Fatalf("the parameter of version %d must be final and not computed", version)
		}
	}

	if held := liveBytes() - before; held > state.MaxCacheBytes {
		t.Errorf("the transaction holds %d MiB, want at most %d", held>>20, state.MaxCacheBytes>>20)
	}

	runtime.KeepAlive(tx)
}
