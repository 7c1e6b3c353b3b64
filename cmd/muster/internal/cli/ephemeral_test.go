package cli

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// autoscaled is the site shop with the permanent host h00, and the hosts e0, e1, ..., which are retired after 15m.
type autoscaled struct {
	exported
	site    *coretest.Site
	retirer *rollout.Retirer
}

func newAutoscaled(t *testing.T, hosts int) *autoscaled {
	t.Helper()
	e, site := shop(t, 1, "roles.yaml", "web: {hosts: '*', applications: [web]}")
	e.ok("token create --ephemeral 15m")
	a := &autoscaled{exported: e, site: site, retirer: &rollout.Retirer{Store: e.db}}
	for i := range hosts {
		a.enroll(fmt.Sprint("e", i))
	}

	site.Settle()
	return a
}

func (a *autoscaled) enroll(name string) {
	a.site.Names = append(a.site.Names, name)
	a.site.Do(func(tx *state.Tx) error {
		agent, err := enrollment.Enroll(tx, coretest.Enrollment("t1", name, name))
		if err == nil {
			a.site.IDs[name] = agent.HostID
		}

		return err
	})
}

func (a *autoscaled) disconnect(names ...string) {
	for _, name := range names {
		a.site.SetOnline(name, false)
	}
}

// after lets the leader work for some simulated minutes, and checks which hosts are gone then.
func (a *autoscaled) after(minutes int, retired string) {
	a.t.Helper()
	for range 2 * minutes {
		a.site.Advance(30 * time.Second)
		a.site.Must(coretest.Err(a.retirer.Step(a.t.Context(), state.NewWatchSet())))
	}

	var gone []string
	for _, name := range a.site.Names {
		if _, exists := state.Get[model.HostRow](a.db.Local(), a.site.IDs[name]); !exists {
			gone = append(gone, name)
		}
	}

	if strings.Join(gone, " ") != retired {
		a.t.Fatalf("these hosts were retired: %q, want %q", gone, retired)
	}
}

func TestEphemeralTokenRefusesBadInput(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0)
	e.ok("host create db")
	for _, duration := range []string{"4m59s", "0", "-1h", "soon"} {
		e.expect("token create --ephemeral="+duration, exitFailed, "at least 5m")
	}

	const create = "token create --env Dev --ephemeral 5m"
	e.expect(create+" --host db", exitFailed, "is for new hosts")
	e.expect(create+" --take-over", exitFailed, "is for new hosts")
	e.expect(create+" --machine db", exitUsage, "--ephemeral")
	e.newUser("olga", "operators").expect(create, exitNotAllowed, "")
	e.ok(create)
	e.prints("token list", exitDone, "EPHEMERAL", "5m")
}

func TestOfflineEphemeralHostFailsNoApplyAndIsRetired(t *testing.T) {
	t.Parallel()
	for _, waves := range []string{"", " --batch 1"} {
		a := newAutoscaled(t, 2)
		a.prints("host show e0", exitDone, "ephemeral, so the host is retired after 15m offline")
		a.disconnect("e0")
		a.edit("muster.yaml", "hello", "hi")
		const says = "not waiting for ephemeral hosts that are offline: Dev/e0"
		a.expectWhile(a.site.Settle, "apply "+a.folder+waves, exitDone, says)
		id := a.newestRollout()
		a.expect("apply "+a.folder, exitDone, says)

		a.disconnect("h00")
		a.after(14, "")
		a.after(2, "e0")
		a.site.Settle()
		a.expectOutcome("rollout="+id, model.OutcomeSucceeded)
		a.prints("host timeline e0", exitDone, "retired: this ephemeral host was offline for 15m, by token t1")
		a.prints("audit list", exitDone, "token t1")
	}
}

func TestChangeThatReachesNoHostIsNotExcusedByEphemeralHosts(t *testing.T) {
	t.Parallel()
	a := newAutoscaled(t, 1)
	a.disconnect("e0")
	a.ok("setting set port=81 --host e0 --detach")
	a.site.Settle()
	a.expectOutcome("rollout="+a.newestRollout(), model.OutcomeBlocked)

	a.edit("muster.yaml", "hello", "hi")
	a.ok("apply --detach --canary e0 " + a.folder)
	a.site.Settle()
	a.expectOutcome("site=shop", model.OutcomeBlocked)
}

