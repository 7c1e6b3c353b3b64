package cli

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

// labeledShop returns the site shop, whose host Dev/h00 has the label role=web from outside the site.
func labeledShop(t *testing.T) exported {
	t.Helper()
	e, _ := shop(t, 1)
	e.ok("host label Dev/h00 role=web --detach")
	return e
}

// applyHosts replaces the site's hosts.yaml, and applies the site.
func (e exported) applyHosts(content string) {
	e.t.Helper()
	e.file("site/hosts.yaml", content)
	e.ok("apply --detach " + e.folder)
}

// expectLabels checks the labels of Dev/h00, which are sorted and separated by spaces.
func (sh *shell) expectLabels(want string) {
	sh.t.Helper()
	host, err := model.Decode[model.Host]([]byte(sh.ok("api GET organizations/{org}/environments/Dev/hosts/h00 -o json")))
	if err != nil {
		sh.t.Fatal(err)
	}

	var labels []string
	for _, key := range slices.Sorted(maps.Keys(host.Labels)) {
		labels = append(labels, key+"="+host.Labels[key])
	}

	if got := strings.Join(labels, " "); got != want {
		sh.t.Errorf("the labels are %q, want %q", got, want)
	}
}

func TestSiteUndoesOnlyItsOwnLabels(t *testing.T) {
	t.Parallel()
	e := labeledShop(t)
	for _, c := range []struct{ declared, want, removal string }{
		{"{debug: 'yes'}", "debug=yes role=web", "{}"},
		{"{role: web, version: ''}", "role=web version=", "{}"},
		{"{role: db}", "role=db", "Dev/h00: {}"},
		{"{role: ''}", "role=", "Dev/h00: {labels: {}}"},
	} {
		e.applyHosts("Dev/h00: {labels: " + c.declared + "}")
		e.expectLabels(c.want)
		e.unchanged()
		e.applyHosts(c.removal)
		e.expectLabels("role=web")
	}
}

func TestSiteRestoresTheLabelThatItFoundDespiteLaterEdits(t *testing.T) {
	t.Parallel()
	e := labeledShop(t)
	e.applyHosts("Dev/h00: {labels: {role: db}}")
	e.ok("host label Dev/h00 role=manual rack=7 --detach")
	e.applyHosts("Dev/h00: {labels: {role: cache}}")
	e.expectLabels("rack=7 role=cache")

	e.file("site/hosts.yaml", "{}")
	e.ok("apply --detach --only applications " + e.folder)
	e.expectLabels("rack=7 role=cache")
	e.applyHosts("{}")
	e.expectLabels("rack=7 role=web")

	// A host that returns to the site starts over.
	e.ok("host label Dev/h00 role=mail --detach")
	e.applyHosts("Dev/h00: {labels: {role: db}}")
	e.applyHosts("{}")
	e.expectLabels("rack=7 role=mail")
}

func TestSiteDoesNotRestoreALabelThatItNeverChanged(t *testing.T) {
	t.Parallel()
	e := labeledShop(t)
	e.ok("host label Dev/h00 rack=7 zone=a --detach")
	e.applyHosts("Dev/h00: {labels: {role: web, rack: '7', zone: a}}")
	e.applyHosts("Dev/h00: {labels: {role: web, rack: '7', zone: b}}")
	e.ok("host label Dev/h00 role- rack=8 --detach")
	e.applyHosts("{}")
	e.expectLabels("rack=8 zone=a")
}

func TestSiteRestoresALabelAgainAfterARevert(t *testing.T) {
	t.Parallel()
	e := labeledShop(t)
	e.applyHosts("Dev/h00: {labels: {role: db}}")
	e.applyHosts("{}")
	removal := e.newestRevision()
	e.ok("revert --yes --detach " + removal)
	e.expectLabels("role=db")
	e.ok("apply --detach " + e.folder + " --override " + removal)
	e.expectLabels("role=web")
}

func TestSiteTakesOverTheLabelsThatItDeclares(t *testing.T) {
	t.Parallel()
	e := labeledShop(t)
	e.applyHosts("Dev/h00: {labels: {role: db, debug: 'yes', rack: a}}")
	second := e.secondSite("environments: {Dev: {}}\nhosts: {Dev/h00: {labels: {role: db, debug: 'yes'}}}")
	second.ok("apply --detach --take-over " + second.folder)
	e.applyHosts("{}")
	e.expectLabels("debug=yes rack=a role=db")

	second.edit("muster.yaml", "role: db, debug: 'yes'", "")
	second.ok("apply --detach " + second.folder)
	e.expectLabels("rack=a role=web")
}

func TestExportedSiteClearsFieldsButKeepsLabels(t *testing.T) {
	t.Parallel()
	e := labeledShop(t)
	e.ok("host edit Dev/h00 --description manual")
	e.folder = filepath.Join(e.dir, "exported")
	e.ok("export " + e.folder)
	e.ok("apply --detach --take-over " + e.folder)

	e.edit("muster.yaml", "role: web", "rack: a")
	e.edit("muster.yaml", "description: manual", "")
	e.prints("plan "+e.folder, exitDone, `description: "manual" -> ""`, "muster host label 'Dev/h00' role-")
	e.ok("apply --detach " + e.folder)
	e.expectLabels("rack=a role=web")
}

func TestHotfixRestoresTheLabelsThatAnEarlierHotfixChanged(t *testing.T) {
	t.Parallel()
	e, hosts, _ := stagedShop(t)
	e.ok("host label Alpha/h00 role=web --detach")
	hosts.Settle()
	e.file("site/hosts.yaml", "Alpha/h00: {labels: {role: db, debug: 'yes'}}")
	e.commit("Relabel h00")
	e.expectWhile(hosts.Settle, "apply --hotfix Alpha "+e.folder, exitDone, "")

	e.file("site/hosts.yaml", "Alpha/h00: {}")
	e.commit("Restore the labels of h00")
	e.prints("apply --dry-run --hotfix Alpha "+e.folder, exitDone, `{"debug":"yes","role":"db"} -> {"role":"web"}`)
}

func TestSiteRestoresTheFieldsOfHostsAndTheOrganization(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1)
	e.ok("host edit Dev/h00 --description manual --drift report-only")
	e.ok("api PUT organizations/{org} -f " + e.file("org.yaml", "waves: {batch: 20%}"))
	const showWaves = "api GET organizations/{org} -o jsonpath=$.waves"
	want := e.ok(showWaves)

	e.edit("muster.yaml", "environments:", "waves: {batch: 50%, maxFailures: 3}\nenvironments:")
	e.applyHosts("Dev/h00: {description: manual, drift: enforce}")
	e.edit("muster.yaml", "waves: {batch: 50%, maxFailures: 3}\n", "")
	e.applyHosts("{}")
	if got := e.ok(showWaves); got != want {
		t.Errorf("the waves are %s, want %s", got, want)
	}

	e.prints("host show Dev/h00 -o json", exitDone, "manual", "report-only")
}
