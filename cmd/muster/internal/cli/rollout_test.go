package cli

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
)

// A command waits for the changes of a write on many hosts, with any node, and the exit status has their result.
func TestWaitForRollout(t *testing.T) {
	const (
		rollouts = `"rollouts": [{"id": "r"}]}`
		pending  = `{"state": "running", "reasons": [{"state": "running"}], ` + rollouts
		well     = `{"state": "succeeded", ` + rollouts
		badly    = `{"state": "failed", "reasons": [{"state": "failed", "message": "Dev/web1 failed: no"}], ` + rollouts
		hosts    = `{"items": [{"uuid": "1", "environment": "Dev", "host": "web1", "state": "failed", "error": "no"},
			{"uuid": "2", "environment": "Dev", "host": "web2", "state": "pending", "reason": "agent offline"}]}`
		none   = "" // no leader
		signal = "the user interrupts"
	)
	sh := &shell{t: t, dir: t.TempDir()}
	sh.env = map[string]string{
		"MUSTER_USER":          "u",
		"MUSTER_PASSWORD_FILE": sh.file("pw", "x"),
		"XDG_CONFIG_HOME":      sh.dir,
		"MUSTER_ORG":           "o",
	}

	doc := sh.file("doc.json", `{"description": "d"}`)
	for _, c := range []struct {
		line, plan string   // plan identifies the changes of the write
		progress   []string // answers to who follows it, the last one again and again
		code       int
		says       string
	}{
		{"setting set port 81 --env e --detach", "c1", []string{well}, exitDone, ""},
		{"setting set port 81 --env e", "c1,i2", []string{pending, none, well}, exitDone, ""},
		{"setting delete port --yes", "i2", []string{badly}, exitTasksFailed, "Dev/web1 failed: no"},
		{"app edit web -f " + doc, "c1.c2", []string{none, badly}, exitTasksFailed, "Dev/web1 failed: no"},
		{"app edit web -f " + doc + " --timeout 1ms", "c1.c2",
			[]string{pending}, exitWaitOver, "not done after 1ms"},
		{"app edit web -f " + doc + " --timeout 700ms", "c1.c2", []string{pending}, exitWaitOver,
			"web2  waiting: agent offline"},
		{"app edit web -f " + doc, "c1.c2", []string{pending, signal}, exitWaitOver,
			"interrupted while waiting; rollout c1.c2 continues"},
		{"env edit e -f " + doc, "i1", []string{badly}, exitTasksFailed, ""},
		{"reboot web1 --env e --yes --check false", "c1", []string{pending, badly}, exitTasksFailed, "Dev/web1 failed: no"},
		{"reboot web1 --env e --yes --soak 1m", "c1", []string{pending, well}, exitDone, ""},
		{"app edit web -f " + doc, "", nil, exitDone, ""}, // one that causes nothing
	} {
		ctx, cancel := context.WithCancel(t.Context())
		asked := 0
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if !strings.Contains(r.URL.Path, "/rollouts/") && !r.URL.Query().Has("rollout") {
				if c.plan != "" && r.Method != http.MethodGet {
					w.Header().Set(spec.HeaderRollout, c.plan)
				}

				_, _ = io.WriteString(w, `{"name": "x", "count": 0, "items": []}`)
				return
			}

			if strings.Contains(r.URL.Path, "/hosts") {
				_, _ = io.WriteString(w, hosts)
				return
			}

			if !strings.HasSuffix(r.URL.Path, "/o/outcome") || strings.Join(r.URL.Query()["rollout"], ",") != c.plan {
				t.Errorf("asked for %s", r.URL.Path)
			}

			answer := c.progress[min(asked, len(c.progress)-1)]
			asked++
			if answer == signal {
				cancel()
				answer = pending
			}

			if answer == none {
				w.Header().Set("Content-Type", "application/problem+json")
				w.WriteHeader(http.StatusServiceUnavailable)
				answer = `{"status": 503, "error": ["no leader"]}`
			}

			_, _ = io.WriteString(w, answer)
		}))

		sh.env["MUSTER_SERVER"] = server.URL + "/api"
		root := Root("dev", func(k string) string { return sh.env[k] })
		root.SetArgs(strings.Fields(c.line))
		var said bytes.Buffer
		root.SetOut(io.Discard)
		root.SetErr(&said)
		err := root.ExecuteContext(ctx)
		cancel()
		server.Close() // what was asked and given up is answered by now
		if err != nil {
			said.WriteString(err.Error())
		}

		if code := exitStatus(err); code != c.code || !strings.Contains(said.String(), c.says) {
			t.Errorf("%s: status %d, %s; want %d, %q", c.line, code, &said, c.code, c.says)
		}

		follows := !strings.Contains(c.line, "--detach") && c.plan != ""
		if follows != (asked > 0) && c.code != exitWaitOver { // whose time may be over before it asks
			t.Errorf("%s: asked %d times for what it caused", c.line, asked)
		}
	}
}

