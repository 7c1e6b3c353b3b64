package api

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// promotionEndpoints returns the endpoints for environments with promoteFrom, and for returning to an earlier time.
func promotionEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"tracks.list": reading(model.PermVisit, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			return list(c.history(r, at).Tracks()), nil
		}),
		"promotion.diff.show": reading(model.PermView, noSecrets, showPromotionDiff),
		"promotion.start":     {need: model.PermEdit, hostNeed: model.PermEdit, secrets: noSecrets, write: promote},
		"tracks.environment.revert": {
			need:     model.PermEdit,
			hostNeed: model.PermEdit,
			secrets:  noSecrets,
			restores: true,
			write:    revertToTime,
		},
		"tracks.main.revert": {need: model.PermEdit, secrets: noSecrets, restores: true, write: revertToTime},
	}
}

// revisionNumbers reads a query parameter with revision numbers, which may be repeated or separated by commas.
func revisionNumbers(c *call, name string) (numbers []int, err error) {
	for _, value := range c.query[name] {
		for text := range strings.SplitSeq(value, ",") {
			number, err := strconv.Atoi(text)
			if err != nil || number < 1 {
				return nil, model.Errorf(model.Invalid, "%s: specify the number of a revision, not %.40q", name, text)
			}

			numbers = append(numbers, number)
		}
	}

	return numbers, nil
}

// lastToPromote reads the query parameter to. It returns 0 without one.
func lastToPromote(c *call) (int, error) {
	numbers, err := revisionNumbers(c, "to")
	switch {
	case len(numbers) > 1:
		return 0, model.Errorf(model.Invalid, "to: specify only the last revision to promote")
	case len(numbers) == 0:
		return 0, err
	}

	return numbers[0], nil
}

func showPromotionDiff(c *call, r state.Reader, at scope) (any, error) {
	upTo, err := lastToPromote(c)
	if err != nil {
		return nil, err
	}

	// Comparing large files is expensive, so wait for the organization's share of the CPU.
	state.Admit(r, at.org.ID)
	return c.history(r, at).PromotionDiff(at.env, upTo)
}

// promote delivers the released state of an environment's source to the environment in the path.
func promote(c *call, tx *state.Tx, at scope) (_ any, err error) {
	var req rollout.PromotionRequest
	if req.UpTo, err = lastToPromote(c); err != nil {
		return nil, err
	}

	if req.Override, err = revisionNumbers(c, "override"); err != nil {
		return nil, err
	}

	if req.Waves, err = parseWaves(c, tx.Before(), at); err != nil {
		return nil, err
	}

	current := rollout.LastPromoted(tx.Before(), at.env)
	if req.UpTo > 0 && req.UpTo == current {
		return repairEnvironment(c, tx, at, nil)
	}

	// A promotion can have as many rows as all the sites that it delivers.
	tx.AllowLarge()
	ro, begun, err := rollout.Promote(tx, at.env, req)
	if model.CodeOf(err) == model.Conflict && current > 0 {
		return nil, model.Errorf(model.Conflict, "%v. To only repair %s, pass --to %d", err, at.env.Name, current)
	}

	if err != nil {
		return nil, err
	}

	if ro == nil {
		return repairEnvironment(c, tx, at, rollout.CheckNothingWaits(tx.Before(), at.env))
	}

	c.summary = "promoted from " + at.env.PromoteFrom + " to " + at.env.Name
	change := model.TrackChange{Title: ro.Title}
	if begun {
		c.rollout = ro
		change.Rollout = ro.ID
		if err := checkMayCheckRollout(c, tx, at, req.Waves); err != nil {
			return nil, err
		}
	}

	describePromotion(c, tx, at)
	return change, startRepairs(c, tx, at, rollout.RepairRequest{EnvID: at.env.ID})
}

// describePromotion makes a promotion's plan list the secrets that it deletes, and the hosts that keep a manual setting
// in place of a site's value.
func describePromotion(c *call, tx *state.Tx, at scope) {
	if !c.isDryRun {
		return
	}

	promoted := revision.Head(tx.Untracked(), revision.TrackOf(tx.Untracked(), at.env.ID))
	org := siteOrganization(c, promoted, at, c.caller)
	c.selection.LeftAlone = org.OverriddenIn(at.env.ID)
	for _, row := range state.Created[model.RevisionRow](tx) {
		c.selection.DeletedSecrets = org.SecretsDeletedBy(row)
	}
}

