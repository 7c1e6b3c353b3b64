package e2e

import (
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/test/site"
)

// A suspended organization has a change waiting and a connected agent, while another one works and the leader dies.
func TestSuspendedOrganizationGetsItsChangesOnceAfterItIsResumed(t *testing.T) {
	t.Parallel()
	r := startSite(t, site.Config{Nodes: 3})
	acme := r.site.Org
	suspended := r.hostWithLines("victim")
	if err := suspended.agent.Stop(); err != nil {
		t.Fatal(err)
	}

	r.waitUntilOffline("victim")
	r.set("context", "settings.create", r.params("host", "victim", "app", "lines"), "round", "0")
	suspension := map[string]string{"name": acme}
	r.call(client.Op{Name: "suspensions.set", Params: suspension, Body: map[string]string{"reason": "unpaid"}}, nil)
	r.reconnect(suspended.agent)

	r.site.Org = "other"
	r.call(client.Op{Name: "organizations.create", Body: map[string]string{"name": r.site.Org}}, nil)
	r.call(client.Op{Name: "environments.create", Params: r.params(), Body: map[string]string{"name": r.site.Env}}, nil)
	r.hostWithLines("bystander")
	r.site.Org = acme
	restart := r.expectSameUsageAfter(suspended.killLeader())
	defer restart()

	if lines, _ := os.ReadFile(filepath.Join(suspended.agent.Root, "lines")); len(lines) > 0 || r.changesOf(acme) != 1 {
		t.Fatalf("with the installation, %d changes were sent, and the machine wrote %q", r.changesOf(acme), lines)
	}

	r.call(client.Op{Name: "suspensions.delete", Params: suspension}, nil)
	changes := r.waitForChanges("victim")
	suspended.check(0)
	if sent := r.changesOf(acme); sent != 2 || slices.ContainsFunc(changes, model.ChangeView.Failed) {
		t.Errorf("%d changes were counted of %+v", sent, changes)
	}
}

// waitUntilOffline waits until the cluster has noticed that a host's agent is gone.
func (r *rig) waitUntilOffline(host string) {
	r.until("the agent to be offline", func() bool {
		var e model.Enforcement
		r.call(client.Op{Name: "host.enforcement.show", Params: r.params("host", host)}, &e)
		return e.Agent == "disconnected"
	})
}

// hostWithLines enrolls an agent in the site's organization, and installs the application of killApplication.
func (r *rig) hostWithLines(host string) *killRig {
	a, err := r.site.StartAgent(site.AgentConfig{
		Host:      host,
		TokenFile: r.enrollToken(1),
		Root:      filepath.Join(r.dir, host+"-root"),
	})
	if err != nil {
		r.t.Fatal(err)
	}

	r.waitState(host, model.HostReady)
	r.application(killApplication())
	r.install(host, "lines")
	return &killRig{rig: r, agent: a}
}

// reconnect starts the only agent again, and waits until the site's events show it.
func (r *rig) reconnect(a *site.Agent) {
	var start spec.EventList
	r.call(client.Op{Name: "events.list", Query: url.Values{"after": {"now"}}}, &start)
	if err := a.Start(); err != nil {
		r.t.Fatal(err)
	}

	r.until("the agent to be online", func() bool {
		var since spec.EventList
		r.call(client.Op{Name: "events.list", Query: url.Values{"after": {start.Cursor}}}, &since)
		return slices.ContainsFunc(since.Items, func(e spec.Event) bool { return strings.HasPrefix(e.Kind, "presence.") })
	})
}

func (r *rig) usage() []model.Usage {
	var days spec.List[model.Usage]
	r.call(client.Op{Name: "usage.list"}, &days)
	return days.Items
}

func (r *rig) changesOf(org string) (n int) {
	for _, d := range r.usage() {
		if d.Organization == org {
			n += d.Changes
		}
	}

	return n
}

// expectSameUsageAfter compares the usage of two organizations with one host each before and after a kill, and returns
// the kill's result.
func (r *rig) expectSameUsageAfter(kill func() func()) (restart func()) {
	var before []model.Usage
	start := time.Now().Add(-limit) // a sample may be late
	r.until("the hosts to be counted", func() bool {
		before = r.usage()
		return len(before) >= 2 && before[len(before)-1].PeakHosts+before[len(before)-2].PeakHosts == 2
	})

	restart = kill()
	after := r.usage()
	const sampled = 5 * time.Minute // bytes are sampled, and hours and days begin, at its multiples
	if len(after) == len(before) && !start.Truncate(sampled).Equal(time.Now().Truncate(sampled)) {
		for i := range after {
			after[i].Bytes = min(after[i].Bytes, before[i].Bytes)
			after[i].HostHours = min(after[i].HostHours, before[i].HostHours)
		}
	}

	if len(after) < len(before) || (len(after) == len(before) && !slices.Equal(after, before)) {
		r.t.Errorf("the usage was %+v, and is %+v", before, after)
	}

	return restart
}