func TestSelectorBecomesAnAction(t *testing.T) {
	sent := make(chan string, 2)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); strings.HasSuffix(r.URL.Path, "/rollouts/_start") {
			sent <- r.URL.RawQuery + " " + string(body)
		}

		_, _ = io.WriteString(w, `{"total": 1, "items": [{"name": "h"}], "selected": ["e/h"]}`)
	}))
	defer server.Close()

	sh := &shell{t: t, dir: t.TempDir()}
	sh.env = map[string]string{
		"MUSTER_SERVER":        server.URL + "/api",
		"MUSTER_USER":          "u",
		"MUSTER_PASSWORD_FILE": sh.file("pw", "x"),
		"MUSTER_ORG":           "o",
	}

	for line, fields := range map[string]string{
		"app install a --detach":           `"install","application":"a"`,
		"app uninstall a --purge --detach": `"remove","application":"a","purge":true`,
		"host reapply":                     `"reapply"`,
		"app run-handler a h":              `"handler","application":"a","handler":"h"`,
		"host reapply a f --detach":        `"reapply","resource":"applications/a/files/f"`,
		"patch --app a --package p -y":     `"package","application":"a","name":"p","verb":"update"`,
		"agent upgrade":                    `"upgrade","for":"2m0s"`,
		"machine stop":                     `"power","verb":"stop"`,
		"machine pause":                    `"power","verb":"pause"`,
		"host move e --detach":             `"move","environment":"e"`,
		"host label a=b,c- --detach":       `"label","labels":{"a":"b","c":null}`,
		"host pause --for 2h":              `"pause","for":"2h0m0s"`,
		"host delete --yes":                `"delete"`,
		"setting set k 3.10 --detach":      `"set","key":"k","value":"3.10"`,
		"drift reapply":                    `"reapply-drift"`,
	} {
		out := sh.ask(line + " -l h* --batch 2 --detach")
		if len(sent) != 2 {
			t.Fatalf("%s: %s", line, out)
		}

		want := `batch=2 {"action":` + fields + `,"q":"h*","hosts":["e/h"],"yes":true}`
		plan := <-sent
		got := <-sent
		if !strings.Contains(plan, `"dry_run":true`) || got != want {
			t.Errorf("%s sent %s, then %s; want a dry run, then %s", line, plan, got, want)
		}
	}

	if out := sh.ask("host delete -y -l h* --batch= --detach"); len(sent) != 0 ||
		!strings.Contains(out, "--batch is empty") {
		t.Fatalf("an empty batch: %s", out)
	}

	for _, line := range []string{"host delete -l h* --detach", "machine destroy -l h* --detach"} {
		if out := sh.ask(line); len(sent) != 1 || !strings.Contains(<-sent, `"dry_run":true`) ||
			!strings.Contains(out, "not confirmed") {
			t.Fatalf("%s did not ask: %s", line, out)
		}
	}

	if out := sh.ask("host delete -y -l env:e -l h* --detach"); len(sent) != 2 ||
		strings.Count(<-sent+<-sent, `"q":"env:e h*"`) != 2 {
		t.Fatalf("one of two selectors is lost: %s", out)
	}

	for _, line := range []string{"app install a h -l h*", "setting set k v --host h -l h*"} {
		if out := sh.ask(line); !strings.Contains(out, "not both") && !strings.Contains(out, "cannot be combined") {
			t.Errorf("%s: %s", line, out)
		}
	}
}

func TestRolloutsCanBeListedByEnvironment(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	e.ok("env create Prod")
	e.ok("env create Empty")
	e.ok("host move Dev/h01 Prod --detach")
	site.Settle()
	for _, line := range []string{"port 2 --env Dev", "port 3 --env Prod", "greeting hi"} {
		e.ok("setting set " + line + " --detach")
		site.Settle()
	}

	got := e.ok("rollout list --env Prod -o wide")
	if !strings.Contains(got, "greeting") || !strings.Contains(got, "Prod") || strings.Contains(got, "environment Dev") {
		t.Errorf("the rollouts of Prod are:\n%s", got)
	}

	e.expectNames("rollout list --env Empty")
	e.expect("rollout list --env None", exitFailed, `environment "None" not found`)
}

func TestCancelIgnoresYes(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 2)
	e.ok("setting set greeting hi --canary h00 --detach")
	expectPrinted(e.shell, "rollout cancel --yes --detach", "canceled")
}
