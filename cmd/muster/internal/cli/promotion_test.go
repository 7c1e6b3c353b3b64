package cli

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/coretest"
)

const stagedSite = `site: shop
organization: acme
settings:
  greeting: hello
environments:
  Dev:
    settings: {port: 80}
  Alpha:
    promoteFrom: Dev
    settings: {port: 443}
`

// stagedShop returns a site in Git whose environment Alpha, with the hosts h00 and h01, is promoted from Dev, with the
// host h02. Both run the returned commit. Alpha sorts before its source.
func stagedShop(t *testing.T) (e exported, hosts *coretest.Site, commit string) {
	t.Helper()
	e = newShell(t).writeSite("muster.yaml", stagedSite)
	e.git("init", "-b", "main")
	commit = e.commit("Add the site")
	e.ok("apply " + e.folder + " --detach")
	e.ok("promote Alpha --yes --detach")

	world := &coretest.World{T: t, DB: e.db}
	world.Org, world.Env = e.ids()
	hosts = world.EnrollHosts(3)
	e.ok("host move Dev/h00 Alpha --detach")
	e.ok("host move Dev/h01 Alpha --detach")
	hosts.Settle()
	hosts.ExpectFiles("h00", "hello v1 443")
	return e, hosts, commit
}

func TestPromotionNamesItsHostsThatOverrideTheSite(t *testing.T) {
	t.Parallel()
	e, hosts, _ := stagedShop(t)
	for _, host := range []string{"Alpha/h01", "Dev/h02"} {
		e.expectWhile(hosts.Settle, "setting set greeting pinned --host "+host, exitDone, "")
	}

	e.edit("muster.yaml", "hello", "second")
	e.expectWhile(hosts.Settle, "apply "+e.folder, exitDone, "")
	second := e.newestRevision()
	e.edit("muster.yaml", "second", "third")
	e.expectWhile(hosts.Settle, "apply "+e.folder, exitDone, "")

	const want = "Left alone:\n" + `  Alpha/h01  greeting is set to "pinned" on this host, which overrides the site's `
	e.expectWhile(hosts.Settle, "promote Alpha --yes --to "+second, exitDone, want+`"second"`)
	e.expectWhile(hosts.Settle, "promote Alpha --yes", exitDone, want+`"third"`)
	e.prints("promote Alpha --dry-run", exitDone, want+`"third"`)
}

func TestPromotionHotfixAndRevertFromGit(t *testing.T) {
	t.Parallel()
	e, hosts, running := stagedShop(t)
	apply := "apply " + e.folder
	e.edit("applications/web.yaml", "v1", "http2")
	first := e.commit("Enable HTTP/2")
	output := e.expectWhile(hosts.Settle, apply, exitDone,
		"Dev    released to 1 host\nAlpha  waiting for promotion: muster promote Alpha\n")
	heading := regexp.MustCompile(`(?m)^Revision ` + e.newestRevision() + ` \(` + first[:7] + `, [^<>]+\): Enable HTTP/2$`)
	if !heading.MatchString(output) {
		t.Errorf("apply prints %q, want a line that matches %s", output, heading)
	}

	e.ok("plan --detailed-exitcode " + e.folder)
	expectPrinted(e.shell, "promote", running[:7], "Waiting for promotion to Alpha:", "Enable HTTP/2")
	expectPrinted(e.shell, "promote Alpha --diff", "+${greeting} http2 ${port}")

	e.git("switch", "-c", "hotfix", running)
	e.edit("applications/web.yaml", "${port}\n", "${port} limit\n")
	fixCommit := e.commit("Raise the upload limit")
	e.expectWhile(hosts.Settle, apply+" --hotfix Alpha", exitDone, "Alpha  released to 2 hosts\n")
	e.expectWhile(hosts.Settle, apply+" --hotfix Alpha", exitDone, "Alpha has this hotfix already")
	fix := e.newestRevision()
	expectPrinted(e.shell, "revision show "+fix, "hotfix", "Alpha", fixCommit, "Raise the upload limit")

	e.git("switch", "main")
	e.expect("promote Alpha --yes --detach", exitConflict, "--override "+fix)
	e.git("merge", "-X", "ours", "hotfix", "-m", "Merge")
	e.edit("applications/web.yaml", "${port}\n", "${port} limit\n")
	merge := e.commit("Merge branch 'hotfix'")
	e.expectWhile(hosts.Settle, apply, exitDone, "Alpha  waiting for promotion")
	tuesday := e.db.Local().Now()

	e.asks = true
	e.expect("promote Alpha --detach", exitUsage, "--yes")
	e.asks = false
	hosts.SetOnline("h01", false)
	e.expectWhile(hosts.Settle, "promote Alpha --canary h00 --yes", exitWaitOver,
		"Alpha  released to 1 host; h01 will catch up\n")
	expectPrinted(e.shell, "promote -o json", merge)

	e.expectWhile(hosts.Settle, "revert --env Alpha --yes --to "+tuesday.Format(time.RFC3339Nano), exitDone,
		"Return Alpha to revision "+fix)
	expectPrinted(e.shell, "promote", fixCommit[:7])
	hosts.SetOnline("h01", true)
	hosts.Settle()
	hosts.ExpectFiles("h01", "hello v1 443", "hello v1 443 limit")
	hosts.ExpectFiles("h00", "hello v1 443", "hello v1 443 limit", "hello http2 443 limit", "hello v1 443 limit")
	hosts.ExpectFiles("h02", "hello http2 80", "hello http2 80 limit")
}

