package api

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// This file enforces login policies. Every request of a person must satisfy the policy of its organization, and a
// sensitive request also needs a recent authentication. Endpoints don't declare that they are sensitive. It follows
// from the permission that they need, the rows that they write, and the secrets that they show.
//
// In all functions, an empty organization ID selects the policy of the cluster administrators.

// policyError is the refusal of a login that doesn't satisfy a policy.
type policyError struct{ error }

func (e policyError) Unwrap() error { return e.error }

func isPolicyError(err error) bool { return errors.As(err, new(policyError)) }

// errReauthenticate returns the error after which a client confirms its login and repeats the request.
func errReauthenticate() error {
	return model.Errorf(model.Reauthenticate, "this requires a login from the last %.0f minutes, and nothing was done: "+
		"send a one-time code with muster account mfa verify, or log in again", model.RecentLogin.Minutes())
}

// authentication returns how and when the caller proved their identity. It returns false for callers to whom no policy
// applies: API keys, and stored requests, which were checked when they were sent.
func (c caller) authentication(r state.Reader) (model.Authentication, bool) {
	if c.session == nil {
		return model.Authentication{Started: r.Now(), Verified: r.Now()}, c.sentPassword
	}

	// The session may have presented a code since the caller was identified.
	if session, ok := state.Get[model.SessionRow](r, c.session.ID); ok {
		return session.Authentication, true
	}

	return c.session.Authentication, true
}

// policyFor returns the policy that applies to the caller in an organization, or false if there is none.
func (c caller) policyFor(r state.Reader, orgID string) (*model.LoginPolicyRow, bool) {
	if _, isPerson := c.authentication(r); !isPerson || (orgID == "" && !c.user.Admin) {
		return nil, false
	}

	return account.Policy(r, orgID)
}

// checkLogin returns a Forbidden error unless the caller's login satisfies an organization's policy.
func (c caller) checkLogin(r state.Reader, orgID string) error {
	policy, ok := c.policyFor(r, orgID)
	if !ok {
		return nil
	}

	login, _ := c.authentication(r)
	if account.Satisfies(policy, c.user.ID, login, r.Now()) {
		return nil
	}

	whose := "the login policy for cluster administrators"
	if orgID != "" {
		whose = "the login policy of " + lookup.OrganizationName(r, orgID)
	}

	advice := "set up one-time codes with a link from an administrator"
	if _, hasCodes := account.TOTP(r, c.user.ID); hasCodes {
		advice = "send a one-time code with muster account mfa verify"
	}

	if policy.Login == model.LoginMFA {
		return policyError{model.Errorf(model.Forbidden, "%s requires a second factor: %s", whose, advice)}
	}

	return policyError{model.Errorf(model.Forbidden,
		"%s requires the OpenID provider: sign in there, or run muster login without --user", whose)}
}

// checkRecentLogin is like checkLogin for several organizations. If any of them has a policy, it also returns a
// Reauthenticate error unless the caller has authenticated recently.
func (c caller) checkRecentLogin(r state.Reader, orgIDs ...string) error {
	for _, orgID := range orgIDs {
		if err := c.checkLogin(r, orgID); err != nil {
			return err
		}
	}

	if login, _ := c.authentication(r); c.hasPolicy(r, orgIDs) && !login.IsRecent(r.Now()) {
		return errReauthenticate()
	}

	return nil
}

func (c caller) hasPolicy(r state.Reader, orgIDs []string) bool {
	return slices.ContainsFunc(orgIDs, func(orgID string) bool {
		_, ok := c.policyFor(r, orgID)
		return ok
	})
}

// requireRecentLogin is checkRecentLogin for a request without a transaction.
func (c *call) requireRecentLogin(orgIDs ...string) error {
	view := c.srv.cfg.Store.Local()
	if !c.caller.hasPolicy(view, orgIDs) {
		return nil
	}

	// The time of the local state stands still while nothing is written, which would keep a login recent.
	if !c.endpoint.local {
		var err error
		if view, err = c.srv.cfg.Store.View(c.req.Context()); err != nil {
			return err
		}
	}

	return c.caller.checkRecentLogin(view, orgIDs...)
}

// policyID returns the ID that selects the login policy of a scope.
func (at scope) policyID() string {
	if at.org == nil || at.isOperator {
		return ""
	}

	return at.org.ID
}