// repairEnvironment is all that a promotion does if it delivers nothing new. It returns ifIdle, which may be nil, if
// there is nothing to repair either.
func repairEnvironment(c *call, tx *state.Tx, at scope, ifIdle error) (any, error) {
	c.summary = "had nothing to promote to " + at.env.Name + ", and looked for repairs"
	change := model.TrackChange{Title: "Nothing to promote to " + at.env.Name}
	describePromotion(c, tx, at)
	if err := startRepairs(c, tx, at, rollout.RepairRequest{EnvID: at.env.ID}); err != nil || len(c.repairs.Planned) > 0 {
		return change, err
	}

	return change, ifIdle
}

// revertToTime returns the track of the environment in the path, or else the main track, to an earlier time.
func revertToTime(c *call, tx *state.Tx, at scope) (any, error) {
	track, err := trackToRevert(tx, at)
	if err != nil {
		return nil, err
	}

	moment, err := timeParameter(c, tx, "to")
	if err != nil {
		return nil, err
	}

	if moment.IsZero() || moment.After(tx.Now()) {
		return nil, model.Errorf(model.Invalid, "to: specify a time in the past, such as 2026-01-31T12:00:00Z or 24h")
	}

	waves, err := parseWaves(c, tx.Before(), at)
	if err != nil {
		return nil, err
	}

	tx.AllowLarge()
	ro, back, err := rollout.ReturnTo(tx, at.org.ID, track, moment, waves)
	if err != nil {
		return nil, err
	}

	restored := revision.IDs(back.Undoes)
	for _, u := range delivery.UnreleasedIn(tx.Before(), at.org.ID, track) {
		restored = append(restored, u.Revisions...)
	}

	if err := checkRevertKeepsSecrets(tx.Before(), at, restored...); err != nil {
		return nil, err
	}

	for _, number := range revision.Numbers(tx.Before(), at.org.ID, revision.IDs(back.Actions)...) {
		c.addWarnings([]string{fmt.Sprintf("revision %d has changed a selection of hosts one by one, and stays: "+
			"undo it with muster revert %[1]d", number)})
	}

	c.rollout = ro
	c.summary = "reverted to " + model.FormatTime(moment)
	return model.TrackChange{Title: ro.Title, Rollout: ro.ID}, checkMayCheckRollout(c, tx, at, waves)
}

// trackToRevert returns the track that the path names. It returns an error if reverting it would change more than the
// caller may, or more than the path suggests.
func trackToRevert(r state.Reader, at scope) (model.TrackID, error) {
	if at.env == nil {
		if !at.grants.Everywhere().Has(model.PermEdit) {
			return model.MainTrack, errForbidden()
		}

		return model.MainTrack, nil
	}

	if at.env.PromoteFrom == "" {
		return model.MainTrack, model.Errorf(model.Conflict, "environment %s has no promoteFrom, so it shares its "+
			"applications and roles with the organization: omit the environment to revert all of them", at.env.Name)
	}

	return revision.TrackOf(r, at.env.ID), nil
}

// namedTrack returns the track of an environment for a hotfix. A track can have a value that was marked as secret only
// later, so the caller must be allowed to read secrets.
func namedTrack(r state.Reader, at scope, name string) (*model.TrackRow, error) {
	if at.org == nil || !at.grants.Everywhere().Has(model.PermSecrets) {
		return nil, model.Errorf(model.Forbidden, "a hotfix requires permission to read the secrets of the whole "+
			"organization: ask a member of its group users")
	}

	env, err := lookup.ByName[model.EnvironmentRow](r, at.org.ID, name)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "environment %.80q does not exist: see muster env list", name)
	}

	return delivery.OwnTrack(r, env)
}

// awaitingEnvironments returns the names of the readable environments that get a new revision only by promotion. row
// may be nil.
func awaitingEnvironments(r state.Reader, at scope, row *model.RevisionRow) (names []string) {
	if row == nil {
		return nil
	}

	for _, track := range revision.NextTracks(r, row) {
		if at.grants.At(track.Key(), "").Has(model.PermVisit) {
			names = append(names, revision.TrackName(r, track.ID))
		}
	}

	slices.Sort(names)
	return names
}
