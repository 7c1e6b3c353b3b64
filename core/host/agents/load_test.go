//go:build load

package agents_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestThousandsOfResourcesFailAreRetriedAndUninstalled(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	var files []string
	for i := range 4900 {
		files = append(files, fmt.Sprintf("d%d/f%d.conf", i%100, i), fmt.Sprint("${name!}", i))
	}

	w.Do(w.PutTree(w.App(`{"name":"large","trees":[{"name":"t","path":"/s","templates":["*.conf"]}]}`), files...))
	installApp(w, "large")
	answer(w, false)
	w.Do(func(tx *state.Tx) error {
		_, err := delivery.RetryChange(tx, w.Org, w.HostID, 1, false)
		return err
	})

	answer(w, true)
	w.Expect(coretest.InSync)
	w.Save(w.At, coretest.PlainSetting("name", "1"))
	w.Repair()
	uninstallApp(w, "large")
	answer(w, true)
	w.Expect(coretest.InSync)
}

func TestAgentThatFloodsWithDriftCanBeRevoked(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	for i := range 2 * coretest.AlertLimits.Errors {
		report(w, fmt.Sprint("t/", strings.Repeat("n", 300), i), false, coretest.AlertLimits.Errors)
	}

	w.Do(func(tx *state.Tx) error { return delivery.DeleteMachine(tx, w.Org, w.HostID) })
	if left := state.Keys[model.UnlistedDrift](w.DB.Local(), model.UnlistedDriftOf(w.HostID)); len(left) > 0 {
		t.Errorf("rows are left: %v", left)
	}
}
