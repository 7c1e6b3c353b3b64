package delivery_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// roleSite is a site whose hosts have the application web by hand. The application shop has no secret, and writes the
// setting color.
type roleSite struct {
	*coretest.Site
	shop string // id
}

func newRoleSite(t *testing.T, hosts int) roleSite {
	t.Helper()
	t.Parallel()
	s := roleSite{Site: coretest.NewSite(t, hosts)}
	s.shop = s.App(`{"name": "shop", "packages": [{"name": "shop"}], "parameters": [{"name": "color", "key": "color", "value": "grey"}],
		"files": [{"name": "conf", "path": "/etc/shop", "template": {"name": "conf"}}]}`)
	s.Content(s.shop, "conf", "${color}")
	return s
}

func (s roleSite) create(name, q, apps string, settings ...model.Setting) coretest.Write {
	return func(tx *state.Tx) error {
		return coretest.Err(orchestrate.CreateRole(tx, s.Org, model.Role{
			Name:         name,
			Selector:     q,
			Applications: strings.Fields(apps),
			Settings:     settings,
		}))
	}
}

func (s roleSite) role(name string) model.Owner {
	s.T.Helper()
	row, err := lookup.ByName[model.RoleRow](s.DB.Local(), s.Org, name)
	s.Must(err)
	return lookup.OwnerOf(row)
}

func (s roleSite) update(name, patch string) coretest.Write {
	return func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdateRole(tx, s.Org, s.role(name).ID, []byte(patch)))
	}
}

func (s roleSite) label(host, labels string) coretest.Write {
	return s.UpdateHost(s.IDs[host], `{"labels": {`+labels+`}}`)
}

func (s roleSite) uninstall(host string) coretest.Write {
	return func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, s.Org, s.IDs[host], "shop", delivery.Trigger{Handlers: true})
	}
}

// checked is a write with the check that the API adds to all.
func (s roleSite) checked(write coretest.Write) coretest.Write {
	return func(tx *state.Tx) error {
		if err := write(tx); err != nil {
			return err
		}

		return delivery.CheckRoles(tx, s.Org)
	}
}

func (s roleSite) report(host, facts string) {
	s.T.Helper()
	s.Do(func(tx *state.Tx) error {
		return inventory.Put(tx, s.HostRow(s.IDs[host]), model.DocumentFacts, []byte(facts))
	})
	s.Must(delivery.FollowFacts(s.T.Context(), s.DB, s.DB.Local(), s.Org, []string{s.IDs[host]}))
}

// expectShop lets all work end, and checks which hosts have the application shop.
func (s roleSite) expectShop(want ...string) {
	s.T.Helper()
	s.Settle()
	got := slices.DeleteFunc(slices.Clone(s.Names), func(name string) bool {
		return !slices.Contains(s.HostDoc(s.IDs[name]).Applications, "shop")
	})
	if !slices.Equal(got, want) {
		s.T.Fatalf("the hosts with shop are %v, want %v", got, want)
	}
}

func (s roleSite) expectNotApplied(host, reason string) {
	s.T.Helper()
	if doc := s.HostDoc(s.IDs[host]); doc.Sync != model.SyncNotApplied || !strings.Contains(doc.Reason, reason) {
		s.T.Fatalf("%s is %s: %s; want the reason %q", host, doc.Sync, doc.Reason, reason)
	}
}

func color(name string) model.Setting { return coretest.PlainSetting("color", `"`+name+`"`) }

func deferred(write coretest.Write) coretest.Write {
	return func(tx *state.Tx) error {
		delivery.DeferChanges(tx)
		return write(tx)
	}
}

// bothWays runs a test with writes that plan their changes themselves, and with writes that leave deferred plans.
func bothWays(t *testing.T, test func(t *testing.T, how func(coretest.Write) coretest.Write)) {
	t.Parallel()
	t.Run("direct", func(t *testing.T) { test(t, func(w coretest.Write) coretest.Write { return w }) })
	t.Run("deferred", func(t *testing.T) { test(t, deferred) })
}

