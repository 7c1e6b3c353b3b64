package cli

import (
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/coretest"
)

// applyToCanary applies the site to h00 only, and returns the number of the revision.
func (e exported) applyToCanary(site *coretest.Site) string {
	e.t.Helper()
	_, errs, _ := e.run("apply " + e.folder + " --canary h00 --detach")
	number := regexp.MustCompile(`Revision (\d+)`).FindStringSubmatch(errs)
	if number == nil {
		e.t.Fatalf("there is no revision: %s", errs)
	}

	site.Lead()
	e.ok("rollout pause")
	site.Settle()
	return number[1]
}

func TestApplyDoesNotCreateCanceledObjectsAgain(t *testing.T) {
	t.Parallel()
	const extra = "format: 2\nfiles: [{name: x, path: /x, content: bad}]\n"
	for what, files := range map[string][]string{
		"/x of application extra": {"applications/extra.yaml", extra, "roles.yaml", "a: {hosts: '*', applications: [extra]}"},
		"role a":                  {"roles.yaml", "a: {hosts: '*', settings: {greeting: bad}}"},
	} {
		e, site := shop(t, 2)
		e.writeSite(append(files, "muster.yaml", strings.Split(shopFile, "hosts:")[0])...)
		number := e.applyToCanary(site)
		e.ok("rollout cancel --detach")
		e.refuses("", exitConflict, what+" from revision "+number)
		e.expect("diff "+e.folder, exitConflict, "would be refused: ")

		// A corrected application needs no override.
		if len(files) > 2 {
			e.edit("applications/extra.yaml", "bad", "good")
			e.ok("apply " + e.folder + " --detach")
		}
	}
}

func TestSiteIsNotAppliedWhileAHostHasItsCanceledRevision(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	e.edit("muster.yaml", "hello", "bad")
	number := e.applyToCanary(site)
	e.ok("rollout cancel --detach")
	site.Settle()
	e.edit("muster.yaml", "bad", "hello")
	advice := "is still on Dev/h00; next: muster revert " + e.newestRollout()
	e.expect("plan --detailed-exitcode "+e.folder, exitDifferences, advice)
	e.prints("plan -o json "+e.folder, exitDone, `"withdraw"`, "environments/Dev/hosts/h00")
	e.expect("apply --no-repair "+e.folder, exitTasksFailed, advice)

	e.ok("revert --yes " + number + " --detach")
	e.expect("plan --detailed-exitcode "+e.folder, exitDifferences, "not all hosts have applied the site")
	site.Settle()
	e.ok("plan --detailed-exitcode " + e.folder)
	e.expect("apply "+e.folder, exitDone, "site shop has no changes to apply")
}

func TestDiffFailsWhileARevertHasNotReachedAnOfflineHost(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	e.edit("muster.yaml", "hello", "bad")
	number := e.applyToCanary(site)
	e.ok("rollout resume --detach")
	site.Settle()
	site.SetOnline("h01", false)
	e.ok("revert --yes " + number + " --detach")
	site.Settle()
	e.edit("muster.yaml", "bad", "hello")
	e.expect("plan --detailed-exitcode "+e.folder, exitDifferences, "not applied yet on Dev/h01")
}

func TestApplyDoesNotSpreadAnUnreleasedSettingThatLeftTheSite(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	e.edit("muster.yaml", "{port: 80}", "{port: 81, greeting: bad}")
	e.applyToCanary(site)
	e.edit("muster.yaml", "{port: 81, greeting: bad}", "{port: 82}")
	got := e.ok("apply " + e.folder + " --detach")
	if want := "environment Dev updated: settings/port, settings/greeting\n"; got != want {
		t.Errorf("apply prints %q, want %q", got, want)
	}

	e.ok("rollout resume --detach")
	site.Settle()
	site.ExpectFiles("h01", "hello v1 82")
}

func TestApplyRefusesTheEarlierNameOfAnotherSitesApplication(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0, "applications.yaml", "motd: {format: 2}")
	second := e.secondSite("applications: {motd: {}}\nroles: {all: {hosts: '*', applications: [motd]}}")
	second.ok("apply " + second.folder + " --detach")
	e.edit("applications.yaml", "motd: {", "banner: {renamedFrom: motd, ")
	e.ok("apply " + e.folder + " --detach")
	second.refuses("", exitConflict,
		"application motd does not exist, and the site would use it instead of application banner")

	second.edit("muster.yaml", "{motd:", "{banner:")
	second.edit("muster.yaml", "[motd]", "[banner]")
	second.unchanged()
}

func TestPlanListsADeletedSecretOfAnInstallationByRole(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1, "applications/vault.yaml", "format: 2\nparameters: [{key: pw, schema: {secret: true}}]",
		"roles.yaml", "all: {hosts: '*', applications: [vault]}")
	site.Settle()
	e.ok("setting set pw hunter2 --host Dev/h00 --app vault --detach")
	e.remove("applications/vault.yaml")
	e.edit("roles.yaml", "[vault]", "[]")
	e.asks = true
	e.expect("apply "+e.folder+" --detach", exitUsage,
		"This deletes the secret environments/Dev/hosts/h00/applications/vault/settings/pw.")
}

func TestDiffMasksAValueThatBecomesSecret(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0)
	e.env["WORD"] = "hello"
	e.edit("muster.yaml", "hello", "!env WORD")
	if got := e.ok("plan " + e.folder); !strings.Contains(got, "settings/greeting") || strings.Contains(got, "hello") {
		t.Errorf("the differences are %q", got)
	}
}

func TestRefusalToPruneAnApplicationNamesTheRoleAndItsSite(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1, "applications/motd.yaml", "format: 2")
	second := e.secondSite("applications: {motd: {}}\nroles: {all: {hosts: '*', applications: [motd]}}")
	second.ok("apply " + second.folder + " --detach")
	site.Settle()
	e.remove("applications/motd.yaml")
	e.refuses("", exitConflict, `the role "all" of site second assigns`)
}

func TestSiteStillOwnsWhatARevertBringsBack(t *testing.T) {
	t.Parallel()
	for _, hosts := range []string{"Dev/h00: {}", "{}"} {
		e, _ := shop(t, 1, "roles.yaml", "old: {hosts: 'label.a:b'}")
		apply := "apply --detach " + e.folder
		e.file("site/hosts.yaml", "Dev/h00: {labels: {debug: 'yes'}}")
		e.ok(apply)
		e.file("site/hosts.yaml", hosts)
		e.remove("roles.yaml")
		e.ok(apply)
		removal := e.newestRevision()
		e.edit("muster.yaml", "hello", "hi")
		e.ok(apply)

		e.ok("revert --yes --detach " + removal)
		e.prints("plan --detailed-exitcode "+e.folder, exitDifferences, `labels: {"debug":"yes"} -> {}`, "- role old")
		e.ok(apply + " --override " + removal)
		e.ok("host label Dev/h00 debug=yes --detach")
		e.unchanged()
	}
}
