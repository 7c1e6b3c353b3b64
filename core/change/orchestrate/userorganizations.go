package orchestrate

import (
	"slices"

	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// UserOrganizations is the operator's policy for the organizations that ordinary users create. The zero value allows
// none.
type UserOrganizations struct {
	// Limit is how many organizations each user may create. Deleted organizations still count, because each new one
	// starts with fresh daily quotas.
	Limit int
	// Quota is the quota of each new organization.
	Quota model.Quota
}

// CheckEnabled returns a Forbidden error if no ordinary user may create an organization.
func (p UserOrganizations) CheckEnabled() error {
	if p.Limit > 0 {
		return nil
	}

	return model.Errorf(model.Forbidden, "only a cluster administrator may create organizations on this cluster: "+
		"ask for one, or for an invitation to an existing one")
}

// CheckUser returns a Forbidden error unless an ordinary user may create another organization.
func (p UserOrganizations) CheckUser(r state.Reader, userID string) error {
	if err := p.CheckEnabled(); err != nil {
		return err
	}

	user, err := account.UserByID(r, userID)
	if err != nil {
		return err
	}

	switch {
	case user.LostOrganization || hasSuspendedOrganization(r, userID):
		return model.Errorf(model.Forbidden,
			"you cannot create an organization, because one of yours was suspended: ask a cluster administrator")
	case user.CreatedOrganizations >= p.Limit:
		return model.Errorf(model.Forbidden, "each user may create %s, and you have reached that limit. "+
			"Organizations that you have left or deleted count too. Ask a cluster administrator for another one",
			model.Quantity(p.Limit, "organization"))
	}

	return nil
}

// hasSuspendedOrganization reports whether a user has created an organization that is suspended now. It doesn't matter
// whether the user is still a member.
func hasSuspendedOrganization(r state.Reader, userID string) bool {
	created := state.List[model.OrganizationRow](r, model.OrganizationsCreatedBy(userID))
	return slices.ContainsFunc(created, func(org *model.OrganizationRow) bool { return org.Suspended != nil })
}

// Create is CreateOrganization for an ordinary user, who becomes the organization's administrator. It also returns the
// errors of CheckUser.
func (p UserOrganizations) Create(
	tx *state.Tx, doc model.Organization, userID string, populated bool,
) (*model.OrganizationRow, error) {
	if err := p.CheckUser(tx, userID); err != nil {
		return nil, err
	}

	user, _ := state.Edit[model.UserRow](tx, userID) // CheckUser has found it
	user.CreatedOrganizations++
	if err := state.Put(tx, user); err != nil {
		return nil, err
	}

	created, err := CreateOrganization(tx, doc, userID, populated)
	if err != nil {
		return nil, err
	}

	org := *created
	org.CreatorID = userID
	if err := state.Put(tx, &org); err != nil {
		return nil, err
	}

	return &org, state.Put(tx, &model.QuotaRow{OrgID: org.ID, Quota: p.Quota})
}

// ResetQuota restores the default quota of an organization, which for a user organization is the policy's quota.
func (p UserOrganizations) ResetQuota(tx *state.Tx, org *model.OrganizationRow) error {
	if org.IsUserOrganization() {
		return state.Put(tx, &model.QuotaRow{OrgID: org.ID, Quota: p.Quota})
	}

	if _, own := state.Get[model.QuotaRow](tx, org.ID); own {
		state.Delete[model.QuotaRow](tx, org.ID)
	}

	return nil
}

// rememberSuspension keeps the suspension of an organization that is being deleted in force for its creator.
func rememberSuspension(tx *state.Tx, org *model.OrganizationRow) error {
	if org.Suspended == nil || !org.IsUserOrganization() {
		return nil
	}

	creator, ok := state.Edit[model.UserRow](tx, org.CreatorID)
	if !ok {
		return nil
	}

	creator.LostOrganization = true
	return state.Put(tx, creator)
}
