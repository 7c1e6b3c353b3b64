package account_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestFirstStart(t *testing.T) {
	w := newWorld(t)
	for i, want := range []bool{true, false} {
		w.do(func(tx *state.Tx) error {
			created, err := account.FirstStart(tx, "admin", "hash")
			if created != want {
				t.Errorf("start %d: created is %v", i+1, created)
			}

			return err
		})
	}

	u, err := account.UserByName(w.db.Local(), "admin")
	if err != nil || !u.Admin || u.PasswordHash != "hash" {
		t.Errorf("got %+v %v", u, err)
	}

	text, err := json.Marshal(account.UserDoc(u))
	if err != nil || strings.Contains(string(text), "hash") {
		t.Errorf("document %s %v", text, err)
	}

	w.refused(model.Conflict, "only administrator", func(tx *state.Tx) error { return account.DeleteUser(tx, u.ID) })
	w.refused(model.Conflict, "only administrator", func(tx *state.Tx) error {
		_, err := account.UpdateUser(tx, u.ID, []byte(`{"admin":false}`))
		return err
	})
}

func TestUsersAndGroups(t *testing.T) {
	w := newWorld(t)
	var id string
	w.do(func(tx *state.Tx) error {
		u, err := account.CreateUser(tx, model.User{Username: "bob", Fullname: "Bob"}, "x")
		id = u.ID
		return err
	})

	w.refused(model.Conflict, "already", func(tx *state.Tx) error {
		_, err := account.CreateUser(tx, model.User{Username: "bob"}, "")
		return err
	})

	w.refused(model.Invalid, "colon", func(tx *state.Tx) error {
		_, err := account.CreateUser(tx, model.User{Username: "a:b"}, "")
		return err
	})

	env := w.owner(model.LevelEnvironment, w.env)
	w.do(func(tx *state.Tx) error {
		g, err := account.UpdateGroup(tx, env, "users",
			[]byte(`{"name":"users","users":[{"username":"bob"},{"username":"bob"}]}`), true)
		if len(g.Users) != 1 || g.Users[0].Fullname != "Bob" || g.Organization != "Demo" {
			t.Errorf("group %+v", g)
		}

		return err
	})

	if got := account.Memberships(w.db.Local(), id); !slices.Equal(got,
		[]account.Membership{{Owner: env, Group: "users"}}) {
		t.Errorf("memberships %+v", got)
	}

	w.refused(model.NotFound, "the groups are", func(tx *state.Tx) error {
		_, err := account.UpdateGroup(tx, env, "gods", []byte(`{"users":[]}`), true)
		return err
	})

	tree, err := account.GroupTree(w.db.Local(), w.owner(model.LevelOrganization, w.org))
	if err != nil || len(tree.GroupViews) != 0 || len(tree.EnvironmentGroupViews) != 1 ||
		tree.EnvironmentGroupViews[0].GroupViews[0].Name != "users" {
		t.Errorf("tree %+v %v", tree, err)
	}

	if got := account.Groups(w.db.Local(), env); len(got) != len(model.GroupNames()) || got[0].UUID == got[1].UUID {
		t.Errorf("groups %+v", got)
	}

	w.do(func(tx *state.Tx) error { return account.DeleteUser(tx, id) })
	if got := account.Memberships(w.db.Local(), id); len(got) != 0 {
		t.Errorf("after deleting: %+v", got)
	}
}

