package cli

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	"github.com/mattn/go-runewidth"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// machineFiles are the files of a machine, by path.
type machineFiles map[string]string

func (m machineFiles) ReadFile(_ context.Context, _, path string, _ int64) (api.FilePart, error) {
	text, ok := m[path]
	if !ok {
		return api.FilePart{}, model.Errorf(model.NotFound, "there is no %s", path)
	}

	return api.FilePart{Data: []byte(text), Size: int64(len(text)), End: true}, nil
}

func (machineFiles) Sensor(context.Context, string, string, string) (json.RawMessage, error) {
	return nil, model.Errorf(model.NotFound, "no sensors")
}

func (machineFiles) Preview(_ context.Context, _ string, tasks []model.Task) ([]api.Prediction, error) {
	return make([]api.Prediction, len(tasks)), nil
}

// drifts records what the agent of web1 reports about a resource of the application web.
func (sh *shell) drifts(resourceType, name, expected, observed string) {
	sh.t.Helper()
	err := sh.db.Update(sh.t.Context(), func(tx *state.Tx) error {
		o, err := lookup.OrganizationByName(tx, "acme")
		if err != nil {
			return err
		}

		e, err := lookup.ByName[model.EnvironmentRow](tx, o.ID, "Dev")
		if err != nil {
			return err
		}

		h, err := lookup.HostByName(tx, o.ID, e.ID, "web1")
		if err != nil {
			return err
		}

		return agents.PutDrift(tx, h.ID, model.Origin{Application: "web", Type: resourceType, Name: name},
			json.RawMessage(expected), json.RawMessage(observed))
	})
	if err != nil {
		sh.t.Fatal(err)
	}
}

func TestOnlyCommandsForOneHostShowErrorsThatMayContainSecrets(t *testing.T) {
	t.Parallel()
	sh := newShellWith(t, machineFiles{}).seed()
	sh.ok("app edit web --upload motd=" + sh.file("motd.ftl", "${pass}\n") + " --detach")
	sh.ok("setting set pass -f " + sh.file("secret.yaml", "value: tr0ub4dor\nschema: {type: string, secret: true}") +
		" --detach")
	stop := sh.agent("")
	sh.ok("app install web web1")
	stop()
	for _, key := range []string{"error", "unhealthy"} {
		sh.drifts("services", "nginx", `{"`+key+`":""}`, `{"`+key+`":"it printed this"}`)
		for line, want := range map[string]string{
			"drift list web1": "it printed this",
			"drift show web1 applications/web/services/nginx": "it printed this",
			"drift list": agents.HiddenOutput,
		} {
			if got := sh.ok(line); !strings.Contains(got, want) {
				t.Errorf("%s: want %q in\n%s", line, want, got)
			}
		}
	}
}

