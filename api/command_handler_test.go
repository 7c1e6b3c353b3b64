package api_test

import (
	"context"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// failCommands makes each open execution fail, with the id of its agent as output.
func (w *waveSite) failCommands() {
	w.Lead()
	for _, e := range state.List[model.ExecutionRow](w.db.Local(), model.OpenExecutions) {
		w.Do(func(tx *state.Tx) error {
			return agents.RecordOutcomes(tx, []agents.ExecutionOutcome{{
				AgentID:   e.AgentID,
				ID:        e.ID,
				Failure:   "exit status 1",
				Output:    "printed by " + e.AgentID,
				Truncated: true,
				Printed:   100_000,
			}}, 1<<20)
		})
	}
}

func TestCommandsAndFakeLiveOutputNeedTheShellPermission(t *testing.T) {
	t.Parallel()
	var w *waveSite
	w = newWaveSite(t, 2, func(c *api.Config) {
		c.LiveOutput = func(context.Context, string, string, string) (out model.LiveOutput, _ error) {
			for name, id := range w.IDs {
				out.Lines = append(out.Lines, model.LiveLines{Host: id, Text: "printed by " + name})
			}

			return out, nil
		}

		c.FullOutput = func(_ context.Context, _, _ string, offset int64) (api.FilePart, error) {
			if offset == 0 {
				return api.FilePart{Data: []byte("printed in full: \x1b s3cret-")}, nil
			} else if offset < 28 {
				return api.FilePart{Data: []byte("of-host caf\xc3")}, nil
			}

			return api.FilePart{Data: []byte("\xa9"), End: true}, nil
		}
	})

	w.user("uma", model.GroupUsers, "acme")
	w.user("audra", model.GroupDeployers, "acme")
	w.user("hugo", model.GroupUsers, "acme/Dev/h00")
	w.join("hugo", model.GroupReadonly, "acme")
	w.write("POST", "/organizations/", `{"name": "rival"}`)
	w.user("rita", model.GroupAdmin, "rival")
	w.write("POST", waveEnv+"/hosts/h00/settings/",
		`{"key": "token", "value": "s3cret-of-host", "schema": {"type": "string", "secret": true}}`)
	const onBoth = `{"action": "command", "q": "name:h0*", "argv": ["login", "--key", "s3cret-default"]}`
	ro := w.write("POST", inAcme+"/rollouts/_start", onBoth)
	if got := w.lastOf("acme").Message; !strings.Contains(got, "Run login on 2 hosts: login --key ") ||
		strings.Contains(got, "s3cret") {
		t.Errorf("the audit record is %q", got)
	}

	w.failCommands()
	for _, c := range []struct {
		who, method, path, body string
		status                  int
		want, not               string
	}{
		{"uma", "GET", ro + "/output", "", 200, "printed by h01", "-"},
		{"uma", "GET", ro + "/live", "", 200, `"Dev/h01"`, "-"},
		{"hugo", "GET", ro + "/output", "", 200, "printed by h00", "h01"},
		{"hugo", "GET", ro + "/output?host=h01", "", 200, `"groups":[]`, "printed"},
		{"hugo", "GET", ro + "/output?host=h00&full=command", "", 200, `x1b ******** café","truncated":true`, "h01"},
		{"hugo", "GET", ro + "/output?host=h01&full=command", "", 404, "no result", "printed"},
		{"hugo", "GET", ro + "/output?host=h00&full=other", "", 404, "no result", "printed"},
		{"hugo", "GET", ro + "/output?full=command", "", 400, "parameter host", "printed"},
		{"audra", "GET", ro + "/output?host=h00&full=command", "", 403, "secrets", "printed"},
		{"hugo", "GET", ro + "/live", "", 200, "printed by h00", "h01"},
		{"hugo", "POST", inAcme + "/rollouts/_start", onBoth, 403, "1 of the 2 hosts", "printed"},
		{"hugo", "PUT", waveEnv + "/hosts/h00/_run", `{"argv": ["id"]}`, 200, "Run id", "printed"},
		{"audra", "GET", ro, "", 200, `"failed":`, "--key"},
		{"audra", "GET", ro + "/hosts/", "", 200, "exit status 1", "--key"},
		{"audra", "GET", ro + "/output", "", 403, "secrets", "printed"},
		{"audra", "GET", ro + "/live", "", 403, "secrets", "printed"},
		{"audra", "POST", inAcme + "/rollouts/_start", onBoth, 403, "shell permission", "printed"},
		{"audra", "PUT", waveEnv + "/hosts/h00/_run", `{"argv": ["id"]}`, 403, "", "printed"},
		{"audra", "PUT", ro + "/_retry", "", 403, "", "printed"},
		{"audra", "POST", workflows,
			`{"name": "j", "hosts": "name:h0*", "steps": [{"run": "id"}]}`,
			403, "shell permission", "printed"},
		{"rita", "GET", ro + "/output", "", 404, "", "printed"},
		{"rita", "GET", ro + "/live", "", 404, "", "printed"},
		{"rita", "GET", strings.Replace(ro, "acme", "rival", 1) + "/output", "", 404, "", "printed"},
		{"rita", "GET", strings.Replace(ro, "acme", "rival", 1) + "/live", "", 404, "", "printed"},
		{"uma", "POST", workflows,
			`{"name": "j", "hosts": "name:h0*", "steps": [{"run": "id"}]}`, 201, "steps", "printed"},
		{"audra", "PUT", workflows + "j/_run", "", 403, "", "printed"},
		{"uma", "PUT", workflows + "j/_run", "", 200, "", "printed"},
		{"uma", "PUT", ro + "/_retry", "", 200, "running", "printed"},
	} {
		if a := w.act(c.who, c.method, c.path, c.body); a.status != c.status || !strings.Contains(a.body, c.want) ||
			(c.not != "-" && strings.Contains(a.body, c.not)) {
			t.Errorf("%s %s as %s: %d %s", c.method, c.path, c.who, a.status, a.body)
		}
	}

	if log := string(model.ToJSON(w.logOf("acme"))); !strings.Contains(log, "rollouts.output.show") ||
		!strings.Contains(log, "rollouts.live.show") {
		t.Error("the audit log lacks that others have read the output")
	}
}

func TestCommandBeginsOnlyWhileItsAuthorHasTheRight(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 1)
	w.user("uma", model.GroupUsers, "acme")
	w.user("tom", model.GroupUsers, "acme")
	const command = `{"argv": ["id"]}`
	kept := w.act("uma", "PUT", waveEnv+"/hosts/h00/_run", command).header.Get(spec.HeaderRollout)
	lost := w.act("tom", "PUT", waveEnv+"/hosts/h00/_run", command).header.Get(spec.HeaderRollout)
	w.write("DELETE", "/users/tom", "")
	for range 10 {
		_, err := rollout.Runner{Store: w.db, World: rollout.World{}}.Step(t.Context(), state.NewWatchSet())
		w.Must(err)
	}

	if open := state.List[model.ExecutionRow](w.db.Local(), model.OpenExecutions); len(open) != 1 ||
		open[0].Rollout != model.RolloutKey(w.Org, kept) {
		t.Errorf("agents are offered %s", model.ToJSON(open))
	}

	w.play([]exchange{
		{"GET", inAcme + "/rollouts/" + lost + "/hosts/", "", 200, "not run: tom may no longer run commands"},
	})
}

