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

// runGated performs a scheduled run of j, subject to the organization's gates: the rules that make a change wait, for
// example for approval. If no gate applies, the run takes effect and held is "".
//
// Otherwise the run is rolled back and stored as a request to run the job later, and held is the message to record in
// the job. If an identical request from an earlier run is still open, no second one is stored.
func (w World) runGated(tx *state.Tx, j *model.JobRow) (held string, err error) {
	req := gate.Request{OrgID: j.OrgID, Actor: j.Actor}
	tried := *j
	write := model.StoredWrite{
		Method: http.MethodPut,
		Path:   []string{"organizations", lookup.OrganizationName(tx, j.OrgID), "jobs", j.Name, "_run"},
	}

	// Gates judge a change by its effects, so run a copy of the job first. Returning errHeld rolls the effects back.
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