// Drift is shown in words and with a diff of the file, and so is the dry run of its repair. Secrets are not shown.
func TestDriftIsReadable(t *testing.T) {
	t.Parallel()
	machine := machineFiles{"/etc/motd": "hello you\nsecond\nthird line\n"}
	sh := newShellWith(t, machine).seed()
	sh.ok("app edit web --upload motd=" + sh.file("motd.ftl", "hello ${greeting!}\nsecond\n") + " --detach")
	sh.ok("setting set greeting world --detach")
	stop := sh.agent("")
	sh.ok("app install web web1")
	stop()
	sh.drifts("files", "motd", `{"content":"sha256:1f","mode":"0644"}`,
		`{"content":"sha256:2e","mode":"0600","linesAdded":2,"linesRemoved":1}`)
	sh.drifts("services", "nginx", `{"running":true}`, `{"running":false}`)
	const diff = "\n-hello world\n+hello you\n second\n+third line\n"
	for _, line := range []string{"drift list web1 --diff", "drift show web1 applications/web/files/motd"} {
		got := sh.ok(line)
		if !strings.Contains(got, "/etc/motd: content differs (+2 −1), mode 0600 instead of 0644") ||
			!strings.Contains(got, diff) || strings.Contains(got, "sha256") || widest(got) > textWidth {
			t.Errorf("muster %s:\n%s", line, got)
		}
	}

	if got := sh.ok("drift list web1"); !strings.Contains(got, "service nginx: stopped instead of running") {
		t.Errorf("the list:\n%s", got)
	}

	if _, hint, _ := sh.run("drift list web1"); !strings.Contains(hint, "muster drift reapply web1") {
		t.Errorf("the hint: %s", hint)
	}

	if got := sh.ok("drift list web1 -o json"); !strings.Contains(got, `"sha256:1f"`) {
		t.Errorf("the documents: %s", got)
	}

	for line, want := range map[string]string{
		"host reapply web1 web motd --dry-run":         "content differs (+2 −1), mode 0600 instead of 0644\n     --- /etc/motd",
		"host reapply web1 --dry-run":                  "on the machine: stopped instead of running",
		"host service update web1 web nginx --dry-run": "on the machine: stopped instead of running",
	} {
		if got := sh.ok(line); !strings.Contains(got, want) || strings.Contains(got, "masked secrets") {
			t.Errorf("muster %s:\n%s", line, got)
		}
	}

	for _, line := range []string{
		"events", "events -o json", "drift list web1 -o json", "drift show web1 -o json",
	} {
		if got := sh.ok(line); !strings.Contains(got, "/etc/motd: content differs (+2 −1), mode 0600 instead of 0644") ||
			!strings.Contains(got, "DRIFTED") {
			t.Errorf("muster %s:\n%s", line, got)
		}
	}

	if got := sh.ok("drift show web1"); !strings.HasPrefix(got, "STATUS  drifted\nREASON  ") ||
		strings.Contains(got, "DRIFTED") {
		t.Errorf("muster drift show:\n%s", got)
	}

	// Readers see no content.
	pw := sh.file("ray", "ray's password")
	sh.ok("user create ray --new-password-file " + pw)
	sh.ok("group add readonly ray")
	sh.env["MUSTER_USER"] = "ray"
	sh.env["MUSTER_PASSWORD_FILE"] = pw
	if got := sh.ok("drift list web1 --diff"); !strings.Contains(got, "content differs (+2 −1), mode") ||
		strings.Contains(got, "third") {
		t.Errorf("a reader sees:\n%s", got)
	}

	// Secrets are masked.
	sh.env["MUSTER_PASSWORD_FILE"] = sh.file("pw", "correct horse\n")
	sh.env["MUSTER_USER"] = "admin"
	sh.ok("setting delete greeting --detach")
	sh.ok("setting set greeting -f " + sh.file("secret.yaml", "value: hunter2\nschema: {type: string, secret: true}") +
		" --detach")
	machine["/etc/motd"] = "hello hunter1\nsecond\n"
	for _, line := range []string{
		"drift list web1 --diff",
		"drift show web1 applications/web/files/motd",
		"host reapply web1 web motd --dry-run",
		"host show web1",
	} {
		if got := sh.ok(line); strings.Contains(got, "hunter") ||
			(!strings.Contains(got, "hello ********") && line != "host show web1") {
			t.Errorf("muster %s shows a secret, or no diff:\n%s", line, got)
		}
	}

	expectPrinted(sh, "drift list web1 --diff --show-secrets", "+hello hunter1")
	expectPrinted(sh, "drift show web1 applications/web/files/motd --show-secrets", "+hello hunter1")
}

func TestDryRunOfRepairShowsWhatIsNotApplied(t *testing.T) {
	t.Parallel()
	sh := newShellWith(t, machineFiles{"/etc/motd": "hello world\n"}).seed()
	sh.ok("app edit web --upload motd=" + sh.file("motd.ftl", "hello ${greeting!}\n") + " --detach")
	sh.ok("setting set greeting world --detach")
	stop := sh.agent("")
	sh.ok("app install web web1")
	stop()
	sh.ok("setting set greeting moon --no-handlers --detach")
	for _, line := range []string{"host reapply web1 --dry-run", "host reapply web1 web motd --dry-run"} {
		if got := sh.ok(line); !strings.Contains(got, "-hello world\n     +hello moon\n") {
			t.Errorf("muster %s:\n%s", line, got)
		}
	}
}

func TestDriftOfManyHostsNamesTheFirstCauses(t *testing.T) {
	const id = "applications/web/files/site"
	var single []model.DriftGroup
	for _, host := range []string{"a", "b", "c", "d"} {
		causes := []*model.DriftDifference{{Cause: "login on " + host}}
		single = append(single, model.DriftGroup{
			ID:          "Dev/" + host + "/" + id,
			Environment: "Dev",
			Host:        host,
			Differences: causes,
		})
	}

	text := driftText([]model.DriftGroup{{ID: id}}, single)
	if !strings.Contains(text, "likely cause on Dev/b: login on b") || strings.Contains(text, "login on d") {
		t.Error(text)
	}
}

// widest returns the width of the longest line.
func widest(text string) (most int) {
	for line := range strings.Lines(text) {
		most = max(most, runewidth.StringWidth(strings.TrimSuffix(line, "\n")))
	}

	return most
}
