//go:build lab

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/pages"
	"github.com/muster-hq/muster/test/site"
)

// toolRig is a node with the organizations acme and rival, for the files and commands of
// docs/integrations/api.md.
type toolRig struct {
	*rig
	token string // of a key of acme
}

// hostileOS is a fact that runs a command if Ansible evaluates it.
const hostileOS = "{{ lookup('pipe', 'touch evaluated') }}"

func startToolRig(t *testing.T, group string, programs ...string) *toolRig {
	t.Helper()
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			guest.Skip(t, program+" is missing: run make setup")
		}
	}

	r := &toolRig{rig: startSite(t, site.Config{Nodes: 1, Debug: true})}
	for org, tiers := range map[string]map[string]string{
		"acme":  {"web1": "web", "db1": "db"},
		"rival": {"rival1": "web"},
	} {
		params := map[string]string{"org": org, "env": "Prod"}
		r.call(client.Op{Name: "organizations.create", Body: map[string]string{"name": org}}, nil)
		r.call(client.Op{Name: "environments.create", Params: params, Body: map[string]string{"name": "Prod"}}, nil)
		r.call(client.Op{
			Name:   "platforms.create",
			Params: params,
			Body:   map[string]any{"name": "rack", "driver": map[string]string{"className": model.FreeDriver}},
		}, nil)

		for host, tier := range tiers {
			params["host"] = host
			r.call(client.Op{
				Name:   "hosts.create",
				Params: params,
				Body:   map[string]any{"name": host, "labels": map[string]string{"tier": tier}},
			}, nil)

			r.call(client.Op{Name: "host.platform.set", Params: params, Body: map[string]string{"platform": "rack"}}, nil)
			r.call(client.Op{
				Name:   "host.instance.properties.set",
				Params: params,
				Body: []map[string]string{
					{"key": "ip.eth0", "value": "127.0.0.1"}, {"key": "os", "value": hostileOS},
				},
			}, nil)
		}
	}

	create := strings.Replace(r.printed("muster api-key create"), "readonly", group, 1)
	r.sh(fmt.Sprintf("unset MUSTER_API_KEY_FILE; export MUSTER_USER=admin MUSTER_PASSWORD_FILE=%s\n%s",
		r.site.AdminPasswordFile(), create))
	r.token = strings.TrimSpace(r.sh("cat muster-key"))
	return r
}

// printed returns the code block of the page that begins with a string.
func (r *toolRig) printed(start string) string {
	r.t.Helper()
	for _, b := range pages.Written(r.t, repository) {
		if b.Page == "docs/integrations/api.md" && strings.HasPrefix(b.Text, start) {
			return b.Text
		}
	}

	r.t.Fatalf("no code block begins with %q", start)
	return ""
}

// sh runs a script with the key, and checks that it succeeds and prints the wanted strings.
func (r *toolRig) sh(script string, wanted ...string) string {
	r.t.Helper()
	cmd := exec.CommandContext(r.ctx, "sh", "-ec", script)
	cmd.Dir = r.dir
	cmd.Env = append(os.Environ(),
		"PATH="+testenv.Programs(r.t)+":"+os.Getenv("PATH"), "XDG_CONFIG_HOME="+r.dir, "LC_ALL=C.UTF-8",
		"ANSIBLE_HOME="+r.dir, "ANSIBLE_INVENTORY_UNPARSED_FAILED=true",
		"MUSTER_SERVER="+strings.TrimSuffix(r.site.Nodes[0].API(), "/api"), "MUSTER_ORG=acme",
		"MUSTER_API_KEY_FILE="+filepath.Join(r.dir, "muster-key"))
	out, err := cmd.CombinedOutput()
	if err != nil {
		r.t.Fatalf("%s: %v\n%s", script, err, out)
	}

	for _, text := range wanted {
		if !strings.Contains(string(out), text) {
			r.t.Errorf("%s does not print %q:\n%s", script, text, out)
		}
	}

	return string(out)
}

