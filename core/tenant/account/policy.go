package account

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// emergencyLife is how long one login of an emergency account satisfies a policy, and so how long one alert can cover.
const emergencyLife = 12 * time.Hour

// Policy returns the login policy of an organization, or of the cluster administrators if orgID is empty. It returns
// false if any login is accepted.
func Policy(r state.Reader, orgID string) (*model.LoginPolicyRow, bool) {
	return state.Get[model.LoginPolicyRow](r, model.LoginPolicyKey(orgID))
}

// PolicyDoc returns the API document of the policy that Policy selects.
func PolicyDoc(r state.Reader, orgID string) model.LoginPolicy {
	policy, ok := Policy(r, orgID)
	if !ok {
		return model.LoginPolicy{Login: model.LoginAny}
	}

	doc := model.LoginPolicy{Login: policy.Login}
	if user, ok := state.Get[model.UserRow](r, policy.EmergencyUserID); ok {
		doc.EmergencyAccount = user.Username
	}

	return doc
}

// SetPolicy replaces the policy that Policy selects. It returns an Invalid error for an unknown rule or an unsuitable
// emergency account.
func SetPolicy(tx *state.Tx, orgID string, doc model.LoginPolicy) error {
	if !slices.Contains([]model.LoginRule{model.LoginAny, model.LoginMFA, model.LoginOIDC}, doc.Login) {
		return model.Errorf(model.Invalid, "login is %.40q: specify any, mfa or oidc", doc.Login)
	}

	if doc.Login == model.LoginAny {
		if doc.EmergencyAccount != "" {
			return model.Errorf(model.Invalid, "emergencyAccount has no effect if any login is accepted: omit it")
		}

		state.Delete[model.LoginPolicyRow](tx, model.LoginPolicyKey(orgID))
		return nil
	}

	row := &model.LoginPolicyRow{OrgID: orgID, Login: doc.Login}
	if doc.EmergencyAccount == "" {
		return state.Put(tx, row)
	}

	user, err := findEmergencyAccount(tx, orgID, doc.EmergencyAccount)
	if err != nil {
		return err
	}

	row.EmergencyUserID = user.ID
	row.EmergencySince = tx.Now()
	if old, ok := Policy(tx, orgID); ok && old.EmergencyUserID == user.ID {
		row.EmergencySince = old.EmergencySince
	}

	return state.Put(tx, row)
}

// findEmergencyAccount returns the named user if they can be the emergency account of a policy. An outsider and an
// unknown name cause the same error, so that an organization cannot find out which accounts exist.
func findEmergencyAccount(r state.Reader, orgID, name string) (*model.UserRow, error) {
	user, exists := state.Find[model.UserRow](r, model.UserNamed(name))
	switch {
	case orgID == "" && (!exists || !user.Admin):
		return nil, model.Errorf(model.Invalid, "emergencyAccount: %.80q is not a cluster administrator", name)
	case orgID != "" && (!exists || !isMember(r, orgID, user.ID)):
		return nil, model.Errorf(model.Invalid,
			"emergencyAccount: %.80q is not a member: add the user to a group first", name)
	}

	if _, hasCodes := TOTP(r, user.ID); !hasCodes || user.PasswordHash == "" {
		return nil, model.Errorf(model.Invalid,
			"emergencyAccount: %q must have a password and one-time codes: set them up first", name)
	}

	return user, nil
}

// Satisfies reports whether a user's login meets a policy at the time now.
func Satisfies(policy *model.LoginPolicyRow, userID string, login model.Authentication, now time.Time) bool {
	if policy.Login == model.LoginMFA {
		return login.MFA
	}

	if login.Provider {
		return true
	}

	// A login from before the account was named has sent no alert.
	hasAlerted := !login.Started.Before(policy.EmergencySince) && now.Sub(login.Started) < emergencyLife
	return userID == policy.EmergencyUserID && login.MFA && hasAlerted
}

// OrganizationsWithPolicy returns the IDs of a user's organizations that don't accept every login. Provider groups
// count even if they have expired, because the user's next login at the provider restores them.
func OrganizationsWithPolicy(r state.Reader, userID string) []string {
	memberships := directMemberships(r, userID)
	if user, ok := state.Get[model.UserRow](r, userID); ok {
		for _, group := range matchingGroups(r, user, "") {
			memberships = append(memberships, Membership{group.Owner, group.Name})
		}
	}

	return organizationsWithPolicy(r, memberships)
}

func organizationsWithPolicy(r state.Reader, memberships []Membership) []string {
	ids := slicesx.Map(memberships, func(membership Membership) string { return membership.Owner.OrgID })
	return slices.DeleteFunc(model.Union(ids), func(orgID string) bool {
		_, hasPolicy := Policy(r, orgID)
		return !hasPolicy
	})
}

// PoliciesOfChangedLogins returns the IDs that select the policies which must allow a transaction's changes of
// passwords, one-time codes and OpenID identities. It disregards users that the transaction creates or deletes, and
// changes that an administrator has authorized with an enrollment link.
//
// Any organization can add a provider group without asking its members. Such an organization therefore has no say in
// changes that cannot help anyone to satisfy its policy: a new password, and turning off one-time codes.
func PoliciesOfChangedLogins(tx *state.Tx) (orgIDs []string) {
	const administrators = ""
	add := func(userID string, canSatisfyPolicy bool) {
		if _, exists := state.Get[model.UserRow](tx, userID); !exists {
			return
		}

		own := organizationsWithPolicy(tx, directMemberships(tx, userID))
		if canSatisfyPolicy {
			own = OrganizationsWithPolicy(tx, userID)
		}

		orgIDs = slices.Concat(orgIDs, own, []string{administrators})
	}

	for _, change := range state.Changed[model.UserRow](tx) {
		if change.Old != nil && change.New != nil && change.Old.PasswordHash != change.New.PasswordHash {
			add(change.New.ID, false)
		}
	}

	for _, change := range state.Changed[model.IdentityRow](tx) {
		add(cmp.Or(change.New, change.Old).UserID, true)
	}

	for _, change := range state.Changed[model.TOTPRow](tx) {
		userID := cmp.Or(change.New, change.Old).UserID
		if !slices.Contains(state.Notes[linkedEnrollment](tx), linkedEnrollment{userID}) {
			add(userID, change.New != nil)
		}
	}

	return orgIDs
}

// AlertEmergencyUse reports a login to the audit log and the notification channels of each organization whose emergency
// account the user is. rec describes the login. The result says whether the user is also the emergency account of the
// cluster administrators, who have no channels, so the caller must alert them.
func AlertEmergencyUse(tx *state.Tx, userID string, rec model.AuditRecord) (alertAdmins bool, err error) {
	for _, policy := range state.List[model.LoginPolicyRow](tx, model.PoliciesNaming(userID)) {
		if err := notify.Audit(tx, policy.OrgID, rec); err != nil {
			return false, err
		}

		if policy.OrgID == "" {
			alertAdmins = true
			continue
		}

		if err := notify.Log(tx, model.NotificationLogOf(policy.OrgID), "", "", rec.Message); err != nil {
			return false, err
		}

		if err := notify.Organization(tx, model.NoticeGate, policy.OrgID, "emergency account", rec.Message); err != nil {
			return false, err
		}
	}

	return alertAdmins, nil
}
