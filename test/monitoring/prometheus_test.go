//go:build lab

package monitoring

import (
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/test/site"
)

// needPrometheus skips the test if Prometheus is not installed. If CI=true, it fails the test.
func needPrometheus(t *testing.T) {
	t.Helper()
	if _, err := exec.LookPath("promtool"); err != nil {
		const reason = "Prometheus is not installed: run scripts/setup-lab prometheus"
		if os.Getenv("CI") == "true" {
			t.Fatal(reason)
		}

		t.Skip(reason)
	}
}

func promtool(t *testing.T, input string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "promtool", args...)
	cmd.Dir = rulesDir
	cmd.Stdin = strings.NewReader(input)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

func TestRuleTestsPass(t *testing.T) {
	t.Parallel()
	needPrometheus(t)
	promtool(t, "", "check", "config", "prometheus.yml")
	promtool(t, "", "test", "rules", "alerts_test.yml", "organization-alerts_test.yml")
}

// prometheus is a running server.
type prometheus struct {
	rig
	address string
}

// startPrometheus starts Prometheus with a configuration and its rules from the repository. All intervals are a second,
// and so is the time before an alert fires. replace has pairs of old and new text for the configuration.
func (r rig) startPrometheus(config, rules string, replace ...string) prometheus {
	r.t.Helper()
	dir := r.t.TempDir()
	times := regexp.MustCompile(`(?m)^( +(?:for|scrape_interval|evaluation_interval)): \w+$`)
	for _, name := range []string{config, rules} {
		text := times.ReplaceAllString(read(r.t, filepath.Join(rulesDir, name)), "$1: 1s")
		if err := os.WriteFile(filepath.Join(dir, name),
			[]byte(strings.NewReplacer(replace...).Replace(text)), 0o600); err != nil {
			r.t.Fatal(err)
		}
	}

	ports, err := freeport.Take("127.0.0.1", 1)
	if err != nil {
		r.t.Fatal(err)
	}

	p := prometheus{r, fmt.Sprint("127.0.0.1:", ports[0])}
	server := site.NewProcess("prometheus", filepath.Join(dir, "log"), "prometheus",
		"--config.file", filepath.Join(dir, config),
		"--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", p.address)
	if err := server.Start(); err != nil {
		r.t.Fatal(err)
	}

	r.t.Cleanup(func() {
		server.Kill()
		if r.t.Failed() {
			r.t.Logf("== prometheus\n%s", server.Tail())
		}
	})

	return p
}

// values returns the values of the series that a query has now.
func (p prometheus) values(query string) (values []string, err error) {
	status, body := send(p.t.Context(), "GET", "http://"+p.address+"/api/v1/query?query="+url.QueryEscape(query))
	var answer struct {
		Data struct{ Result []struct{ Value [2]any } }
	}
	if status != 200 || json.Unmarshal([]byte(body), &answer) != nil {
		return nil, fmt.Errorf("%d %s", status, body)
	}

	for _, series := range answer.Data.Result {
		values = append(values, fmt.Sprint(series.Value[1]))
	}

	return values, nil
}

// waitForData waits until a query has a number.
func (p prometheus) waitForData(query string) {
	p.t.Helper()
	p.wait("data of "+query, func() (bool, error) {
		values, err := p.values(query)
		return strings.ContainsAny(strings.Join(values, ""), "0123456789"), err
	})
}

// noticed causes a failure, waits for its alert, fixes the failure, and waits for the alert to end. labels select the
// alert further.
func (p prometheus) noticed(alert, labels string, cause, mend func()) {
	p.t.Helper()
	firing := fmt.Sprintf(`ALERTS{alertname=%q,alertstate="firing",%s}`, alert, labels)
	p.waitForData("absent(" + firing + ")")
	cause()
	p.waitForData(firing)
	mend()
	p.waitForData("absent(" + firing + ")")
	p.t.Logf("%s fired and ended", alert)
}

// waitForSeriesOfAlerts waits until each selector in a file of rules matches a series. The rule tests invent their
// series, so they can't notice a label or a value that no node reports.
func (p prometheus) waitForSeriesOfAlerts(file string) {
	p.t.Helper()
	for _, rule := range alertRules(p.t, file) {
		for _, selector := range submatches(`\b((?:muster_\w+|process_\w+|up\b)(?:\{[^}]*\})?)`, rule.Expr) {
			p.waitForData("count_over_time(" + selector + "[1h])")
		}
	}
}
