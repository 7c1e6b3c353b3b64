package cli

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

func TestDryRun(t *testing.T) {
	sh := newShell(t).seed()
	before := sh.ok("setting list --env Dev -o json") + sh.ok("host list --env Dev -o json")
	for _, c := range []struct{ line, want string }{
		{"setting set port 8080 --env Dev --dry-run",
			"Nothing was done.\n1 setting would be created.\n"},
		{"host create web9 --env Dev --dry-run", "1 host would be created.\n"},
		{"host delete web1 --env Dev --dry-run", ""},
		{"cluster key rotate --gossip --dry-run", "Nothing was done.\n"},
	} {
		out, errs, code := sh.run(c.line)
		if c.want != "" && (code != 0 || !strings.Contains(out, c.want)) {
			t.Errorf("muster %s: %d %q %q", c.line, code, out, errs)
		}
	}

	var plan model.Plan
	if err := json.Unmarshal([]byte(sh.ok("env create Lab --dry-run -o json")), &plan); err != nil ||
		!plan.DryRun || len(plan.Objects) != 1 {
		t.Errorf("a plan as JSON: %+v %v", plan, err)
	}

	if after := sh.ok("setting list --env Dev -o json") + sh.ok("host list --env Dev -o json"); after != before {
		t.Errorf("a dry run changed something: %s, before %s", after, before)
	}

	if _, errs, code := sh.run("env create Dev --dry-run"); code != exitConflict ||
		!strings.Contains(errs, "already") {
		t.Errorf("what would be refused: %d %q", code, errs)
	}

	sh.expect("host show web1 --dry-run", exitUsage, "unknown flag")
}

func TestWritePlan(t *testing.T) {
	p := model.Plan{
		DryRun:                 true,
		Count:                  3,
		LeftOut:                2,
		NoAccessToAllResources: true,
		Objects:                []model.PlanObjects{{Kind: "setting.updated", Count: 1}},
		Hosts: []model.PlanHost{{
			Environment: "Dev",
			Host:        "web1",
			Machine:     []model.PlanTask{{Description: "Render file ks", Diff: "--- /dev/null\n"}},
			Changes: []model.PlanChange{{
				OrderNum:    4,
				Description: "Run\x1b[2J",
				Tasks: []model.PlanTask{
					{Description: "Update file a", Diff: "--- a/x\n+++ b/x\n"},
					{OrderNum: 1, Description: "Restart", Error: "no", Note: "binary"}},
			}},
		}},
	}

	p.Groups = []model.PlanGroup{{Hosts: []string{"Dev/web1"}, Changes: p.Hosts[0].Changes}}
	var b strings.Builder
	writePlan(&b, &p)
	want := "1 setting would be updated.\n3 hosts would receive changes.\n\nDev/web1: " +
		"for its machine, before there is one\n  1. Render file ks\n     --- /dev/null\n\nDev/web1: Run [2J\n" +
		"  1. Update file a\n" +
		"     --- a/x\n     +++ b/x\n  2. Restart\n     would fail: no\n     binary\n\nand 2 more hosts\n\n" +
		"and hosts that you may not read\n"
	if b.String() != want {
		t.Errorf("%q\nwant\n%q", b.String(), want)
	}
}

func TestPlanShowsEqualStepsOnceWhenAFileDiffers(t *testing.T) {
	p := model.Plan{Count: 2}
	for _, host := range []string{"a", "b"} {
		tasks := []model.PlanTask{
			{Description: "Update motd", Diff: "+hello\n"},
			{OrderNum: 1, Description: "Update site", Diff: "+" + host + "\n"},
		}

		p.Groups = append(p.Groups, model.PlanGroup{
			Hosts:   []string{host},
			Changes: []model.PlanChange{{Description: "Install", Tasks: tasks}},
		})
	}

	var b strings.Builder
	writePlanHosts(&b, &p)
	want := "\na, b: Install (the same on 2 hosts)\n  1. Update motd\n     +hello\n  2. Update site\n    on a:\n" +
		"     +a\n    on b:\n     +b\n"
	if !strings.HasSuffix(b.String(), want) {
		t.Errorf("%s\nwant%s", &b, want)
	}
}

func TestPlanNamesNoTables(t *testing.T) {
	var b strings.Builder
	writePlan(&b, &model.Plan{Objects: []model.PlanObjects{{Kind: "machinework.created", Count: 1}}})
	if !strings.Contains(b.String(), "1 machine operation would be created.") {
		t.Error(b.String())
	}
}

// planIn returns the flag at the end of a plan.
func planIn(t *testing.T, output string) string {
	t.Helper()
	_, id, ok := strings.Cut(output, "\nTo do exactly this or nothing: --plan ")
	if !ok {
		t.Fatalf("the plan has no id: %s", output)
	}

	return " --plan " + strings.TrimSpace(id)
}

