package cli

import (
	"fmt"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	balancedSite = `site: shop
organization: acme
settings:
  greeting: hello
  backends: !hosts "role:backend"
environments:
  Dev: {settings: {port: 80}}
roles:
  balancer: {hosts: "label.id:h00", applications: [balancer]}
  backend: {hosts: "label.id:h01", applications: [backend]}
`
	balancerFile = `format: 2
parameters: [{key: backends}]
files: [{name: conf, path: /etc/lb, content: "<#list backends as b>${b.name};</#list>"}]
`
	backendFile = `format: 2
files: [{name: page, path: /srv/page, content: page}]
`
)

// balancedShop returns an applied site in which h00 reads a host list that contains h01. The site has been edited to
// add h02. settle runs the agents and the leader, and also updates the host lists.
func balancedShop(t *testing.T, isPromoted bool) (e exported, hosts *coretest.Site, settle func()) {
	t.Helper()
	e, hosts = shop(t, 3, "applications/balancer.yaml", balancerFile, "applications/backend.yaml", backendFile)
	for i, name := range hosts.Names {
		e.ok("host label Dev/" + name + " id=" + name + " --detach")
		hosts.Do(func(tx *state.Tx) error {
			machine, _ := state.Edit[model.MachineRow](tx, hosts.IDs[name])
			machine.Properties = append(machine.Properties,
				model.Property{Key: "ip.eth0", Value: fmt.Sprint("192.0.2.", i+1)})
			return state.Put(tx, machine)
		})
	}

	lister := delivery.NewHostLister(e.db)
	settle = func() {
		for range 2 {
			hosts.Settle()
			hosts.Must(lister.Step(t.Context()))
			hosts.Advance(6 * time.Second)
		}

		hosts.Settle()
	}

	e.writeSite("muster.yaml", balancedSite)
	e.expectWhile(settle, "apply "+e.folder, exitDone, "")
	if isPromoted {
		e.edit("muster.yaml", "Dev: {", "Test: {}\n  Dev: {promoteFrom: Test, ")
		e.ok("apply " + e.folder + " --detach")
	}

	e.edit("muster.yaml", "label.id:h01", "label.id:h01,h02")
	return e, hosts, settle
}

func TestSiteIsNotAppliedUntilTheReadersOfAHostListHaveItsNewMember(t *testing.T) {
	t.Parallel()
	e, hosts, settle := balancedShop(t, false)
	e.ok("apply " + e.folder + " --detach")
	hosts.Settle()
	hosts.ExpectFiles("h02", "page")
	e.expect("plan --detailed-exitcode "+e.folder, exitDifferences, "Dev/h00 lacks the host list backends")
	e.expect("apply "+e.folder+" --timeout 1s", exitWaitOver, "not done after 1s")

	e.expectWhile(settle, "apply "+e.folder, exitDone, "")
	hosts.ExpectFiles("h00", "h01;", "h01;h02;")
	e.ok("plan --detailed-exitcode " + e.folder)
}

func TestPromotionDoesNotSucceedWhileAReaderOfAHostListIsOffline(t *testing.T) {
	t.Parallel()
	e, hosts, settle := balancedShop(t, true)
	hosts.SetOnline("h00", false)
	e.expectWhile(settle, "apply "+e.folder, exitDone, "waiting for promotion")
	e.expectWhile(settle, "promote Dev --yes", exitWaitOver, "Dev/h00 lacks the host list backends")
}

func TestRevertFailsIfAReaderOfAHostListFails(t *testing.T) {
	t.Parallel()
	e, hosts, settle := balancedShop(t, false)
	e.expectWhile(settle, "apply "+e.folder, exitDone, "")
	e.edit("muster.yaml", "label.id:h01,h02", "label.id:h01")
	e.expectWhile(settle, "apply "+e.folder, exitDone, "")

	hosts.Failing = []string{"h00"}
	e.expectWhile(settle, "revert --yes "+e.newestRevision(), exitTasksFailed,
		"Dev/h00 lacks the host list backends: an application that reads the list has failed tasks")
}