func TestHostHasApplicationsOfRoleWhileItMatches(t *testing.T) {
	bothWays(t, func(t *testing.T, how func(coretest.Write) coretest.Write) {
		s := newRoleSite(t, 3)
		s.Do(s.label("h00", `"role": "shop"`))
		write := how(s.create("shops", "label.role:shop", "shop", color("red"), coretest.PlainSetting("port", `"81"`)))
		if p := s.DryRun(write); p.Count != 1 || len(p.Hosts[0].Changes) != 1 {
			t.Fatalf("the plan is %s", model.ToJSON(p))
		}

		s.Do(write)
		a := s.HostDoc(s.IDs["h00"]).State
		b := s.HostDoc(s.IDs["h01"]).State
		if a != model.HostUpdating || b != model.HostReady {
			t.Errorf("the states are %s and %s", a, b)
		}

		s.expectShop("h00")
		s.ExpectFiles("h00", "red", "listen 81;")
		s.Do(s.label("h01", `"role": "shop"`))
		s.Do(how(s.PutSetting(s.role("shops"), "color", `"blue"`)))
		s.Do(s.label("h00", ""))
		s.expectShop("h01")
		s.ExpectFiles("h01", "blue", "listen 81;")
		s.Do(how(s.update("shops", `{"q": "name:h02"}`)))
		s.expectShop("h02")
		id := s.role("shops").ID
		s.Do(how(func(tx *state.Tx) error { return orchestrate.DeleteRole(tx, s.Org, id) }))
		s.expectShop()
		s.ExpectFiles("h02", "blue", "listen 81;", "listen 80;")
		view := s.DB.Local()
		if _, left := state.Get[model.RoleRow](view, id); left || len(lookup.SettingRows(view, id)) > 0 {
			t.Error("the role or its settings are left")
		}

		for _, name := range s.Names {
			s.ExpectSync(name, model.InSync)
		}
	})
}

func TestLeavingRoleFollowsWaves(t *testing.T) {
	bothWays(t, func(t *testing.T, how func(coretest.Write) coretest.Write) {
		s := newRoleSite(t, 4)
		s.Do(s.create("all", "*", "shop"))
		s.expectShop(s.Names...)
		s.TakeWaves()
		s.Begin(model.Waves{Batch: "1"}, how(s.update("all", `{"q": "name:h00"}`)))
		s.expectShop("h00")
		s.ExpectWaves(1, 1, 1)
	})
}

func TestLabelOfTokenDecidesRolesBeforeFirstChange(t *testing.T) {
	s := newRoleSite(t, 0)
	s.Do(s.create("shops", "label.role:shop", "shop", color("red")))
	s.Do(s.create("others", "-label.role:shop", "web"))
	s.Token("t", 1, time.Time{})
	s.Do(func(tx *state.Tx) error {
		if _, err := enrollment.SetTokenDefaults(tx, s.Org, "t", model.Labels{"role": "shop"}, nil); err != nil {
			return err
		}

		a, err := enrollment.Enroll(tx, coretest.Enrollment("t", "new", "new"))
		if err == nil {
			s.Names = []string{"new"}
			s.IDs["new"] = a.HostID
		}

		return err
	})

	s.expectShop("new")
	s.ExpectFiles("new", "red")
}

func TestFirstSettingAssignsRoleAndResolvesBetweenGroupAndEnvironment(t *testing.T) {
	s := newRoleSite(t, 1)
	s.Do(s.PutSetting(s.Owner(model.LevelEnvironment, s.Env), "port", `"81"`))
	s.Settle()
	s.Do(s.create("all", "*", ""))
	s.Do(s.PutSetting(s.role("all"), "port", `"82"`))
	s.Settle()
	e, err := plan.Explain(s.DB.Local(), s.Context(s.IDs["h00"], "web"), "port", resolve.SeeAll)
	s.Must(err)
	s.ExpectJSON(e, `"from":"organizations/Demo/roles/all"`)
	s.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.CreateHostgroup(tx, s.Org, model.Hostgroup{
			Name:     "g",
			Hosts:    []model.GroupedHost{{Environment: "Default", Host: "h00"}},
			Settings: []model.Setting{coretest.PlainSetting("port", `"83"`)},
		}, nil))
	})

	s.Settle()
	s.ExpectFiles("h00", "listen 81;", "listen 82;", "listen 83;")
}