func TestApplicationKeys(t *testing.T) {
	w := newWorld(t)
	bob := w.actor("bob")
	var token, pair model.ApplicationKey
	create := func(doc model.ApplicationKey, into *model.ApplicationKey) {
		w.do(func(tx *state.Tx) (err error) {
			*into, err = account.CreateApplicationKey(tx, w.org, doc, bob)
			return err
		})
	}

	expiry := model.FormatTime(w.db.Local().Now().Add(time.Hour))
	create(model.ApplicationKey{Name: "t", Method: "TOKEN", Group: "users", ExpirationDate: expiry}, &token)
	create(model.ApplicationKey{Name: "b", Method: "BASIC_AUTH", Group: "admin"}, &pair)
	if k, err := account.KeyByToken(w.db.Local(), token.Token); err != nil || k.Name != "t" || k.Creator != "bob" {
		t.Errorf("by token: %+v %v", k, err)
	}

	if k, err := account.KeyByAccess(w.db.Local(), pair.AccessKey, pair.SecretKey); err != nil || k.Name != "b" {
		t.Errorf("by access key: %+v %v", k, err)
	}

	for _, bad := range [][2]string{{"", ""}, {pair.AccessKey, ""}, {pair.AccessKey, "x"}, {"", pair.SecretKey}} {
		if _, err := account.KeyByAccess(w.db.Local(), bad[0], bad[1]); model.CodeOf(err) != model.Unauthenticated {
			t.Errorf("%q: %v", bad, err)
		}
	}

	if _, err := account.KeyByToken(w.db.Local(), ""); model.CodeOf(err) != model.Unauthenticated {
		t.Errorf("no token: %v", err)
	}

	for _, row := range lookup.All[model.ApplicationKeyRow](w.db.Local(), w.org) {
		if k := account.KeyDoc(w.db.Local(), row); k.Token != "" || k.SecretKey != "" {
			t.Errorf("the secret of %s is shown again", k.Name)
		}
	}

	later := w.db.Local().Now().Add(2 * time.Hour)
	w.db.SetClock(func() time.Time { return later })
	if _, err := account.KeyByToken(w.db.Local(), token.Token); model.CodeOf(err) != model.Unauthenticated ||
		!strings.Contains(err.Error(), "expired") {
		t.Errorf("an expired key: %v", err)
	}

	w.do(func(tx *state.Tx) error {
		again, err := account.ResetApplicationKey(tx, w.org, "b", "", bob)
		if again.SecretKey == pair.SecretKey || again.SecretKey == "" {
			t.Error("the secret did not change")
		}

		return err
	})

	if _, err := account.KeyByAccess(w.db.Local(), pair.AccessKey,
		pair.SecretKey); model.CodeOf(err) != model.Unauthenticated {
		t.Errorf("the old secret: %v", err)
	}

	w.do(func(tx *state.Tx) error {
		k, err := account.UpdateApplicationKey(tx, w.org, "t",
			[]byte(`{"name":"u","description":"d"}`), bob)
		if k.Name != "u" || k.Description != "d" || k.ExpirationDate != expiry {
			t.Errorf("got %+v", k)
		}

		return err
	})

	w.refused(model.Invalid, "which is in the past", func(tx *state.Tx) error {
		_, err := account.UpdateApplicationKey(tx, w.org, "u",
			[]byte(`{"expirationDate":"2001-01-01T00:00:00.000+0000"}`), bob)
		return err
	})

	w.db.SetClock(func() time.Time { return time.Now().Add(1000 * 24 * time.Hour) })
	w.do(func(tx *state.Tx) error { // one that has expired can be renamed, with its date sent back
		_, err := account.UpdateApplicationKey(tx, w.org, "u",
			[]byte(`{"name":"v","expirationDate":"`+expiry+`"}`), bob)
		if err == nil {
			_, err = account.UpdateApplicationKey(tx, w.org, "v",
				[]byte(`{"name":"u"}`), bob)
		}

		return err
	})

	w.deleteKey(pair.UUID)
	for text, doc := range map[string]model.ApplicationKey{
		"method is":       {Name: "x", Method: "SMOKE", Group: "admin"},
		"group is":        {Name: "x", Method: "TOKEN", Group: "root"},
		"name is missing": {Method: "TOKEN", Group: "admin"},
		"expirationDate":  {Name: "x", Method: "TOKEN", Group: "admin", ExpirationDate: "soon"},
	} {
		w.refused(model.Invalid, text, func(tx *state.Tx) error {
			_, err := account.CreateApplicationKey(tx, w.org, doc, bob)
			return err
		})
	}
}