func (sh *shell) newestRevision() string {
	sh.t.Helper()
	return strings.TrimSpace(sh.ok("revision list --limit 1 -o name"))
}

func TestHotfixSendsOnlyItsOwnEdits(t *testing.T) {
	t.Parallel()
	e, hosts, _ := stagedShop(t)
	hotfix := "apply " + e.folder + " --hotfix Alpha --detach"
	e.edit("applications/web.yaml", "v1", "v2")
	e.commit("Edit the template")
	e.ok("apply " + e.folder + " --detach")
	e.ok("setting set port 8443 --env Alpha --detach")
	hosts.Settle()
	e.expect(hotfix, exitConflict, "has no edits since commit")

	// The branch has the unpromoted template, and lacks the manual edit of the port.
	e.edit("muster.yaml", "hello", "hi")
	e.commit("Shorten the greeting")
	e.expect(hotfix, exitDone, "warning: Alpha differs from this checkout")
	hosts.Settle()
	hosts.ExpectFiles("h00", "hello v1 443", "hello v1 8443", "hi v1 8443")
	e.expect(hotfix, exitConflict, "setting port of environment Alpha")
	e.expect(hotfix, exitConflict, "application web")
	e.expectGreeting("hello")

	e.edit("applications/web.yaml", "v2", "v3")
	e.expect(hotfix, exitConflict, "Alpha has another version of application web")
	e.git("checkout", ".")
	e.edit("muster.yaml", "443", "444")
	e.expect(hotfix, exitConflict, "Alpha has another version of setting port of environment Alpha")
	e.expect("apply "+e.folder+" --hotfix Dev --detach", exitConflict, "has no promoteFrom")
	e.expect("apply "+e.copyTo("copy").withoutGit().folder+" --hotfix Alpha --detach", exitUsage, "needs a site in Git")
}

func TestHotfixNeverOmitsADeletion(t *testing.T) {
	t.Parallel()
	e, hosts, _ := stagedShop(t)
	hotfix := "apply " + e.folder + " --hotfix Alpha --detach"
	e.edit("muster.yaml", "{port: 443}", "{port: 443, greeting: hi}")
	e.commit("Greet Alpha")
	e.ok(hotfix)
	hosts.Settle()

	// The site's record does not have the setting, because a hotfix has created it.
	e.edit("muster.yaml", "{port: 443, greeting: hi}", "{port: 444}")
	e.commit("Change the port and drop the greeting")
	e.ok(hotfix)
	hosts.Settle()
	hosts.ExpectFiles("h00", "hello v1 443", "hi v1 443", "hello v1 444")
	e.expect(hotfix, exitDone, "Alpha has this hotfix already")
}