func TestApplyFailsIfAHiddenReaderOfAHostListFails(t *testing.T) {
	t.Parallel()
	e, hosts, settle := balancedShop(t, false)
	e.ok("setting set note 1 --host h02 --detach")
	hosts.Failing = []string{"h00"}
	e.expectWhile(settle, "apply "+e.folder, exitTasksFailed, "Dev/h00")

	ray := e.newUser("ray", "users", model.GroupNoAccess+" --host h00")
	ray.expectWhile(settle, "setting set note 1 --host h02", exitTasksFailed, hiddenHost+" lacks the host list backends")
}

func TestRevertIgnoresAnEarlierFailureOfAHostListsReader(t *testing.T) {
	t.Parallel()
	e, hosts, settle := balancedShop(t, false)
	hosts.Failing = []string{"h00"}
	e.ok("apply " + e.folder + " --detach")
	settle()

	number := revise(e.shell, "setting set greeting own --host h01 --detach")
	settle()
	e.expectWhile(settle, "revert --yes "+number, exitDone, "1 changed, 0 failed")
}

func TestRevertOfASecretIgnoresAFailedReaderInAnotherEnvironment(t *testing.T) {
	t.Parallel()
	e, hosts, settle := balancedShop(t, false)
	e.ok("env create Prod")
	e.ok("host move Dev/h01 Prod --detach")
	e.ok("env edit Prod --promote-from Dev")
	hosts.Failing = []string{"h00"}
	e.ok("apply " + e.folder + " --detach")
	settle()
	e.prints("status", exitDone, "failed on Dev/h00: nginx does not start\n    Next: muster ")

	number := revise(e.shell, "setting set greeting --env Prod --detach"+e.secretFile())
	settle()
	e.expectWhile(settle, "revert --yes "+number, exitDone, "1 changed, 0 failed")
}

func TestPublicKeyOfAHostListCanBeSetAndRemoved(t *testing.T) {
	t.Parallel()
	const list = `!hosts {select: "app:backup", publicKey: "backup:key"}`
	e := newShell(t).writeSite("muster.yaml", `site: backups
organization: acme
settings:
  clients: `+list+`
applications:
  backup:
    parameters: [{key: key, generate: ssh}]
    files: [{path: /etc/key, mode: "600", content: "${key}"}]
`)
	e.ok("apply " + e.folder)
	e.ok("plan --detailed-exitcode " + e.folder)
	e.prints("setting show clients -o json", exitDone, "backup:key")

	e.edit("muster.yaml", list, "!hosts app:backup")
	e.prints("plan --detailed-exitcode "+e.folder, exitDifferences, "backup:key")
	e.ok("apply " + e.folder)
	e.ok("plan --detailed-exitcode " + e.folder)

	e.expect("setting set others=1 --public-key backup:key", exitUsage, "pass --hosts too")
	e.ok("setting set others --hosts app:backup --public-key backup:key")
	e.prints("setting show others -o json", exitDone, "backup:key")
}

func TestEmptySourcesDifferFromOmittedOnes(t *testing.T) {
	t.Parallel()
	e := newShell(t).writeSite("muster.yaml", `site: closed
organization: acme
applications:
  closed:
    firewall: [{name: ssh, rules: [{action: accept, sources: []}]}]
    sshkeys: [{user: root, keys: []}]
`)
	e.ok("apply " + e.folder)
	e.prints("app show closed -o yaml", exitDone, "sources: []")
	e.ok("export " + e.dir + "/copy")
	e.ok("plan --take-over " + e.dir + "/copy")

	e.edit("muster.yaml", ", sources: []", "")
	e.prints("plan --detailed-exitcode "+e.folder, exitDifferences, "closed")
}