func TestAuditLogHasChecksAndTheCommandsOfWorkflows(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 1)
	for _, c := range []struct{ method, path, body, want string }{
		{"PUT", waveEnv + "/hosts/h00/_run?check=one", `{"argv": ["id"]}`, "; check: one"},
		{"POST", waveEnv + "/settings/?check=two", `{"key": "port", "value": "81"}`, "; check: two"},
		{"POST", workflows, `{"name": "j", "hosts": "name:h0*", "steps": [{"run": "three"}]}`, "three"},
		{"PUT", workflows + "j/_run?check=four", "", "; check: four"},
	} {
		w.write(c.method, c.path, c.body)
		if got := string(model.ToJSON(w.lastOf("acme"))); !strings.Contains(got, c.want) {
			t.Errorf("%s %s is recorded as %s", c.method, c.path, got)
		}
	}
}

func TestSecretsOfAHostWithoutApplicationsAreMasked(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 1)
	w.write("DELETE", waveEnv+"/hosts/h00/applications/web", "")
	w.write("POST", waveEnv+"/hosts/h00/settings/", `{"key": "pw", "value": "open-sesame", "schema": {"secret": true}}`)
	w.write("PUT", waveEnv+"/hosts/h00/_run", `{"argv": ["login", "open-sesame"]}`)
	if got := w.lastOf("acme").Message +
		agents.CleanOutput(w.db.Local(), w.IDs["h00"], " open-sesame"); strings.Contains(got, "sesame") {
		t.Errorf("the audit record and the output are %q", got)
	}
}
