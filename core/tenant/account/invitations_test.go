package account_test

import (
	"testing"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func (w *world) user(name string) string {
	w.t.Helper()
	var id string
	w.do(func(tx *state.Tx) error {
		u, err := account.CreateUser(tx, model.User{Username: name, Fullname: "the one called " + name}, "hash of "+name)
		if err == nil {
			id = u.ID
		}

		return err
	})

	return id
}

// group replaces the members of a group like an administrator of the organization.
func (w *world) group(o model.Owner, name, users string) model.Group {
	return w.groupAs(o, name, users, false)
}

func (w *world) groupAs(o model.Owner, name, users string, siteAdmin bool) model.Group {
	w.t.Helper()
	var g model.Group
	w.do(func(tx *state.Tx) (err error) {
		tx.SetActor("boss")
		g, err = account.UpdateGroup(tx, o, name, []byte(`{"users":`+users+`}`), siteAdmin)
		return err
	})

	return g
}

// accept accepts the invitations of a user and returns what is left to confirm.
func (w *world) accept(id string) (left []model.Invitation) {
	w.t.Helper()
	w.do(func(tx *state.Tx) error {
		u, err := account.UserByID(tx, id)
		if err == nil {
			left, err = account.AcceptInvitations(tx, w.org, u)
		}

		return err
	})

	return left
}

func (w *world) memberships(id string) int { return len(account.Memberships(w.db.Local(), id)) }

// A user joins all groups at once, so that "no access" takes effect together with the permissions.
func TestUserJoinsGroupsOnlyAfterAccepting(t *testing.T) {
	w := newWorld(t)
	org := w.owner(model.LevelOrganization, w.org)
	env := w.owner(model.LevelEnvironment, w.env)
	eve := w.user("eve")
	known := w.group(org, "users", `[{"username":"eve"},{"username":"eve"}]`)
	w.group(env, "no access", `[{"username":"eve"}]`)
	if len(known.Users) != 1 || known.Users[0] != (model.User{Username: "eve", Invited: true}) || w.memberships(eve) != 0 {
		t.Fatalf("group %+v", known)
	}

	for _, i := range account.Invitations(w.db.Local(), w.org) {
		if i.Accepted || i.Fullname != "" || i.Email != "" {
			t.Errorf("an invitation that is not accepted contains %+v", i)
		}

		w.refused(model.Conflict, "has not accepted", func(tx *state.Tx) error {
			_, err := account.ConfirmInvitation(tx, w.org, i.UUID, false)
			return err
		})
	}

	if left := w.accept(eve); len(left) != 0 || w.memberships(eve) != 2 {
		t.Fatalf("after accepting, %+v is left, and eve is in %d groups", left, w.memberships(eve))
	}

	if g := w.group(org, "auditors", `[{"username":"eve"}]`); g.Users[0].Fullname == "" {
		t.Errorf("a member of the organization is invited again: %+v", g)
	}

	// A user who has left has to be invited again.
	w.group(org, "users", `[]`)
	w.group(org, "auditors", `[]`)
	w.group(env, "no access", `[]`)
	if g := w.group(org, "users", `[{"username":"eve"}]`); !g.Users[0].Invited {
		t.Errorf("group %+v", g)
	}
}

// Somebody else may register the name that was invited.
func TestAccountNewerThanInvitationNeedsConfirmation(t *testing.T) {
	w := newWorld(t)
	env := w.owner(model.LevelEnvironment, w.env)
	w.group(env, "users", `[{"username":"eve"}]`)
	list := account.Invitations(w.db.Local(), w.org)
	if len(list) != 1 || list[0].Username != "eve" || list[0].Accepted || list[0].By != "boss" ||
		list[0].Environment != "Default" || list[0].Group != "users" {
		t.Fatalf("invitations %+v", list)
	}

	confirm := func(tx *state.Tx) error {
		_, err := account.ConfirmInvitation(tx, w.org, list[0].UUID, false)
		return err
	}

	eve := w.user("eve")
	w.refused(model.Conflict, "has not accepted", confirm)
	w.group(w.owner(model.LevelOrganization, w.org), "admin", `[{"username":"`+w.member()+`"},{"username":"eve"}]`)
	if left := w.accept(eve); len(left) != 2 || w.memberships(eve) != 0 {
		t.Fatalf("accepted by itself: %+v", left)
	}

	if list := account.Invitations(w.db.Local(), w.org); !list[0].Accepted || list[0].Fullname == "" {
		t.Errorf("invitations %+v", list)
	}

	w.refused(model.NotFound, "no invitation", func(tx *state.Tx) error {
		_, err := account.ConfirmInvitation(tx, "ANOTHER", list[0].UUID, false)
		return err
	})

	// The account that accepted is deleted, and the name registered once more.
	w.do(func(tx *state.Tx) error { return account.DeleteUser(tx, eve) })
	eve = w.user("eve")
	w.refused(model.Conflict, "has not accepted", confirm)
	w.accept(eve)
	w.do(confirm)
	if n := w.memberships(eve); n != 2 {
		t.Errorf("after the confirmation eve is in %d groups", n)
	}

	if list := account.Invitations(w.db.Local(), w.org); len(list) != 0 {
		t.Errorf("invitations that are done: %+v", list)
	}
}

// member creates a member of the organization's group admin and returns the name.
func (w *world) member() string {
	w.t.Helper()
	w.user("boss")
	w.groupAs(w.owner(model.LevelOrganization, w.org), "admin", `[{"username":"boss"}]`, true)
	return "boss"
}

// A cluster administrator adds existing users, but does not accept invitations by sending a list again.
func TestSiteAdministratorAddsUsersAtOnce(t *testing.T) {
	w := newWorld(t)
	org := w.owner(model.LevelOrganization, w.org)
	env := w.owner(model.LevelEnvironment, w.env)
	eve := w.user("eve")
	fay := w.user("fay")
	w.group(org, "users", `[{"username":"eve"},{"username":"fay"}]`)
	w.groupAs(org, "users", `[{"username":"eve"},{"username":"fay"}]`, true)
	if w.memberships(eve)+w.memberships(fay) != 0 {
		t.Error("the list sent again accepts invitations")
	}

	if g := w.groupAs(env, "users", `[{"username":"eve"},{"username":"nobody"}]`, true); g.Users[0].Invited ||
		!g.Users[1].Invited {
		t.Errorf("group %+v", g)
	}

	if w.memberships(eve) != 2 || w.memberships(fay) != 0 {
		t.Errorf("eve is in %d groups, fay in %d", w.memberships(eve), w.memberships(fay))
	}

	for _, i := range account.Invitations(w.db.Local(), w.org) {
		if i.Username == "fay" {
			w.do(func(tx *state.Tx) error {
				_, err := account.ConfirmInvitation(tx, w.org, i.UUID, true)
				return err
			})
		}
	}

	if w.memberships(fay) != 1 {
		t.Error("a cluster administrator cannot confirm an invitation")
	}
}

// TestInvitationsEnd: by the list, by themselves, and with what they are to.
func TestInvitationsEnd(t *testing.T) {
	w := newWorld(t)
	org := w.owner(model.LevelOrganization, w.org)
	w.group(org, "users", `[{"username":"eve"},{"username":"fay"}]`)
	w.group(org, "users", `[{"username":"fay"}]`)
	list := account.Invitations(w.db.Local(), w.org)
	if len(list) != 1 || list[0].Username != "fay" {
		t.Fatalf("invitations %+v", list)
	}

	w.do(func(tx *state.Tx) error { return account.DeleteInvitation(tx, w.org, list[0].UUID) })
	w.group(w.owner(model.LevelEnvironment, w.env), "admin", `[{"username":"gil"}]`)
	w.refused(model.Invalid, "colon", func(tx *state.Tx) error {
		_, err := account.UpdateGroup(tx, org, "users", []byte(`{"users":[{"username":"a:b"}]}`), true)
		return err
	})

	w.user("anna")
	w.groupAs(org, "admin", `[{"username":"anna"}]`, true)
	w.refused(model.Conflict, "would be empty", func(tx *state.Tx) error {
		_, err := account.UpdateGroup(tx, org, "admin", []byte(`{"users":[{"username":"nobody"}]}`), true)
		return err
	})

	w.do(func(tx *state.Tx) error { return orchestrate.DeleteEnvironment(tx, w.org, w.env) })
	if n := len(state.Keys[model.InvitationRow](w.db.Local(), model.InvitationsOf(w.org))); n != 0 {
		t.Errorf("%d invitations outlive their environment", n)
	}
}
