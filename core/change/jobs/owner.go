package jobs

import (
	"bytes"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Check completes a Create or Update of j in the same transaction. It decides whose permissions the job runs with (see
// chooseActor), and returns an Invalid or Forbidden error if its actor could not run its orchestration or pipeline.
//
// It skips that validation if an update does not change what the job does, so that a job that can no longer run can
// still be disabled.
func Check(tx *state.Tx, j *model.JobRow, w World) error {
	old, existed := state.Get[model.JobRow](tx.Before(), j.ID)
	if existed && old.Actor != j.Actor {
		if err := w.chooseActor(tx, old, j); err != nil {
			return err
		}
	}

	if !j.Document.RunsProcedure() || (existed && sameWork(&old.Document, &j.Document)) {
		return nil
	}

	return w.checkProcedure(tx, j)
}

// chooseActor decides whose permissions a job runs with after someone other than its actor has edited it. On entry,
// j.Actor is the editor. The editor becomes the actor only by changing what the job does, so that nobody lends their
// permissions to another user's job just by enabling it.
//
// The API decides who may disable a job. Other edits return Forbidden unless the editor has all of the actor's
// permissions. If the actor may no longer edit jobs, they require an administrator, who then takes the job over.
func (w World) chooseActor(tx *state.Tx, old, j *model.JobRow) error {
	editor := j.Actor
	comparison := w.Compare(tx, j.OrgID, j.Actor, old.Actor)
	switch {
	case onlyDisables(old.Document, j.Document):
	case comparison.Orphaned && !comparison.MayTakeOver:
		return model.Errorf(model.Forbidden,
			"the schedule of %q belongs to %s, who may no longer edit schedules: "+
				"ask an administrator to take it over, or pause or delete it",
			old.Name, old.Actor.Name)
	case !comparison.Orphaned && !comparison.Covers:
		return model.Errorf(model.Forbidden,
			"the schedule of %q runs as %s, who has permissions that %s lacks: ask its owner to edit it, "+
				"or create a workflow of your own", old.Name, old.Actor.Name, editor.Name)
	case comparison.Orphaned || !sameWork(&old.Document, &j.Document):
		return nil
	}

	j.Actor = old.Actor
	return state.Put(tx, j)
}

// onlyDisables reports whether an update leaves a job disabled and changes nothing else.
func onlyDisables(old, updated model.Job) bool {
	on, _ := updated.On() // it was validated
	updated.Enabled = old.Enabled
	return !on && bytes.Equal(model.ToJSON(old), model.ToJSON(updated))
}

// sameWork reports whether two jobs perform the same action on the same hosts.
func sameWork(a, b *model.Job) bool {
	return bytes.Equal(workOf(a), workOf(b))
}

func workOf(j *model.Job) []byte {
	return model.ToJSON([]any{j.Action, j.Input})
}
