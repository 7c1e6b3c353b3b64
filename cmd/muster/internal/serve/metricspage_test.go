package serve

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-hq/muster/api"
)

//go:generate go test -vet=off -count=1 -run TestMetricsPageIsInSync . -args write

// metricsPage is the format of the reference page. Its arguments are the rows of the two tables.
const metricsPage = `<!-- Generated from the definitions of the metrics: go generate ./cmd/muster/internal/serve -->

# Metrics

Names that end in "_total" are counters, names that end in "_duration_seconds" are histograms, and all others are gauges. To
set up Prometheus, see [Monitor, back up and upgrade Muster](../guides/operate.md).

## Node metrics

Each node serves these metrics at /metrics on its [admin port](cluster.md#ports), along with the standard Go and process metrics.

| Metric | Labels | Description |
|---|---|---|
%s
## Organization metrics

Any member or API key can read these metrics at /api/organizations/NAME/metrics. They count only what the caller may see.

| Metric | Labels | Description |
|---|---|---|
%s`

func metricRow(name, help string, labels []string) string {
	var quoted []string
	for _, label := range labels {
		quoted = append(quoted, "`"+label+"`")
	}

	return fmt.Sprintf("| `%s` | %s | %s |\n", name, strings.Join(quoted, ", "), help)
}

// nodeMetricRows returns a sorted table row for each of Muster's own metrics.
func nodeMetricRows(t *testing.T) (rows []string) {
	t.Helper()
	registry := prometheus.NewRegistry()
	registry.MustRegister(newGauges(nil))
	newCounters(registry)
	newPanicObserver(registry, discard())

	descriptions := make(chan *prometheus.Desc)
	go func() {
		registry.Describe(descriptions)
		close(descriptions)
	}()

	// A Desc reveals its fields only through its String method.
	fields := regexp.MustCompile(`fqName: "(\w+)", help: ("(?:[^"\\]|\\.)*"),.* variableLabels: \{(.*?)\}`)
	for description := range descriptions {
		m := fields.FindStringSubmatch(description.String())
		if m == nil {
			t.Errorf("cannot parse %s", description)
			continue
		}

		help, _ := strconv.Unquote(m[2]) // the pattern matches only quoted strings
		rows = append(rows, metricRow(m[1], help, strings.Fields(strings.ReplaceAll(m[3], ",", " "))))
	}

	slices.Sort(rows)
	return rows
}

// With the argument "write", this test writes the page.
func TestMetricsPageIsInSync(t *testing.T) {
	const path = "../../../../docs/reference/metrics.md"
	var organizationRows []string
	for _, m := range api.OrganizationMetrics() {
		organizationRows = append(organizationRows, metricRow(m.Name, m.Help, m.Labels))
	}

	page := fmt.Sprintf(metricsPage, strings.Join(nodeMetricRows(t), ""), strings.Join(organizationRows, ""))
	if slices.Contains(flag.Args(), "write") {
		if err := os.WriteFile(path, []byte(page), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	if got, _ := os.ReadFile(path); string(got) != page {
		t.Errorf("%s does not match the metrics: run go generate ./cmd/muster/internal/serve", path)
	}
}
