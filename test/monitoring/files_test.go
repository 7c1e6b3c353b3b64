// Package monitoring tests the metrics of the built programs, and the alerts, runbooks and dashboard that use them.
package monitoring

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// The pages and directories of the repository that these tests read.
const (
	rulesDir  = "../../deploy/prometheus"
	dashboard = "../../deploy/grafana/muster.json"
	runbooks  = "../../docs/reference/runbooks.md"
	reference = "../../docs/reference/metrics.md"
)

// The headings of the reference's tables.
const (
	ofNode         = "Node metrics"
	ofOrganization = "Organization metrics"
)

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	return string(b)
}

// submatches returns the first group of each match.
func submatches(pattern, text string) (all []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		all = append(all, m[1])
	}

	return all
}

// documented returns the sorted metrics of a section of the reference. TestNodeHasTheDocumentedMetrics compares them
// with the real ones.
func documented(t *testing.T, section string) []string {
	t.Helper()
	_, text, _ := strings.Cut(read(t, reference), "\n## "+section+"\n")
	text, _, _ = strings.Cut(text, "\n## ")
	return slices.Sorted(slices.Values(submatches("(?m)^\\| `(muster_\\w+)`", text)))
}

// expectExisting checks that a query uses only metrics of a section of the reference.
func expectExisting(t *testing.T, query, section string) {
	t.Helper()
	known := documented(t, section)
	for _, name := range submatches(`\b(muster_\w+)`, query) {
		if base, ok := strings.CutSuffix(name, "_duration_seconds_bucket"); ok {
			name = base + "_duration_seconds"
		}

		if !slices.Contains(known, name) {
			t.Errorf("there is no metric %s: %s", name, query)
		}
	}
}

// dashboardQueries returns the queries of all panels.
func dashboardQueries(t *testing.T) (queries []string) {
	t.Helper()
	var d struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal([]byte(read(t, dashboard)), &d); err != nil {
		t.Fatal(err)
	}

	for _, p := range d.Panels {
		for _, target := range p.Targets {
			queries = append(queries, target.Expr)
		}
	}

	if want := strings.Count(read(t, dashboard), `"expr"`); len(queries) != want || want == 0 {
		t.Fatalf("%d of the dashboard's %d queries were found", len(queries), want)
	}

	return queries
}

type alertRule struct {
	Alert, Expr string
	Annotations map[string]string
}

// alertRules returns the rules of a file in rulesDir.
func alertRules(t *testing.T, file string) (rules []alertRule) {
	t.Helper()
	var doc struct {
		Groups []struct{ Rules []alertRule }
	}
	if err := yaml.Unmarshal([]byte(read(t, filepath.Join(rulesDir, file))), &doc); err != nil {
		t.Fatal(err)
	}

	for _, group := range doc.Groups {
		rules = append(rules, group.Rules...)
	}

	return rules
}

// ruleTests returns for each alert whether its tests expect it to fire: true, false, or both.
func ruleTests(t *testing.T, file string) map[string][]bool {
	t.Helper()
	var doc struct {
		Tests []struct {
			Checks []struct {
				Alertname string
				Alerts    []any `yaml:"exp_alerts"`
			} `yaml:"alert_rule_test"`
		}
	}

	if err := yaml.Unmarshal([]byte(read(t, file)), &doc); err != nil {
		t.Fatal(err)
	}

	fires := map[string][]bool{}
	for _, test := range doc.Tests {
		for _, c := range test.Checks {
			fires[c.Alertname] = append(fires[c.Alertname], len(c.Alerts) > 0)
		}
	}

	return fires
}

func TestEachAlertHasRuleTestAndRunbookAndUsesExistingMetrics(t *testing.T) {
	t.Parallel()
	var alerts []string
	for file, section := range map[string]string{"alerts": ofNode, "organization-alerts": ofOrganization} {
		fires := ruleTests(t, filepath.Join(rulesDir, file+"_test.yml"))
		for _, r := range alertRules(t, file+".yml") {
			alerts = append(alerts, r.Alert)
			expectExisting(t, r.Expr, section)
			if !slices.Contains(fires[r.Alert], true) || !slices.Contains(fires[r.Alert], false) {
				t.Errorf("%s needs a rule test in which it fires, and one in which it does not", r.Alert)
			}

			if link := r.Annotations["runbook_url"]; !strings.HasSuffix(link,
				"/docs/reference/runbooks.md#"+strings.ToLower(r.Alert)) {
				t.Errorf("%s links to the runbook %q", r.Alert, link)
			}
		}
	}

	slices.Sort(alerts)
	if books := slices.Sorted(slices.Values(submatches(`(?m)^#+ (Muster\w+)$`, read(t, runbooks)))); !slices.Equal(alerts,
		books) || len(alerts) == 0 {
		t.Errorf("the alerts are\n%s\nbut the runbooks\n%s", alerts, books)
	}
}

func TestDashboardUsesExistingMetrics(t *testing.T) {
	t.Parallel()
	for _, query := range dashboardQueries(t) {
		expectExisting(t, query, ofNode)
	}
}