func TestPrometheusAndAnsibleFindHostsWithReadOnlyKey(t *testing.T) {
	t.Parallel()
	r := startToolRig(t, "readonly", "prometheus", "ansible-inventory")
	exporter := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "answer 42\n")
	}))
	defer exporter.Close()

	prometheus := r.startPrometheus(exporter.Listener.Addr().(*net.TCPAddr).Port)

	r.putFile("muster-inventory", r.printed("#!/bin/sh"))
	graph := r.sh("ansible-inventory -i ./muster-inventory --graph", "@env_Prod:", "@label_tier_web:", "--Prod+web1")
	if strings.Contains(graph, "db1") || strings.Contains(graph, "rival") || strings.Contains(graph, "WARNING") {
		t.Errorf("the inventory is\n%s", graph)
	}

	r.sh(`ansible env_Prod -i ./muster-inventory -m debug -a 'msg="{{ansible_host}} {{muster_labels.tier}} {{muster_os}}"'; test ! -e evaluated`,
		"acme+Prod+web1.muster web "+hostileOS)
	r.sh("if MUSTER_ORG=rival ansible-inventory -i ./muster-inventory --graph; then exit 1; fi", `"rival"`)

	r.awaitText(prometheus+"/api/v1/query?query=answer", `"environment":"Prod","host":"web1"`, `"tier":"web"`)
	r.awaitText(prometheus+"/api/v1/query?query=count(prometheus_sd_http_failures_total>0)", `"1"]`)
	var targets struct {
		Data struct{ ActiveTargets []json.RawMessage }
	}
	text := r.awaitText(prometheus + "/api/v1/targets")
	if err := json.Unmarshal([]byte(text), &targets); err != nil ||
		len(targets.Data.ActiveTargets) != 2 || strings.Contains(text, "rival1") {
		t.Errorf("want web1 and Prometheus itself as targets, got %s (%v)", text, err)
	}

	if log, err := os.ReadFile(r.site.Nodes[0].Log); err != nil || !strings.Contains(string(log), "key discovery") ||
		strings.Contains(string(log), r.token) {
		t.Errorf("the node's log must name the key, and not have its token (%v)", err)
	}
}

// startPrometheus starts Prometheus with the printed job, with the same job for the organization rival, and with one
// for itself.
func (r *toolRig) startPrometheus(port int) (url string) {
	ports, err := freeport.Take("127.0.0.1", 1)
	if err != nil {
		r.t.Fatal(err)
	}

	address := fmt.Sprint("127.0.0.1:", ports[0])
	config := strings.NewReplacer("https://muster.example.com/api", r.site.Nodes[0].API(), "9100",
		fmt.Sprint(port), "/etc/prometheus", r.dir).
		Replace(r.printed("# /etc/prometheus/prometheus.yml"))
	_, job, _ := strings.Cut(config, "scrape_configs:\n")
	config += strings.NewReplacer("job_name: node", "job_name: other", "/acme/", "/rival/").Replace(job)
	r.putFile("prometheus.yml",
		config+"  - {job_name: self, static_configs: [{targets: ['"+address+"']}]}\nglobal: {scrape_interval: 2s}\n")
	p := site.NewProcess("prometheus", filepath.Join(r.dir, "prometheus.log"), "prometheus",
		"--config.file="+filepath.Join(r.dir, "prometheus.yml"), "--storage.tsdb.path="+filepath.Join(r.dir, "tsdb"),
		"--web.listen-address="+address)
	if err := p.Start(); err != nil {
		r.t.Fatal(err)
	}

	r.t.Cleanup(func() {
		p.Kill()
		if r.t.Failed() {
			r.t.Logf("== prometheus\n%s", p.Tail())
		}
	})

	return "http://" + address
}

// awaitText returns the response from a URL once it has the wanted strings.
func (r *toolRig) awaitText(url string, wanted ...string) (text string) {
	r.t.Helper()

	// Prometheus repeats a failed discovery after a minute
	err := poll.Wait(r.ctx, url, 3*limit, func(context.Context) (bool, error) {
		resp, err := (&http.Client{Timeout: limit}).Get(url)
		if err != nil {
			return false, err
		}

		defer resp.Body.Close()

		body, err := io.ReadAll(resp.Body)
		text = string(body)
		for _, part := range wanted {
			if !strings.Contains(text, part) {
				return false, fmt.Errorf("%s lacks %s", text, part)
			}
		}

		return err == nil, err
	})
	if err != nil {
		r.t.Fatal(err)
	}

	return text
}

func TestTypeScriptProgramCreatesHostWithoutCasts(t *testing.T) {
	t.Parallel()
	r := startToolRig(t, "users", "npm")
	if err := os.CopyFS(r.dir, os.DirFS("testdata/typescript")); err != nil {
		t.Fatal(err)
	}

	program := r.printed("// create-host.mts")
	r.putFile("create-host.mts", program)

	// The compiler must refuse a wrong value of an enum and an unknown field of the result, or the types would say
	// nothing.
	r.putFile("wrong.mts", strings.NewReplacer(`  body: { name: "web9", labels: { tier: "web" }, drift: "enforce" },`,
		"  // @ts-expect-error\n  body: { drift: \"never\" },",
		"console.log(data.name", "// @ts-expect-error\nconsole.log(data.title").Replace(program))
	_, commands, _ := strings.Cut(r.printed("npm install"), "\n") // the lock file has the versions
	r.sh("npm ci --prefer-offline --ignore-scripts --no-audit --no-fund\n"+
		strings.Replace(commands, "create-host.mts", "create-host.mts wrong.mts", 1), "WEB9 DEFINED")
	r.sh("muster host list label.tier:web -o name", "web9")
	r.sh("if node create-host.mjs; then exit 1; fi", "conflict: ")
}