func TestEphemeralTimerRestarts(t *testing.T) {
	t.Parallel()
	for name, interrupt := range map[string]func(*autoscaled){
		"reboot": func(a *autoscaled) {
			a.site.SetOnline("e0", true)
			a.disconnect("e0")
		},
		"bus outage": func(a *autoscaled) {
			a.site.Do(func(tx *state.Tx) error { return state.Put(tx, &model.BusRow{Down: true}) })
			a.after(60, "")
			a.site.Do(func(tx *state.Tx) error { return state.Put(tx, &model.BusRow{}) })
		},
		"failover":   func(a *autoscaled) { a.retirer = &rollout.Retirer{Store: a.db} },
		"restore":    func(a *autoscaled) { a.db.Restore(a.t, a.db.Save(a.t)) },
		"clock jump": func(a *autoscaled) { a.site.Advance(time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newAutoscaled(t, 1)
			a.disconnect("e0")
			a.after(14, "")
			interrupt(a)
			a.after(14, "")
			a.after(2, "e0")
		})
	}
}

func TestMassDisappearanceRetiresNoEphemeralHost(t *testing.T) {
	t.Parallel()
	a := newAutoscaled(t, 5)
	for _, name := range []string{"e0", "e1", "e2", "e3"} {
		a.disconnect(name)
		a.after(1, "")
	}

	a.after(60, "")
	a.prints("status", exitDone, "most ephemeral hosts of Dev are offline", "muster host retire --skip-cleanup HOST")
	a.edit("muster.yaml", "hello", "hi")
	a.ok("apply --detach " + a.folder)
	a.site.Settle()
	a.expectOutcome("site=shop", model.OutcomeBlocked)

	// When the outage ends, the slower agents get time to return too.
	a.site.SetOnline("e3", true)
	a.after(14, "")
	a.after(2, "e0 e1 e2")
}

func TestEphemeralHostThatSomeoneReliesOnIsKept(t *testing.T) {
	t.Parallel()
	a := newAutoscaled(t, 12)
	a.file("site/hosts.yaml", "Dev/e0: {settings: {port: 81}}")
	a.ok("apply --detach " + a.folder)
	a.ok("host pause e1 --for 2h --detach")
	a.ok("machine lock e2")
	a.ok("setting set port=82 --host e3 --detach")
	a.site.Settle()
	link := a.file("link.yaml", "link: organizations/acme/environments/Dev/hosts/e3/settings/port")
	a.ok("setting set port --host h00 --detach -f " + link)
	a.site.Do(func(tx *state.Tx) error {
		machine, _ := state.Edit[model.MachineRow](tx, a.site.IDs["e4"])
		machine.PlatformID = "platform"
		return state.Put(tx, machine)
	})

	a.site.Settle()
	a.disconnect("e0", "e1", "e2", "e3", "e4", "e5")
	a.after(60, "e5")
}

// The token's owner may have no permissions in the other environment, and needs no approval there.
func TestHostThatMovesToAnotherEnvironmentIsNoLongerEphemeral(t *testing.T) {
	t.Parallel()
	a := newAutoscaled(t, 2)
	a.ok("env create Prod")
	a.ok("api PUT organizations/{org}/environments/Dev/hosts/e0 -f " + a.file("move.json", `{"environment": "Prod"}`))
	a.site.Settle()
	a.disconnect("e0", "e1")
	a.after(60, "e1")
}

func TestMachineCannotHaveAnExistingHostRetiredByTakingItsName(t *testing.T) {
	t.Parallel()
	a := newAutoscaled(t, 1)
	a.ok("host create db")
	a.enroll("db")
	a.site.Settle()
	a.disconnect("e0", "db")
	a.after(60, "e0")
}

// Otherwise a machine in Dev could change the hosts of a gated environment by going offline.
func TestEphemeralHostIsKeptUntilTheRemovalOfALinkIsPromoted(t *testing.T) {
	t.Parallel()
	a := newAutoscaled(t, 2)
	a.ok("setting set port=82 --host e0 --detach")
	const link = `{"key": "upstream", "link": "organizations/acme/environments/Dev/hosts/e0/settings/port"}`
	a.ok("api POST organizations/{org}/settings -f " + a.file("link.json", link))
	a.site.Settle()
	a.ok("api POST organizations/{org}/environments -f " + a.file("prod.json", `{"name": "Prod", "promoteFrom": "Dev"}`))
	a.ok("api DELETE organizations/{org}/settings/upstream")
	a.site.Settle()
	a.disconnect("e0", "e1")
	a.after(60, "e1")

	a.ok("promote Prod --yes --detach")
	a.site.Settle()
	a.after(16, "e0 e1")
}
