package api

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/core/tenant/offboard"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// offboardEndpoints returns the endpoint with which an organization's administrators remove a person.
func offboardEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"members.offboard": {need: model.PermAdmin, secrets: holdsSecrets, overQuota: true, write: offboardMember},
	}
}

// offboardMember offboards the user in the path, and returns the report.
func offboardMember(c *call, tx *state.Tx, at scope) (any, error) {
	req, err := offboardRequest(c, tx, at)
	if err != nil {
		return nil, err
	}

	// Searching the audit log takes a while, and a person can be in the groups of many hosts.
	state.Admit(tx, at.org.ID)
	tx.AllowLarge()
	report, err := offboard.User(tx, req)
	if err != nil {
		return nil, err
	}

	if len(report.Items) == 0 {
		return nil, errNoMember(c, at)
	}

	c.summary = "offboarded " + req.User.Username
	if req.Successor != nil {
		c.summary += ", and transferred what they owned to " + req.Successor.Username
	}

	isUnlimited := func(item model.OffboardingItem) bool { return item.Kind != offboard.KindLimited }
	warnOfItems(tx, slices.DeleteFunc(slices.Clone(report.Items), isUnlimited))

	planned := report
	planned.Keys = nil // a dry run's secrets would not work
	c.selection.Offboarding = []model.Offboarding{planned}
	return report, nil
}

// errNoMember is the same for an unknown name as for an account that the organization has no trace of.
func errNoMember(c *call, at scope) error {
	return model.Errorf(model.NotFound, "organization %q has no member %.100q, and nothing that belongs to such a user: "+
		"check the name with muster group list --all", at.org.Name, c.params["member"])
}

// offboardRequest validates the user in the path and the query parameter transfer_to.
func offboardRequest(c *call, r state.Reader, at scope) (req offboard.Request, err error) {
	req = offboard.Request{OrgID: at.org.ID, RecipientID: account.Person(r, c.caller.asActor())}

	// The successor is checked first, so that its errors do not reveal whether the other account exists.
	if c.query.Has("transfer_to") {
		if err := checkMayTransfer(c); err != nil {
			return req, err
		}

		if req.Successor, err = account.ActiveMember(r, at.org.ID, c.query.Get("transfer_to")); err != nil {
			return req, model.Errorf(model.Invalid, "transfer_to: %s", err)
		}

		if req.Successor.Username == c.params["member"] {
			return req, model.Errorf(model.Invalid, "transfer_to: specify someone other than the person who leaves")
		}
	}

	if req.User, err = account.UserByName(r, c.params["member"]); err != nil {
		return req, errNoMember(c, at)
	}

	// This also keeps the last administrator, because the caller or its owner is one.
	if req.User.ID == req.RecipientID {
		return req, model.Errorf(model.Conflict,
			"you cannot offboard yourself, or the owner of the API key that you are using: ask another administrator")
	}

	return req, nil
}

// checkMayTransfer returns Forbidden for an API key, which could otherwise obtain other keys' secrets, or make its own
// schedules outlive it.
func checkMayTransfer(c *call) error {
	if c.caller.key != nil {
		return model.Errorf(model.Forbidden, "transfer_to: an API key cannot transfer anything: log in as a person")
	}

	return nil
}

// deleteUser offboards a user from every organization, and then deletes the account.
func deleteUser(c *call, tx *state.Tx, user *model.UserRow) (any, error) {
	if user.ID == c.caller.user.ID {
		return nil, model.Errorf(model.Conflict, "you cannot delete yourself: let another administrator do it")
	}

	if err := access.CheckNotLastAdministrator(tx, user); err != nil {
		return nil, err
	}

	tx.AllowLarge()
	c.selection.Offboarding = nil // an earlier run may have set it
	for _, orgID := range offboard.Organizations(tx, user) {
		report, err := offboard.User(tx, offboard.Request{OrgID: orgID, User: user})
		if err != nil {
			return nil, err
		}

		// The account's ID will never be used again, so the record is not needed.
		if err := account.SetOffboarded(tx, user.ID, orgID, false); err != nil {
			return nil, err
		}

		// The organization's administrators may not know that the account is gone.
		stopped := slices.DeleteFunc(slices.Clone(report.Items), offboard.IsFollowUp)
		line := "user " + user.Username + " was deleted: " + strings.Join(describeItems(stopped), "; ")
		if err := notify.Log(tx, model.OtherLogOf(orgID), "", "", line); err != nil {
			return nil, err
		}

		// A cluster administrator can look into an organization only as a member of its groups.
		if !c.caller.grantsOf(tx, orgID).At("", "").Has(model.PermAdmin) {
			report.Items = countItems(report.Items)
			stopped = countItems(stopped)
		}

		warnOfItems(tx, stopped)
		report.Items = notNil(report.Items)
		c.selection.Offboarding = append(c.selection.Offboarding, report)
	}

	return nil, account.DeleteUser(tx, user.ID)
}

// countItems replaces the items of each kind with one item that has only their number.
func countItems(items []model.OffboardingItem) (counted []model.OffboardingItem) {
	counts := map[string]int{}
	for _, item := range items {
		counts[item.Kind]++
	}

	for _, kind := range slices.Sorted(maps.Keys(counts)) {
		name := fmt.Sprintf("(%d)", counts[kind])
		counted = append(counted, model.OffboardingItem{Kind: kind, Name: name, Result: "see the organization's log"})
	}

	return counted
}

// maxDescribedItems limits the items in warnings and log lines. A dry run lists the others.
const maxDescribedItems = 20

// describeItems returns a line for each of the first items.
func describeItems(items []model.OffboardingItem) (lines []string) {
	for _, item := range items[:min(len(items), maxDescribedItems)] {
		lines = append(lines, model.CutText(model.PlainText(item.Kind+" "+item.Name), 200)+": "+item.Result)
	}

	if more := len(items) - len(lines); more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", more))
	}

	return lines
}

// affectedItem is a transaction's note of something that it has stopped or transferred.
type affectedItem model.OffboardingItem

// warnOfItems makes the response name items in its warnings, for routes whose response has no body.
func warnOfItems(tx *state.Tx, items []model.OffboardingItem) {
	for _, item := range items {
		tx.Note(affectedItem(item))
	}
}

// itemWarnings returns the warnings that warnOfItems has asked for.
func itemWarnings(tx *state.Tx) []string {
	var items []model.OffboardingItem
	for _, item := range state.Notes[affectedItem](tx) {
		items = append(items, model.OffboardingItem(item))
	}

	return describeItems(items)
}