func TestOnlyADeployerCanDeclareAHotfixMerged(t *testing.T) {
	t.Parallel()
	e, hosts, running := stagedShop(t)
	apply := "apply " + e.folder
	e.git("switch", "-c", "hotfix", running)
	e.edit("applications/web.yaml", "v1", "fixed")
	e.commit("Fix")
	e.expectWhile(hosts.Settle, apply+" --hotfix Alpha", exitDone, "")

	e.git("switch", "main")
	e.git("merge", "-s", "ours", "--no-ff", "hotfix", "-m", "Drop the fix")
	e.newUser("eve", "authors").ok(apply + " --detach")
	e.expect("promote Alpha --yes --detach", exitConflict, "this would replace hotfix")

	e.git("commit", "--allow-empty", "-m", "Agree")
	e.ok(apply + " --detach")
	e.ok("promote Alpha --yes --detach")
}

func TestHotfixMustBeCommitted(t *testing.T) {
	t.Parallel()
	e, _, _ := stagedShop(t)
	hotfix := "apply " + e.folder + " --hotfix Alpha --detach"
	e.edit("muster.yaml", "hello", "hi")
	e.ok(hotfix + " --dry-run")
	e.expect(hotfix, exitConflict, "commit them")
}

func TestHotfixDoesNotClaimToHaveRotatedASecret(t *testing.T) {
	t.Parallel()
	e, hosts, _ := stagedShop(t)
	e.env["WORD"] = "first secret"
	e.edit("muster.yaml", "greeting: hello", "greeting: hello\n  word: !env WORD")
	e.commit("Add a secret")
	e.ok("apply " + e.folder + " --detach")
	hosts.Settle()
	e.ok("promote Alpha --yes --detach")

	hotfix := "apply " + e.folder + " --hotfix Alpha --detach"
	e.expect(hotfix, exitDone, "Alpha has this hotfix already")
	e.env["WORD"] = "second secret"
	e.expect(hotfix, exitConflict, "setting word of")
}

func TestHotfixThatRevertsACanceledOneRepairsItsCanary(t *testing.T) {
	t.Parallel()
	e, hosts, _ := stagedShop(t)
	hotfix := "apply " + e.folder + " --hotfix Alpha --detach"
	e.edit("muster.yaml", "hello", "broken")
	e.commit("Break the greeting")
	e.ok(hotfix + " --canary h00")
	hosts.Settle()
	e.ok("rollout cancel --detach")

	e.edit("muster.yaml", "broken", "hello")
	e.commit("Restore the greeting")
	e.expectWhile(hosts.Settle, strings.TrimSuffix(hotfix, " --detach")+" --no-repair", exitTasksFailed,
		"is still on Alpha/h00; next: muster revert "+e.newestRollout())
	e.ok(hotfix)
	hosts.Settle()
	hosts.ExpectFiles("h00", "hello v1 443", "broken v1 443", "hello v1 443")
	e.expect(hotfix, exitDone, "Alpha has this hotfix already")
}

func (e exported) withoutGit() exported {
	e.remove(".git")
	return e
}

func TestUnfinishedPromotionIsNamed(t *testing.T) {
	t.Parallel()
	e, hosts, _ := stagedShop(t)
	e.edit("muster.yaml", "hello", "broken")
	commit := e.commit("Break the greeting")
	e.ok("apply " + e.folder + " --detach")
	hosts.Settle()
	e.ok("promote Alpha --canary h00 --yes --override " + e.newestRevision() + " --detach")
	hosts.Settle()
	expectPrinted(e.shell, "promote", "Unfinished in Alpha: Promote", "stopped", "commit "+commit[:7])
	hosts.Failing = []string{"h00"}
	e.expectWhile(hosts.Settle, "promote Alpha --yes", exitTasksFailed, "Alpha/h00  retry")
	hosts.Failing = nil
	expectPrinted(e.shell, "rollout cancel --detach", "the next promotion is refused")

	e.edit("muster.yaml", "broken", "hi")
	e.commit("Correct the greeting")
	e.ok("apply " + e.folder + " --detach")
	hosts.Settle()
	hosts.SetOnline("h01", false)
	e.ok("promote Alpha --yes --detach")
	hosts.Settle()
	expectPrinted(e.shell, "promote", "Unfinished in Alpha: Promote")
	e.expect("promote Alpha --yes", exitWaitOver, "not applied yet on Alpha/h01")

	hosts.SetOnline("h01", true)
	hosts.Settle()
	e.expect("promote Alpha --yes", exitDone, "Nothing to promote to Alpha")
	if listed := e.ok("promote"); strings.Contains(listed, "Unfinished") {
		t.Errorf("promote prints %q after the rollout has succeeded", listed)
	}
}

