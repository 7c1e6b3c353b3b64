package workflow

import (
	"errors"
	"net/http"
	"slices"

	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

var errHeld = errors.New("a gate holds the run")

// runBlindfolded calls runGated so that the schedule's owner learns nothing about secrets from a run that has to wait.
// See access.Blindfold.
func runBlindfolded(tx *state.Tx, w *model.WorkflowRow, world rollout.World) (held string, err error) {
	defer resolve.RemoveBlindfold(tx)

	original := *w
	grants := world.Grants.Get(tx, w.Schedule.OwnedBy, w.OrgID)
	run := func() (err error) {
		if held, err = runGated(tx, w, world); err != nil || held != "" {
			return err
		}

		return resolve.CheckCommittable(tx)
	}

	access.Blindfold(tx, w.OrgID, grants, grants)
	if err := tx.Atomic(run); !errors.Is(err, resolve.ErrBlindfolded) {
		return held, err
	}

	*w = original
	access.Blindfold(tx, w.OrgID, grants, access.Uniform(model.AllPermissions))
	err = run()
	return held, err
}

// runGated performs a scheduled run of w, subject to the organization's gates: the rules that make a change wait, for
// example for approval. If no gate applies, the run takes effect and held is "".
//
// Otherwise the run is rolled back and stored as a request to run the workflow later, and held is the message to record
// in the workflow. If an identical request from an earlier run is still open, no second one is stored.
func runGated(tx *state.Tx, w *model.WorkflowRow, world rollout.World) (held string, err error) {
	req := access.Request{
		Request: gate.Request{OrgID: w.OrgID, Actor: w.Schedule.OwnedBy},
		Grants:  world.Grants.Get(tx, w.Schedule.OwnedBy, w.OrgID),

		DriverKeys: world.DriverKeys,
	}

	if !req.Grants.At("", "").Has(model.PermOperate) {
		return "", model.Errorf(model.Forbidden, "%s: an administrator can save the workflow again to take it over",
			access.LacksReason(tx, w.Schedule.OwnedBy, w.OrgID, model.PermOperate))
	}

	trial := *w

	// This is the API request that will be replayed if the run has to wait.
	write := model.StoredWrite{
		Method: http.MethodPut,
		Path:   []string{"organizations", lookup.OrganizationName(tx, w.OrgID), "workflows", w.Name, "_run"},
		Query:  "scheduled=true",
	}

	// Gates judge a change by its effects, so run a copy of the workflow first. Returning errHeld rolls the effects back.
	var verdict access.Verdict
	err = tx.Atomic(func() (err error) {
		if _, _, err = start(tx, &trial, w.Schedule.OwnedBy, model.Waves{}, world); err != nil {
			return err
		}

		// The run has begun its rollout, so the changes for its hosts count too.
		if err := orchestrate.CheckQuota(tx); err != nil {
			return err
		}

		if verdict, err = access.Check(tx, req); err != nil {
			return err
		}

		// No gate holds the run back. Keep its effects, and record that it has passed.
		if !verdict.Holds() {
			*w = trial
			return gate.Clear(tx, req.Request, verdict.Verdict, w.Title())
		}

		// The binding is a digest of what the run does. An approval is valid only for the same digest.
		if write.Binding, err = gate.Binding(tx); err != nil {
			return err
		}

		return errHeld
	})
	if !errors.Is(err, errHeld) {
		return "", err
	}

	for _, row := range gate.List(tx, w.OrgID) {
		if requestState, _ := gate.StateOf(tx, row); requestState.Open() && slices.Equal(row.Write.Path, write.Path) &&
			row.Write.Binding == write.Binding {
			return "request " + row.ID + " of an earlier run still waits: see muster approval list", nil
		}
	}

	row, err := gate.Store(tx,
		model.StoredRequestRow{OrgID: w.OrgID, Actor: w.Schedule.OwnedBy, Description: "Run " + w.Title(), Write: write},
		nil, verdict.Verdict)
	if err != nil {
		return "", err
	}

	return "it waits as request " + row.ID + ": see muster approval list", nil
}