func TestCommandDoesExactlyItsPlanOrNamesTheHostsThatDiffer(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	for _, line := range []string{
		"setting set port 81 --env Dev --detach",
		"setting set port 82 -l app:web --detach",
		"host reapply Dev/h01 --detach",
		"secret set greeting --generate --host Dev/h01 --detach",
	} {
		plan := planIn(t, e.ok(line+" --dry-run"))
		e.ok("api PUT organizations/{org}/applications/web/files/motd --field mode=600")
		e.expect(line+plan, exitConflict, "plan again")
		e.ok("api PUT organizations/{org}/applications/web/files/motd --field mode=644")
		site.Settle()
		if _, errs, code := e.run(line + plan); code != exitDone || strings.Contains(errs, "no effect") {
			t.Errorf("muster %s: %d %s", line, code, errs)
		}

		site.Settle()
	}

	plan := planIn(t, e.ok("env create Lab --dry-run"))
	e.expect("env list"+plan, exitUsage, "unknown flag --plan")
	e.expect("env create Lab --plan 9f2c", exitFailed, "is not the id of a plan")
	e.expect("cluster key rotate --gossip"+plan, exitUsage, "--plan")
}

func TestActionOnASelectionStopsForAnEditUntilItsNewPlanIsAccepted(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2, "applications/extra.yaml", "format: 2\nfiles: [{name: x, path: /x, content: reviewed}]\n")
	e.ok("app install extra -l app:web --batch 1 --detach")
	site.Lead()
	e.edit("applications/extra.yaml", "reviewed", "edited")
	e.ok("apply " + e.folder + " --detach")
	site.Settle()
	site.ExpectFiles("h01")
	e.expect("rollout resume --detach", exitConflict, "Dev/h01")
	e.ok("rollout resume --detach" + planIn(t, e.ok("rollout resume --dry-run")))
	site.Settle()
	site.ExpectFiles("h01", "edited")
}

func TestPlanOfASiteDoesNotUndoALaterEdit(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1)
	e.edit("applications/web.yaml", "v1", "v2")
	apply := "apply " + e.folder + " --detach"
	plan := planIn(t, e.ok(apply+" --dry-run"))
	e.edit("applications/web.yaml", "v2", "v3")
	e.ok(apply)
	e.edit("applications/web.yaml", "v3", "v2")
	e.expect(apply+plan, exitConflict, "the plan has changed")
}

func TestMergeAppliesWhatThePullRequestShowedWithAnotherKey(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2, "applications/old.yaml", "format: 2\n")
	keyFile := func(name string) string {
		return " --api-key-file " + e.file(name, e.ok("api-key create "+name+" --group admin -o jsonpath={.token}"))
	}
	review := "plan -o markdown " + e.folder + keyFile("review")
	merge := "apply " + e.folder + keyFile("merge") + " --detach"
	empty := planIn(t, e.ok(review))
	e.ok(merge + empty)

	if err := os.Remove(e.folder + "/applications/old.yaml"); err != nil {
		t.Fatal(err)
	}

	e.writeSite("applications/new.yaml",
		"format: 2\nparameters: [{key: pw, generate: 16}]\nfiles: [{name: x, path: /x, content: '${pw}'}]\n")
	e.edit("muster.yaml", "[web]", "[web, new]")
	e.edit("applications/web.yaml", "v1", "v2")
	e.expect(merge+empty, exitConflict, "another request")
	plan := planIn(t, e.ok(review))
	if again := planIn(t, e.ok(merge+" --dry-run")); again != plan {
		t.Errorf("diff has%s, and apply has%s", plan, again)
	}

	e.expect(merge+" --only applications"+plan, exitConflict, "another request")

	e.ok("setting set greeting own --host Dev/h01 --detach")
	e.expect(merge+plan, exitConflict, "plan again")

	e.ok("setting delete greeting --host Dev/h01 --detach")
	e.ok("setting set unrelated 1 --env Dev --detach")
	site.Advance(3 * 24 * time.Hour)
	site.Settle()
	e.ok("org rotate-keys acme")
	if _, errs, code := e.run(merge + plan); code != exitDone || strings.Contains(errs, "no effect") {
		t.Fatalf("after unrelated edits: %d %s", code, errs)
	}

	site.Settle()
	site.ExpectFiles("h01", "hello v2 80")
	e.expect("app show old", exitFailed, "")
}

func TestDryRunFailsIfItsActionWouldFailOnAHost(t *testing.T) {
	plan := model.Plan{
		Selected: []string{"Dev/web1", "Dev/web2"},
		Refused:  []model.PlanGroup{{Reason: "the machine does not allow patch", Hosts: []string{"Dev/web2"}}},
	}
	for _, form := range []string{"", "json", "name"} {
		var out strings.Builder
		s := &session{out: output.Printer{W: &out, Format: form}}
		err := s.printPlan(&client.PlanError{Plan: plan, Raw: model.ToJSON(plan)})
		if err == nil || !strings.Contains(err.Error(), "would fail on Dev/web2") || !strings.Contains(out.String(), "web1") {
			t.Errorf("-o %q: got the error %v after the output %q", form, err, out.String())
		}
	}
}