func TestApplyDoesNotWaitForAPausedPromotion(t *testing.T) {
	t.Parallel()
	e, hosts, _ := stagedShop(t)
	e.ok("setting set greeting hi --detach")
	hosts.Settle()
	e.ok("promote Alpha --batch 1 --yes --detach")
	e.ok("rollout pause " + strings.Fields(e.ok("rollout list --state open -o name"))[0])

	e.edit("applications/web.yaml", "v1", "v2")
	e.commit("Edit the template")
	e.expectWhile(hosts.Settle, "apply "+e.folder, exitDone, "Alpha  waiting for promotion")
}

func TestPromoteFromIsExportedAndCanBeRemoved(t *testing.T) {
	t.Parallel()
	e, _, _ := stagedShop(t)
	site := exported{e.shell, e.dir + "/exported"}
	e.ok("export " + site.folder)
	e.ok("plan --take-over --detailed-exitcode " + site.folder)
	site.edit("muster.yaml", "promoteFrom: Dev", "description: direct")
	e.expect("plan --take-over --detailed-exitcode "+site.folder, exitDifferences, "")

	e.ok("export " + e.dir + "/layout")
	e.ok("apply --detach --org copy " + e.dir + "/layout")
	expectPrinted(e.shell, "promote --org copy", "Alpha")

	if _, stderr, code := e.runArgs("env", "edit", "Alpha", "--promote-from", ""); code != exitDone {
		t.Fatalf("exit %d, %s", code, stderr)
	}

	expectPrinted(e.shell, "promote", "every environment receives changes directly")
}

func TestPastTimesAreParsedInTheLocalZone(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 3, 3, 8, 0, 0, 0, time.FixedZone("", 3600)) // a Tuesday
	for text, want := range map[string]string{
		"tue 09:00":              "2026-02-24T08:00:00Z",
		"Tuesday 07:30":          "2026-03-03T06:30:00Z",
		"mon 09:00":              "2026-03-02T08:00:00Z",
		"09:00":                  "2026-03-02T08:00:00Z",
		"yesterday 23:00":        "2026-03-02T22:00:00Z",
		"2026-01-31 12:00":       "2026-01-31T11:00:00Z",
		"2026-01-31T12:00:00.5Z": "2026-01-31T12:00:00.5Z",
		"2h":                     "2026-03-03T05:00:00Z",
		"today 09:00":            "",
		"soon":                   "",
	} {
		got, err := parsePastTime(text, now)
		if (err != nil) != (want == "") || (err == nil && got.UTC().Format(time.RFC3339Nano) != want) {
			t.Errorf("%s: got %v, %v, want %s", text, got, err, want)
		}
	}
}

func TestPromotionShowsTheWavesOfItsEnvironment(t *testing.T) {
	t.Parallel()
	e, hosts, _ := stagedShop(t)
	e.edit("muster.yaml", "promoteFrom: Dev\n", "promoteFrom: Dev\n    waves: {batch: 1}\n")
	e.edit("applications/web.yaml", "v1", "v2")
	e.commit("Release v2")
	e.expectWhile(hosts.Settle, "apply "+e.folder, exitDone, "waiting for promotion")

	expectPrinted(e.shell, "promote Alpha --canary h00 --dry-run", "first h00, then one host at a time\n")
	e.ok("promote Alpha --canary h00 --yes --detach")
	expectPrinted(e.shell, "rollout show", "first Alpha/h00, then one host at a time\n")
}
