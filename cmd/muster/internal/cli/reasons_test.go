package cli

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

// answering returns a shell whose server answers each path that ends in a key with its value.
func answering(t *testing.T, answers map[string]string) *shell {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		for end, text := range answers {
			if strings.HasSuffix(strings.TrimSuffix(r.URL.Path, "/"), end) {
				_, _ = io.WriteString(w, text)
				return
			}
		}

		w.WriteHeader(http.StatusNotFound)
	}))

	t.Cleanup(server.Close)
	sh := &shell{t: t, dir: t.TempDir()}
	sh.env = map[string]string{
		"MUSTER_USER":          "u",
		"MUSTER_PASSWORD_FILE": sh.file("pw", "x"),
		"XDG_CONFIG_HOME":      sh.dir,
		"MUSTER_SERVER":        server.URL + "/api",
		"MUSTER_ORG":           "o",
	}

	return sh
}

func TestClusterStatusWarnsOfBrokerThatDoesNotWork(t *testing.T) {
	sh := answering(t, map[string]string{"/cluster": `{"node": "n1", "leader": "n1", "healthy": false, "warnings": ["the broker r:5672 has accepted no messages since 9:00: free memory"],
		"members": [{"name": "n1", "voter": true, "healthy": true}]}`})
	_, errs, code := sh.run("cluster status")
	if code != exitTasksFailed ||
		!strings.Contains(errs, "warning: the broker r:5672 has accepted no messages since 9:00: free memory") {
		t.Errorf("exit status %d, %s", code, errs)
	}
}

func TestFailedHostShowsErrorAndNextCommand(t *testing.T) {
	sh := answering(t, map[string]string{
		"/hosts/web 1": `{"name": "web 1", "environment": "e", "organization": "o", "state": "ERROR", "reason": "change 7 failed (Install nginx)", "failedChanges": [7]}`,
		"/changes/7":   `{"orderNum": 7, "tasks": [{"orderNum": 0, "status": "OK"}, {"orderNum": 1, "description": "Install package nginx", "status": "ERROR", "error": "no such package"}]}`,
		"/o/hosts":     `{"items": [{"status": "failed"}]}`,
		"/o/revisions": `{"items": []}`,
		"/hosts/drift": `{"name": "drift", "environment": "e", "organization": "o", "state": "ERROR", "reason": "/etc/motd has drifted"}`,
	})

	for host, want := range map[string][]string{
		"web 1": {
			"change 7 failed (Install nginx)",
			"change 7, task 1, Install package nginx: no such package",
			"muster rollout retry --host 'web 1' --env e --org o",
		},
		"drift": {"/etc/motd has drifted", "muster drift list drift --env e --org o"},
	} {
		out, errs, code := sh.runArgs("host", "show", "--env", "e", host)
		for _, text := range want {
			if code != exitDone || !strings.Contains(out+errs, text) {
				t.Errorf("%s: exit status %d, %s%s; want %q", host, code, out, errs, text)
			}
		}
	}
}

func TestSkippedTasksAreCountedApartFromTheFailure(t *testing.T) {
	sh := answering(t, map[string]string{
		"/o/hosts":     `{"items": [{"status": "failed"}]}`,
		"/o/revisions": `{"items": []}`,
		"/hosts/h":     `{"name": "h", "environment": "e", "organization": "o", "state": "ERROR", "failedChanges": [7]}`,
		"/changes/7": `{"orderNum": 7, "tasks": [{"status": "ERROR", "error": "no such package"}` +
			strings.Repeat(`, {"status": "ERROR", "outcome": "skipped", "error": "skipped: an earlier task failed"}`, 9) + `]}`,
	})

	if _, errs, _ := sh.run("host show e/h"); !strings.Contains(errs,
		"no such package\nchange 7: later tasks that were skipped: 9\n") {
		t.Error(errs)
	}
}

func TestInterruptedWaitSaysWhatItWaitedFor(t *testing.T) {
	const offline = "agent offline since 9:00"
	ctx, interrupt := context.WithCancel(t.Context())
	asked := 0
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked++
		if asked > 2 { // the first finds the host, and the second is the first response of the wait
			interrupt()
		}

		_, _ = io.WriteString(w, `{"uuid": "1", "organization": "o", "state": "running", `+
			`"reasons": [{"state": "running", "message": "`+offline+`"}]}`)
	}))
	defer server.Close()

	sh := answering(t, nil)
	sh.env["MUSTER_SERVER"] = server.URL + "/api"
	root := Root("dev", func(k string) string { return sh.env[k] })
	var errs bytes.Buffer
	root.SetErr(&errs)
	root.SetArgs([]string{"rollout", "show", "--host", "e/web1", "--follow"})
	if err := root.ExecuteContext(ctx); err == nil || !strings.Contains(errs.String(), offline) {
		t.Errorf("%v: %s", err, &errs)
	}
}

func TestHostShowSummarizesTheHostAndNamesItsDrift(t *testing.T) {
	t.Parallel()
	e, site := assignedShop(t, 1)
	site.SetOnline("h00", true)
	e.expectWhile(site.Settle, "setting set greeting hi", exitDone, "")
	site.Report("h00", "web", "services/nginx", `{"running": false}`, model.Correction{})
	expectPrinted(e.shell, "host show h00", "ENVIRONMENT   Dev\n", "AGENT         online",
		"service nginx (not working) has drifted",
		"REVISION      "+e.newestRevision()+" (released): Change setting greeting")

	sh := answering(t, map[string]string{
		"/hosts/h":     `{"name": "h", "environment": "e", "organization": "o"}`,
		"/o/hosts":     `{"items": [{"address": "10.0.0.7", "os": "debian 13", "agent": "offline", "agentVersion": "1.2"}]}`,
		"/o/revisions": `{"items": []}`,
	})
	expectPrinted(sh, "host show e/h", "10.0.0.7", "debian 13", "offline, version 1.2")
}
