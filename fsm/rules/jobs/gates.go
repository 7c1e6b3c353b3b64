package jobs

import (
	"errors"
	"net/http"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/gate"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

var errHeld = errors.New("a gate holds the run")

// runGated runs a job on its schedule. If a gate holds the run, it stores the request that runs the job, and returns
// why nothing has run.
func (w World) runGated(tx *state.Tx, j *model.JobRow) (held string, err error) {
	req := gate.Request{OrgID: j.OrgID, Actor: j.Actor}
	tried := *j
	write := model.StoredWrite{
		Method: http.MethodPut,
		Path:   []string{"organizations", lookup.OrganizationName(tx, j.OrgID), "jobs", j.Name, "_run"},
	}

	var v gate.Verdict
	err = tx.Atomic(func() (err error) {
		if _, _, err = w.run(tx, &tried, j.Actor, model.Waves{}); err != nil {
			return err
		}

		if v, err = gate.Examine(tx, req); err != nil {
			return err
		}

		if !v.Holds() {
			*j = tried
			return gate.Clear(tx, req, v, "job "+j.Name)
		}

		if write.Binding, err = gate.Binding(tx); err != nil {
			return err
		}

		return errHeld
	})
	if !errors.Is(err, errHeld) {
		return "", err
	}

	for _, row := range gate.List(tx, j.OrgID) {
		if now, _ := gate.StateOf(tx, row); now.Open() && slices.Equal(row.Write.Path, write.Path) &&
			row.Write.Binding == write.Binding {
			return "request " + row.ID + " of an earlier run still waits: see muster rollout requests", nil
		}
	}

	row, err := gate.Store(tx,
		model.StoredRequestRow{OrgID: j.OrgID, Actor: j.Actor, Description: "Run job " + j.Name, Write: write}, nil, v)
	if err != nil {
		return "", err
	}

	return "it waits as request " + row.ID + ": see muster rollout requests", nil
}
