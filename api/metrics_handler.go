package api

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/host/advisory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxEnvironmentsWithZeros is the number of environments up to which each has a series for every host status. With more
// environments, series with the value 0 are omitted, so there are no more series than hosts.
const maxEnvironmentsWithZeros = 200

// Metric describes a gauge.
type Metric struct {
	Name   string
	Help   string
	Labels []string
}

// OrganizationMetrics returns the gauges that the API serves for each organization.
func OrganizationMetrics() []Metric {
	return []Metric{
		{"muster_hosts", "Hosts by environment and status.", []string{"environment", "status"}},
		{"muster_changes_open", "Host changes that have not finished.", nil},
		{"muster_rollouts", "Open rollouts of actions or in waves, by state: running, paused or stopped.", []string{"state"}},
		{
			"muster_vulnerable_hosts",
			"Hosts that have a vulnerability of each severity. The severity unknown counts the hosts that can't be judged.",
			[]string{"severity"},
		},
		{"muster_quota_used", "How much of a resource the organization uses.", []string{"resource"}},
		{"muster_quota_limit", "How much of a resource the organization may use.", []string{"resource"}},
	}
}

// organizationMetrics returns an organization's gauges in the Prometheus text format: hosts by environment and status,
// open changes, active rollouts, vulnerable hosts, and quota usage. It counts only what the caller may see.
func organizationMetrics(c *call, r state.Reader, at scope) (any, error) {
	// This visits every host, so wait for the organization's share of the CPU.
	state.Admit(r, at.org.ID)

	// The empty selector matches all hosts that the caller may read.
	visible, err := c.fleet(r, at).Select("", c.fleetAccess(r, at))
	if err != nil {
		return nil, err
	}

	environments := map[string]model.StatusCounts{}
	openChanges := 0
	for _, h := range visible.Hosts {
		if environments[h.Summary.Environment] == nil {
			environments[h.Summary.Environment] = model.StatusCounts{}
		}

		environments[h.Summary.Environment][h.Summary.Status]++
		openChanges += len(state.Keys[model.Change](r, model.OpenChangesOf(h.Summary.UUID)))
	}

	var out gauges
	out.begin("muster_hosts")
	for _, name := range slices.Sorted(maps.Keys(environments)) {
		for _, status := range model.HostStatuses() {
			// With very many environments, omit the zeros, so that there are no more series than hosts.
			if n := environments[name][status]; n > 0 || len(environments) <= maxEnvironmentsWithZeros {
				out.add(int64(n), name, string(status))
			}
		}
	}

	out.begin("muster_changes_open")
	out.add(int64(openChanges))
	out.begin("muster_rollouts")
	rollouts := c.rolloutViewer(r, at).CountActive()
	for _, s := range []model.RolloutState{model.RolloutRunning, model.RolloutPaused, model.RolloutStopped} {
		out.add(int64(rollouts[s]), string(s))
	}

	out.addVulnerable(advisory.NewJudge(r, at.org.ID), visible.Hosts)

	// The quota describes the whole organization, so access to only some environments or hosts is not enough.
	if at.permissions.Has(model.PermView) {
		out.addQuota(quotaSeenAt(r, at))
	}

	return text(out.text.String()), nil
}

// gauges writes gauges in the text format of Prometheus.
type gauges struct {
	text   strings.Builder
	metric Metric // the one that was started last
}

// begin starts one of OrganizationMetrics.
func (g *gauges) begin(name string) {
	all := OrganizationMetrics()
	g.metric = all[slices.IndexFunc(all, func(m Metric) bool { return m.Name == name })]
	fmt.Fprintf(&g.text, "# HELP %s %s\n# TYPE %[1]s gauge\n", name, g.metric.Help)
}

// add writes a series of the current metric, with a value for each of its labels.
func (g *gauges) add(value int64, labelValues ...string) {
	g.text.WriteString(g.metric.Name)
	separator := "{"
	for i, label := range g.metric.Labels {
		fmt.Fprintf(&g.text, `%s%s="%s"`, separator, label, escapeLabel(labelValues[i]))
		separator = ","
	}

	if len(g.metric.Labels) > 0 {
		g.text.WriteByte('}')
	}

	fmt.Fprintf(&g.text, " %d\n", value)
}

func escapeLabel(value string) string {
	return strings.ReplaceAll(strings.ReplaceAll(strings.ReplaceAll(value, `\`, `\\`), `"`, `\"`), "\n", `\n`)
}

func (g *gauges) addQuota(q model.QuotaUse) {
	resources := []struct {
		name        string
		used, limit int64
	}{
		{"hosts", int64(q.Used.Hosts), int64(q.Quota.Hosts)},
		{"applications", int64(q.Used.Applications), int64(q.Quota.Applications)},
		{"changesInFlight", int64(q.Used.ChangesInFlight), int64(q.Quota.ChangesInFlight)},
		{"bytes", q.Used.Bytes, int64(q.Quota.Bytes)},
	}

	g.begin("muster_quota_used")
	for _, r := range resources {
		g.add(r.used, r.name)
	}

	g.begin("muster_quota_limit")
	for _, r := range resources {
		g.add(r.limit, r.name)
	}
}