func TestRolesThatGiveDifferentValuesAreRefusedByName(t *testing.T) {
	bothWays(t, func(t *testing.T, how func(coretest.Write) coretest.Write) {
		s := newRoleSite(t, 1)
		const both = `roles "a" and "b" give the setting "color"`
		s.Do(s.create("a", "*", "", color("red")))
		s.Refused(model.Conflict, both, how(s.create("b", "*", "shop", color("blue"))))
		s.Do(s.create("b", "label.x:y or fact.os:alpine", "shop", color("blue")))
		s.Refused(model.Conflict, both, s.label("h00", `"x": "y"`))
		s.report("h00", `{"os": "alpine"}`)
		s.expectShop()
		s.expectNotApplied("h00", both)
		s.Do(how(s.PutSetting(s.role("b"), "color", `"red"`)))
		s.expectShop("h00")
		s.ExpectSync("h00", model.InSync)
		s.Refused(model.Conflict, both, how(s.PutSetting(s.role("a"), "color", `"green"`)))
	})
}

func TestChangedFactUninstallsNothing(t *testing.T) {
	s := newRoleSite(t, 2)
	s.Do(s.create("old", "fact.osVersion:12", "shop", color("red")))
	for _, version := range []string{`"12"`, `"13"`, `"12"`, `""`} {
		s.report("h00", `{"osVersion": `+version+`}`)
		s.report("h01", `{"osVersion": `+version+`}`)
		s.expectShop("h00", "h01")
	}

	s.ExpectFiles("h00", "red")
	s.Do(s.label("h00", `"unrelated": "yes"`))
	s.Do(s.update("old", `{"description": "d"}`))
	s.Do(s.create("other", "*", "web"))
	s.expectShop("h00", "h01")
	s.expectNotApplied("h00", `no longer match the role "old"`)
	s.Do(s.uninstall("h00"))
	s.expectShop("h01")
	s.ExpectSync("h00", model.InSync)
	s.Do(s.update("old", `{"q": "fact.osVersion:11"}`))
	s.expectShop()
}

func TestSettingOfRoleFollowsFactUnlessThatRemovesResources(t *testing.T) {
	s := newRoleSite(t, 1)
	s.App(`{"format": 2, "name": "tools", "parameters": [{"key": "tools", "value": []}], "packages": [{"each": "${tools}", "name": "${item}"}]}`)
	s.Do(s.Install(s.IDs["h00"], "tools"))
	s.Do(s.create("big", "fact.cpus>4", "", coretest.PlainSetting("port", `"81"`)))
	s.Do(s.create("old", "fact.osVersion:12", "", coretest.PlainSetting("tools", `["vim"]`)))
	s.report("h00", `{"cpus": 8, "osVersion": "12"}`)
	s.Settle()
	s.report("h00", `{"cpus": 2, "osVersion": "12"}`)
	s.Settle()
	s.ExpectFiles("h00", "listen 81;", "listen 80;")
	s.report("h00", `{"cpus": 2, "osVersion": "13"}`)
	s.expectNotApplied("h00", "would remove resources")
	s.Do(s.label("h00", `"checked": "yes"`))
	if steps := s.Steps(s.IDs["h00"]); !strings.Contains(steps, "vim") {
		t.Errorf("the steps are %q", steps)
	}
}

func TestApplicationInstalledByHandStays(t *testing.T) {
	s := newRoleSite(t, 3)
	s.Do(s.Install(s.IDs["h00"], "shop"))
	s.Do(s.create("all", "*", "shop"))
	s.Do(s.Install(s.IDs["h01"], "shop"))
	s.Refused(model.Conflict, "already", s.Install(s.IDs["h01"], "shop"))
	s.Refused(model.Conflict, `the role "all"`, s.uninstall("h02"))
	s.Do(s.update("all", `{"applications": []}`))
	s.expectShop("h00", "h01")
}

