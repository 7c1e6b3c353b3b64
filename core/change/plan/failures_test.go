package plan_test

import (
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// partly ends the open change of a host: the tasks from one on failed or were skipped.
func partly(w *coretest.World, hostID string, from int) {
	w.T.Helper()
	var failing []int
	for i := from; i < len(w.Change(hostID).Tasks); i++ {
		failing = append(failing, i)
	}

	w.Finish(hostID, failing...)
}

// A successful change of another resource does not resolve a failure.
func TestHostIsFailedUntilTheFailureIsResolved(t *testing.T) {
	t.Parallel()
	type failedHost struct {
		*coretest.World
		h, app string
	}

	act := func(fn func(tx *state.Tx, w failedHost) error) func(failedHost) {
		return func(w failedHost) { w.Do(func(tx *state.Tx) error { return fn(tx, w) }) }
	}
	retry := func(num int, skip bool) func(failedHost) {
		return act(func(tx *state.Tx, w failedHost) error {
			_, err := delivery.RetryChange(tx, w.Org, w.h, num, skip)
			return err
		})
	}

	good := func(w failedHost) { w.Finish(w.h) }
	rebuild := act(func(tx *state.Tx, w failedHost) error {
		_, err := orchestrate.Reapply(tx, w.Org, w.h)
		return err
	})

	uninstall := act(func(tx *state.Tx, w failedHost) error {
		return orchestrate.UninstallApplication(tx, w.Org, w.h, "full", delivery.Trigger{})
	})
	upload := func(w failedHost) { w.Content(w.app, "b", "other") }
	applyFile := act(func(tx *state.Tx, w failedHost) error {
		return coretest.Err(orchestrate.ApplyFile(tx, w.Org, w.h, "full", "b"))
	})
	run := act(func(tx *state.Tx, w failedHost) error {
		_, err := orchestrate.RunHandler(tx, w.Org, w.h, "full", "first")
		return err
	})

	remove := func(num int) func(failedHost) {
		return act(func(tx *state.Tx, w failedHost) error { return delivery.DeleteChange(tx, w.Org, w.h, num) })
	}

	// In the installation, change 0, the packages and all later tasks failed, including the script.
	for name, c := range map[string]struct {
		then []func(failedHost)
		want model.HostState
	}{
		"nothing":                {nil, model.HostError},
		"a file that is applied": {[]func(failedHost){applyFile, good}, model.HostError},
		"an edit, which finishes the installation": {[]func(failedHost){upload, good}, model.HostReady},
		"a handler that runs":                      {[]func(failedHost){run, good}, model.HostError},
		"the rest again": {
			[]func(failedHost){upload, good, retry(0, false), good},
			model.HostReady,
		},
		"the rest again, and it fails": {[]func(failedHost){retry(0, false), func(w failedHost) {
			partly(w.World, w.h, 3)
		}, applyFile, good}, model.HostError},
		"the rest of the rest": {[]func(failedHost){retry(0, false), func(w failedHost) {
			partly(w.World, w.h, 3)
		}, retry(1, false), good}, model.HostReady},
		"a reapply, which runs the script": {[]func(failedHost){rebuild, good}, model.HostReady},
		"all but the script that failed": {[]func(failedHost){rebuild, func(w failedHost) {
			partly(w.World, w.h, len(w.Change(w.h).Tasks)-1)
		}}, model.HostError},
		"uninstalled": {[]func(failedHost){uninstall, good}, model.HostReady},
		"uninstalled, which fails": {[]func(failedHost){uninstall, func(w failedHost) {
			partly(w.World, w.h, 1)
		}}, model.HostError},
		"uninstalled the second time": {[]func(failedHost){uninstall, func(w failedHost) {
			partly(w.World, w.h, 1)
		}, retry(1, false), good}, model.HostReady},
		"the change deleted":            {[]func(failedHost){remove(0)}, model.HostReady},
		"what made a part good deleted": {[]func(failedHost){applyFile, good, remove(1)}, model.HostError},
		"what made all good deleted":    {[]func(failedHost){retry(0, false), good, remove(1)}, model.HostReady},
		"fixed and failed again": {[]func(failedHost){retry(0, false), good, upload, func(w failedHost) {
			partly(w.World, w.h, 0)
		}}, model.HostError},
		"fixed, failed, and fixed": {[]func(failedHost){retry(0, false), good, upload, func(w failedHost) {
			partly(w.World, w.h, 0)
		}, rebuild, good}, model.HostReady},
		"a restart that comes after its update": {[]func(failedHost){retry(0, false), good, run, func(w failedHost) {
			partly(w.World, w.h, 1)
		}, upload, good}, model.HostReady},
	} {
		t.Run(name, func(t *testing.T) {
			w := failedHost{World: coretest.New(t)}
			w.app = w.World.App(coretest.FullApp)
			w.Content(w.app, "b", "b")
			w.h = w.Host("h1")
			act(func(tx *state.Tx, w failedHost) error {
				_, err := orchestrate.InstallApplication(tx, w.Org, w.h, model.ApplicationContext{Application: "full"})
				return err
			})(w)

			partly(w.World, w.h, 2)
			for _, then := range c.then {
				then(w)
			}

			if got := document.HostState(w.DB.Local(), w.h); got != c.want || len(w.Open(w.h)) > 0 {
				t.Errorf("%s, want %s; open: %s", got, c.want, w.Steps(w.h))
			}
		})
	}
}
