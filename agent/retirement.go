package agent

import (
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/muster-hq/muster/dispatch/wire"
)

// hasEmptiedHost reports whether the order has given up the last watched resource. The agent is never told that its
// host was deleted, and retiring a host without applications sends no order, so this may be the last order it gets.
func (ex *execution) hasEmptiedHost() bool {
	givesUp := func(s step) bool { return s.Verb == wire.VerbRelease || s.Verb == wire.VerbForget }
	return slices.ContainsFunc(ex.steps, givesUp) && len(ex.a.store.all()) == 0
}

// deleteHistory deletes the records of earlier work that may contain secrets, if the last order has emptied the host.
// The journal keeps that order's own output until it is confirmed, so each receipt calls deleteHistory again.
func (a *Agent) deleteHistory() {
	if !a.isEmptied.Load() {
		return
	}

	err := errors.Join(a.journal.ForgetConfirmed(), os.RemoveAll(filepath.Join(a.stateDir, expectedFile+damagedSuffix)))
	if err != nil {
		a.log.Warn("could not delete the records of earlier changes", "error", err)
	}
}
