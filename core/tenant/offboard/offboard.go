// Package offboard removes a person or an API key from an organization, together with everything that acts in their
// name, and reports what is left for people to do. See DESIGN.md.
package offboard

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxItemsOfKind limits the lines of a report, because an organization can have very many hosts and secrets.
const maxItemsOfKind = 500

// departure is the removal of one user or API key from one organization.
type departure struct {
	tx        *state.Tx
	orgID     string
	userID    string                     // "" if only keys leave
	keys      []*model.ApplicationKeyRow // the keys whose secrets are no longer trusted
	successor model.Actor                // takes over schedules, webhooks, channels and discovery rules, or nobody
	keepsKeys bool                       // the keys get new secrets, so they keep their own schedules and webhooks

	items  []model.OffboardingItem
	counts map[string]int // items by kind, including those beyond maxItemsOfKind
}

// includes reports whether an actor is the user who leaves, or one of the keys.
func (d *departure) includes(actor model.Actor) bool {
	if actor.KeyID == "" {
		return actor.UserID != "" && actor.UserID == d.userID
	}

	return slices.ContainsFunc(d.keys, func(k *model.ApplicationKeyRow) bool { return k.ID == actor.KeyID })
}

// note adds a line to the report.
func (d *departure) note(kind, name, result string) {
	if d.counts == nil {
		d.counts = map[string]int{}
	}

	d.counts[kind]++
	switch n := d.counts[kind]; {
	case n <= maxItemsOfKind:
		d.items = append(d.items, model.OffboardingItem{Kind: kind, Name: name, Result: result})
	case n == maxItemsOfKind+1:
		d.items = append(d.items, model.OffboardingItem{Kind: kind, Name: "and more", Result: result})
	}
}

// Request describes the offboarding of a user from one organization.
type Request struct {
	OrgID string
	User  *model.UserRow
	// Successor takes over the user's API keys, schedules, webhooks, channels and discovery rules. If it is nil, they are
	// revoked or turned off.
	Successor *model.UserRow
	// RecipientID is the user who receives the report, and with it the new secrets of transferred keys.
	RecipientID string
}

// User removes a user from all groups of an organization, ends their sessions, and revokes or transfers whatever acts
// in their name. It returns a report without items if the organization has no trace of the user, and changes nothing
// then.
func User(tx *state.Tx, req Request) (model.Offboarding, error) {
	report := model.Offboarding{Organization: lookup.OrganizationName(tx, req.OrgID), Username: req.User.Username}
	d := &departure{tx: tx, orgID: req.OrgID, userID: req.User.ID, keys: heldKeys(tx, req.OrgID, req.User.ID)}
	if req.Successor != nil {
		d.successor = model.Actor{UserID: req.Successor.ID, Name: req.Successor.Username}
		d.keepsKeys = true
	}

	// This must come first, because it reads the groups and keys that the other steps delete.
	grants := access.GroupGrants(tx, d.userID, d.orgID)
	for _, key := range d.keys {
		grants = grants.Union(access.KeyGroupGrants(tx, key))
	}

	if err := d.leaveGroups(req.User); err != nil {
		return report, err
	}

	if err := d.revokeCredentials(); err != nil {
		return report, err
	}

	if err := d.handOverAutomation(true); err != nil {
		return report, err
	}

	if err := d.replaceAccessKey(grants.At("", "").Has(model.PermAdmin)); err != nil {
		return report, err
	}

	d.noteHistory(req.User, grants)
	if len(d.items)+len(d.keys) == 0 {
		return report, nil
	}

	// TransferKey drops the holders who were offboarded, so the record comes before the keys.
	if err := account.SetOffboarded(tx, d.userID, d.orgID, true); err != nil {
		return report, err
	}

	var err error
	report.Keys, err = d.handOverKeys(req.RecipientID)
	report.Items = d.items
	return report, err
}

// heldKeys returns the API keys of an organization whose current secret a user may know.
func heldKeys(r state.Reader, orgID, userID string) []*model.ApplicationKeyRow {
	return slices.DeleteFunc(lookup.All[model.ApplicationKeyRow](r, orgID), func(k *model.ApplicationKeyRow) bool {
		return !slices.Contains(account.KeyHolders(r, k), userID)
	})
}

// leaveGroups removes a user from the organization's groups, and ends their sessions if they were a member.
func (d *departure) leaveGroups(user *model.UserRow) error {
	memberships := account.MembershipsIn(d.tx, user.ID, d.orgID)
	wasOffboarded := account.IsOffboarded(d.tx, user.ID, d.orgID)
	for _, membership := range memberships {
		name := model.GroupLabel(membership.Group) + " of " + d.levelName(membership.Owner)
		group, exists := state.Edit[model.GroupRow](d.tx, model.GroupKey(membership.Owner.ID, membership.Group))
		if !exists || !slices.Contains(group.Users, user.ID) {
			d.note("group", name, "ignored: it comes from the OpenID provider")
			continue
		}

		group.Users = slices.DeleteFunc(group.Users, func(id string) bool { return id == user.ID })
		group.Version++
		if err := state.Put(d.tx, group); err != nil {
			return err
		}

		d.note("group", name, "removed")
	}

	// Sessions belong to the account and not to the organization, which therefore cannot end them again and again.
	if sessions := account.Sessions(d.tx, user.ID); len(sessions) > 0 && len(memberships) > 0 && !wasOffboarded {
		d.note("login sessions", fmt.Sprint(len(sessions)), "ended")
	}

	if len(memberships) > 0 && !wasOffboarded {
		account.DeleteSessions(d.tx, user.ID, "")
	}

	return nil
}