// isSensitiveRoute reports whether a request needs a recent login, whatever its effects are. Reads that show secrets
// are checked in auditSecretRead.
func isSensitiveRoute(c *call) bool {
	e := c.endpoint
	switch {
	case e.need == model.PermShell:
		return true
	case e.need == model.PermSecrets:
		return !c.isRead()
	case e.need == model.PermAdmin || e.clusterAdmin:
		isDownload := e.run != nil && e.secrets != noSecrets // such as a snapshot
		return !c.isRead() || isDownload
	}

	return strings.HasSuffix(c.route.Name, ".approve") || c.query.Has(spec.ParamEmergency)
}

// hasSensitiveEffect reports whether a transaction runs commands, stores work that may run them later, changes who has
// access, or makes a secret public.
func hasSensitiveEffect(tx *state.Tx) bool {
	for _, change := range tx.Changes() {
		if slices.Contains(sensitiveTables(), change.Table) {
			return true
		}
	}

	for _, change := range state.Changed[model.EnvironmentRow](tx) {
		if change.Old == nil || change.New == nil {
			continue
		}

		if change.Old.Gates.String() != change.New.Gates.String() || change.Old.Isolated != change.New.Isolated {
			return true
		}
	}

	startsStages := len(state.Created[model.StagedRunRow](tx)) > 0
	return startsStages || slices.ContainsFunc(gate.Rollouts(tx), runsCommands) || orchestrate.Declassifies(tx)
}

func sensitiveTables() []string {
	return []string{
		(*model.GroupRow)(nil).Table(), (*model.InvitationRow)(nil).Table(), (*model.ApplicationKeyRow)(nil).Table(),
		(*model.EnrollToken)(nil).Table(), (*model.DiscoveryRow)(nil).Table(), (*model.ShareRow)(nil).Table(),
		(*model.WorkflowRow)(nil).Table(),
	}
}

func runsCommands(ro *model.RolloutRow) bool {
	isCommand := ro.Action != nil && ro.Action.Action == rollout.ActionCommand
	return isCommand || ro.Waves.Check != "" || ro.Workflow != nil
}

// authorizeSensitiveRoute requires a recent login for a sensitive route that has no transaction.
func authorizeSensitiveRoute(c *call) error {
	if c.endpoint.isWrite() || c.isDryRun || !isSensitiveRoute(c) {
		return nil
	}

	return c.requireRecentLogin(c.at.policyID())
}

// checkSensitiveWrite requires a recent login for a transaction whose route or effects are sensitive. Call it after the
// last write. A dry run changes nothing, so it passes.
func checkSensitiveWrite(c *call, tx *state.Tx, at scope) error {
	if tx.IsDryRun() {
		return nil
	}

	if orgIDs := account.PoliciesOfChangedLogins(tx); len(orgIDs) > 0 {
		if err := c.caller.checkRecentLogin(tx, orgIDs...); err != nil {
			return err
		}
	}

	// Most organizations have no policy, and their transactions are never examined.
	isAccountRoute := at.org == nil && !c.endpoint.clusterAdmin
	if _, hasPolicy := c.caller.policyFor(tx, at.policyID()); !hasPolicy || isAccountRoute {
		return nil
	}

	// The responses to the parts of a site are never sent.
	showsSecret := c.showsSecret && !c.partOfSite
	if isSensitiveRoute(c) || showsSecret || c.gates.continued != nil || hasSensitiveEffect(tx) {
		return c.caller.checkRecentLogin(tx, at.policyID())
	}

	return nil
}

// checkMayChangeLogin requires a recent login that satisfies the policies of all organizations of a user. Otherwise,
// someone with only a password could link their own login at the provider.
func (c caller) checkMayChangeLogin(r state.Reader, userID string) error {
	const administrators = ""
	return c.checkRecentLogin(r, append(account.OrganizationsWithPolicy(r, userID), administrators)...)
}

// unmetPolicies lists the policies that keep the caller out of an organization or from administering the cluster.
func (c caller) unmetPolicies(r state.Reader) (unmet []spec.UnmetPolicy) {
	for _, orgID := range append(account.OrganizationsWithPolicy(r, c.user.ID), "") {
		isVisible := orgID == "" || c.grantsOf(r, orgID).At("", "").Has(model.PermVisit)
		if policy, ok := c.policyFor(r, orgID); ok && isVisible && c.checkLogin(r, orgID) != nil {
			unmet = append(unmet, spec.UnmetPolicy{Organization: lookup.OrganizationName(r, orgID), Login: policy.Login})
		}
	}

	slices.SortFunc(unmet, func(a, b spec.UnmetPolicy) int { return cmp.Compare(a.Organization, b.Organization) })
	return unmet
}