func TestRoleRefusesWhatItCannotFollow(t *testing.T) {
	s := newRoleSite(t, 1)
	s.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.CreateRole(tx, s.Org, model.Role{
			Name:     "rule",
			Selector: "state:failed",
		}))
	})

	for _, q := range []string{
		"state:failed", "drift:*", "app:web", "setting.port:1", "-(env:Default agent:online)",
		"h0", "role:rule", "fact.uptime>1", "label:b*",
	} {
		s.Refused(model.Invalid, "cannot select by", s.create("x", q, "shop"))
	}

	s.Refused(model.Invalid, "does not exist", s.create("x", "*", "none"))
	s.Refused(model.Invalid, "cannot select by", s.PutSetting(s.role("rule"), "port", `"1"`))
	s.Do(s.create("x", "env:Def* label.a:b", "shop"))
	s.Refused(model.Conflict, `the role "x"`, func(tx *state.Tx) error {
		return orchestrate.DeleteApplication(tx, s.Org, s.shop)
	})
	s.Do(s.label("h00", `"a": "b"`))
	s.Refused(model.Conflict, `hosts of the role "x"`, s.checked(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdateEnvironment(tx, s.Org, s.Env, []byte(`{"name": "Prod"}`)))
	}))
}

// roleFleet returns a site with many hosts in 20 roles. They have machines, but no agents.
func roleFleet(t *testing.T, hosts int) roleSite {
	s := newRoleSite(t, 0)
	for first := 0; first < hosts; first += 100 {
		s.Do(func(tx *state.Tx) error {
			for i := first; i < min(first+100, hosts); i++ {
				h, err := orchestrate.CreateHost(tx, s.Org, s.Env, model.Host{
					Name:   fmt.Sprint("h", i),
					Labels: model.Labels{"role": fmt.Sprint("r", i%20)},
				})
				if err != nil {
					return err
				}

				s.IDs[h.Name] = h.ID
			}

			return nil
		})
	}

	for i := range 20 {
		s.Do(s.create(fmt.Sprint("r", i), fmt.Sprint("label.role:r", i), "shop", color(fmt.Sprint("c", i))))
		for planner, more := delivery.NewPlanner(s.DB), true; more; {
			var err error
			_, more, err = planner.Step(t.Context())
			s.Must(err)
		}
	}

	for _, name := range []string{"h0", "h1", "h20"} {
		s.Enroll(name, name)
		s.Finish(s.IDs[name])
	}

	return s
}

// expectOnlyHostIsPlanned changes the label of one host of a roleFleet.
func (s roleSite) expectOnlyHostIsPlanned() {
	s.T.Helper()
	s.Do(func(tx *state.Tx) error {
		if err := s.label("h0", `"role": "r1"`)(tx); err != nil {
			return err
		}

		commit, err := tx.Commit()
		changes := state.Created[model.Change](tx)
		if len(changes) != 1 || changes[0].HostID != s.IDs["h0"] ||
			len(state.Created[model.DeferredPlan](tx)) > 0 || len(commit.Reads) > 100 {
			s.T.Errorf("%d changes, %d deferred plans, %d reads",
				len(changes), len(state.Created[model.DeferredPlan](tx)), len(commit.Reads))
		}

		return err
	})

	if got := s.Rendered(s.IDs["h0"], "shop", "conf"); got != "c1" ||
		len(document.UpcomingChanges(s.DB.Local(), s.Org, s.IDs["h20"])) > 0 {
		s.T.Errorf("the file is %q, or another host awaits changes", got)
	}
}

func TestChangedLabelPlansOnlyThatHost(t *testing.T) {
	roleFleet(t, 120).expectOnlyHostIsPlanned()
}

func TestFactRemovesNothingByTheDeferredPlanOfARole(t *testing.T) {
	s := newRoleSite(t, 1)
	s.App(`{"format": 2, "name": "tools", "parameters": [{"key": "tools", "value": []}], "packages": [{"each": "${tools}", "name": "${item}"}]}`)
	s.Do(s.Install(s.IDs["h00"], "tools"))
	var tools []string
	for i := range 400 { // too many for a write to plan them itself
		tools = append(tools, fmt.Sprint("p", i))
	}

	s.Do(s.create("old", "fact.osVersion:12", "", model.Setting{Key: "tools", Value: model.ToJSON(tools)}))
	s.report("h00", `{"osVersion": "12"}`)
	s.Settle()
	s.report("h00", `{"osVersion": "13"}`)
	s.Lead()
	if steps := s.Steps(s.IDs["h00"]); steps != "" {
		t.Errorf("the steps are %.200q", steps)
	}

	s.expectNotApplied("h00", "would remove resources")
}