// levelName returns "the organization", ENVIRONMENT or ENVIRONMENT/HOST.
func (d *departure) levelName(level model.Owner) string {
	environment, host := account.LevelNames(d.tx.Untracked(), level)
	if host != "" {
		return environment + "/" + host
	}

	return cmp.Or(environment, "the organization")
}

// replaceAccessKey replaces the organization's own secret key if the user owns it, or could read it as an
// administrator.
func (d *departure) replaceAccessKey(wasAdmin bool) error {
	org, ok := state.Get[model.OrganizationRow](d.tx, d.orgID)
	if !ok || (!wasAdmin && !d.includes(org.AccessOwner)) {
		return nil
	}

	d.note("access key", org.Name, "replaced")
	_, err := orchestrate.ResetAccess(d.tx, d.orgID)
	return err
}

// handOverKeys deletes the keys, or gives them new secrets and returns those.
func (d *departure) handOverKeys(recipientID string) (transferred []model.ApplicationKey, err error) {
	for _, key := range d.keys {
		if !d.keepsKeys {
			account.DeleteKey(d.tx, key.ID)
			d.note(KindKey, key.Name, "revoked")
			continue
		}

		doc, err := account.TransferKey(d.tx, key.ID, d.successor.UserID, recipientID)
		if err != nil {
			return nil, err
		}

		transferred = append(transferred, doc)
		d.note(KindKey, key.Name, "new secret, owned by "+doc.Owner)
	}

	// A key's document also depends on the key that created it, which may have come later in the list.
	for i, doc := range transferred {
		row, _ := state.Get[model.ApplicationKeyRow](d.tx, doc.UUID)
		transferred[i] = account.KeyDoc(d.tx, row)
		transferred[i].Token = doc.Token
		transferred[i].SecretKey = doc.SecretKey
		if !access.GrantsOf(d.tx, account.KeyActor(row), d.orgID).Covers(access.KeyGroupGrants(d.tx, row)) {
			d.note(KindLimited, KindKey+" "+row.Name, "it has only those permissions of its group that "+doc.Owner+" has too")
		}
	}

	return transferred, nil
}

// Kinds of the report's items.
const (
	// KindKey is for API keys.
	KindKey = "API key"
	// KindLimited is for transferred objects whose new owner lacks permissions that they need.
	KindLimited = "limited"
)

// Key deletes an API key, the keys that it has created, and the credentials that any of them have issued. successor
// takes over their schedules, webhooks, channels and discovery rules. If it is nobody, those stay as they are, and fail
// until someone takes them over. Key returns what it has affected, apart from the key itself.
func Key(tx *state.Tx, key *model.ApplicationKeyRow, successor model.Actor) ([]model.OffboardingItem, error) {
	d := &departure{tx: tx, orgID: key.OrgID, successor: successor}
	for _, other := range lookup.All[model.ApplicationKeyRow](tx, key.OrgID) {
		if account.DescendsFrom(tx, other, key.ID) {
			d.keys = append(d.keys, other)
		}
	}

	if d.includes(successor) {
		return nil, model.Errorf(model.Invalid, "transfer_to: %s would be deleted too: specify another key", successor.Name)
	}

	if err := d.revokeCredentials(); err != nil {
		return nil, err
	}

	if err := d.handOverAutomation(false); err != nil {
		return nil, err
	}

	account.DeleteKey(tx, key.ID)
	for _, other := range d.keys {
		if other.ID != key.ID {
			account.DeleteKey(tx, other.ID)
			d.note(KindKey, other.Name, "revoked")
		}
	}

	return d.items, nil
}

// KeyCredentials revokes the credentials that an API key has issued and the requests that it has stored, and returns
// them.
func KeyCredentials(tx *state.Tx, key *model.ApplicationKeyRow) ([]model.OffboardingItem, error) {
	d := &departure{tx: tx, orgID: key.OrgID, keys: []*model.ApplicationKeyRow{key}, keepsKeys: true}
	err := d.revokeCredentials()
	return d.items, err
}

// Organizations returns the IDs of the organizations in which a user is a member, holds a key or owns something. Its
// reads cause no conflicts.
func Organizations(tx *state.Tx, user *model.UserRow) (ids []string) {
	for _, org := range lookup.Organizations(tx.Before()) {
		// Trying it out is simpler than a second list of everything that has an owner.
		d := &departure{tx: state.DryRun(tx.Before(), ""), orgID: org.ID, userID: user.ID}
		_ = d.revokeCredentials() // an error will occur again in the real transaction
		_ = d.handOverAutomation(true)

		isMember := len(account.MembershipsIn(d.tx, user.ID, org.ID)) > 0
		if isMember || len(d.items)+len(heldKeys(d.tx, org.ID, user.ID)) > 0 || d.includes(org.AccessOwner) {
			ids = append(ids, org.ID)
		}
	}

	return ids
}
