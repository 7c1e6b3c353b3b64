package api

import (
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// factReviewEndpoints returns the endpoints for hosts whose machines report a name or facts that would deliver new
// secrets.
func factReviewEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"host.facts.review.show":    {need: model.PermDeploy, secrets: noSecrets, run: showFactReview},
		"host.facts.review.approve": acting(model.PermDeploy, noSecrets, approveFacts),
		"host.facts.review.reject":  acting(model.PermDeploy, noSecrets, rejectFacts),
	}
}

// checkMayReviewFacts returns Forbidden unless the caller may deploy to the host's environment. A member of only the
// host controls its machine, and could approve its lies.
func (at scope) checkMayReviewFacts() error {
	if at.grants.At(at.env.ID, "").Has(model.PermDeploy) {
		return nil
	}

	return model.Errorf(model.Forbidden,
		"reviewing a host's facts requires the deploy permission in environment %q: ask one of its deployers", at.env.Name)
}

func showFactReview(c *call, view *state.View, at scope) (review any, err error) {
	if err := at.checkMayReviewFacts(); err != nil {
		return nil, err
	}

	err = state.DryRun(view, c.caller.name).Try(func(tx *state.Tx) (err error) {
		state.Admit(tx, c.party())
		review, err = delivery.ReviewReport(tx, at.host)
		return err
	})

	return review, err
}

func approveFacts(c *call, tx *state.Tx, at scope) (any, error) {
	if err := at.checkMayReviewFacts(); err != nil {
		return nil, err
	}

	// The gates count the host even if it gets no change right now.
	gate.Declare(tx, []string{at.host.ID}, nil)
	c.summary = "Approve the facts in review " + c.query.Get("review")
	return nil, delivery.ApproveReport(tx, at.host, c.query.Get("review"))
}

func rejectFacts(c *call, tx *state.Tx, at scope) (any, error) {
	if err := at.checkMayReviewFacts(); err != nil {
		return nil, err
	}

	c.summary = "Reject the facts in review " + c.query.Get("review")
	return nil, delivery.RejectReport(tx, at.host, c.query.Get("review"))
}
