package enrollment_test

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestAcceptedMachineReplacesOnlyAnAgentThatIsOffline(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.Content(w.App(coretest.WebApp), "conf", "${port}")
	host := w.Enroll("old", "web1")
	w.Do(w.Install(host, "web"))
	w.Do(func(tx *state.Tx) error {
		env, _ := state.Get[model.EnvironmentRow](tx, w.Env)
		return enrollment.StartDiscovery(tx, env, "acme/prod", "public", coretest.KeyOf("public"))
	})

	accept := func(tx *state.Tx) error {
		_, err := enrollment.AcceptMachine(tx,
			enrollment.Candidate{
				Code:      "C",
				EnvID:     w.Env,
				Name:      "web1",
				AgentID:   "new",
				PublicKey: coretest.KeyOf("new"),
			}, "web1", false)

		return err
	}

	w.Refused(model.Conflict, "is connected", accept)

	// The public key alone enrolls nothing.
	w.Refused(model.NotFound, "unknown enrollment token", enrollAs("public", "web2"))
	w.Do(func(tx *state.Tx) error { return state.Put(tx, &model.Presence{AgentID: "old"}) })
	w.Do(accept)
	view := w.DB.Local()
	if a, ok := state.Find[model.Agent](view, model.AgentOfHost(host)); !ok || a.ID != "new" {
		t.Errorf("the agent of the host is %+v", a)
	}

	if _, err := enrollment.AgentKey(view, "old"); err == nil {
		t.Error("the former agent can log in")
	}

	if open := state.Keys[model.Change](view, model.OpenChangesOf(host)); len(open) != 1 {
		t.Errorf("the host has %d open changes, want its installation", len(open))
	}
}

func TestCandidateKeepsOnlySmallAndValidFacts(t *testing.T) {
	t.Parallel()
	c := enrollment.Candidate{
		Name:      "web1",
		Facts:     map[string]string{"os": "debian", "a": "two\nlines"},
		Inventory: make([]byte, 4<<10),
	}

	for i := range 100 {
		c.Facts[fmt.Sprint("z", i)] = strings.Repeat("x", 1000)
	}

	if err := c.Trim(); err != nil || c.Facts["os"] != "debian" || len(c.Facts) != 5 || c.Inventory != nil {
		t.Errorf("%d facts and %d bytes of inventory are left: %v", len(c.Facts), len(c.Inventory), err)
	}

	c.Name = "a\x1b[2J"
	if model.CodeOf(c.Trim()) != model.Invalid {
		t.Error("a name with control characters is valid")
	}
}

func TestRuleAcceptsMachinesOnlyWhileItsOwnerMayDeploy(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	env, _ := state.Get[model.EnvironmentRow](w.DB.Local(), w.Env)
	group := model.GroupRow{Owner: lookup.OwnerOf(env), Name: model.GroupDeployers, Users: []string{"BOB"}}
	w.Do(func(tx *state.Tx) error {
		return errors.Join(
			state.Put(tx, &model.UserRow{ID: "BOB", Username: "bob"}),
			state.Put(tx, &group),
			enrollment.StartDiscovery(tx, env, "acme/Dev", "public", coretest.KeyOf("public")),
			enrollment.SetAutoAccept(tx, w.Env, []string{"10.0.0.0/8"}),
			enrollment.SetDiscoveryOwner(tx, w.Env, model.Actor{UserID: "BOB", Name: "bob"}),
		)
	})

	candidate := enrollment.Candidate{Code: "C", EnvID: w.Env, Name: "web1", AgentID: "new", Address: netip.MustParseAddr("10.0.0.1")}
	if !candidate.MatchesRule(w.DB.Local()) {
		t.Fatal("the rule does not match")
	}

	w.Do(func(tx *state.Tx) error {
		state.Delete[model.GroupRow](tx, group.Key())
		return nil
	})
	if candidate.MatchesRule(w.DB.Local()) {
		t.Error("the rule still matches")
	}
}

func TestDiscoveryCanObserveEveryAcceptedMachine(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.Do(func(tx *state.Tx) error {
		env, _ := state.Get[model.EnvironmentRow](tx, w.Env)
		return enrollment.StartDiscovery(tx, env, "acme/prod", "public", coretest.KeyOf("public"))
	})

	w.Do(func(tx *state.Tx) error { return enrollment.SetDiscoveryObserves(tx, w.Env, true) })
	w.Do(func(tx *state.Tx) error {
		c := enrollment.Candidate{Code: "C", EnvID: w.Env, Name: "web1", AgentID: "a", PublicKey: coretest.KeyOf("a")}
		return coretest.Err(enrollment.AcceptMachine(tx, c, "", false))
	})

	if host, ok := state.Find[model.HostRow](w.DB.Local(), model.ObjectNamed(w.Env, "web1")); !ok || !host.Observed {
		t.Errorf("the host is %+v", host)
	}
}
