//go:build load

package torture

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/site"
)

// agent is a real agent on a host of its own.
type agent struct {
	*site.Agent
	host *guest.Host
}

// marker is an application that writes the value of the setting "mark" to a file.
const marker = `{
	"name": "marker",
	"files": [{"name": "mark", "path": "/mark", "mode": "644", "template": {"name": "mark"}}],
	"parameters": [{"name": "Mark", "key": "mark", "schema": {"type": "string"}, "value": "none"}],
	"handlers": [{"name": "mark", "on": ["mark"], "do": [{"action": "update", "resource": "file://mark"}]}]
}`

// startAgents starts one agent for each node, which all connect to the nodes directly, and a last one that can reach
// only the load balancer. It installs marker on their hosts.
func (l *lab) startAgents() {
	ctx := l.t.Context()
	admin := l.client(l.frontAPI)
	create := func(name string, params map[string]string, body any) {
		l.retryCall(admin, client.Op{Name: name, Params: params, Body: body}, nil)
	}

	create("environments.create", l.site.Params(), map[string]string{"name": l.site.Env})
	create("applications.create", l.site.Params(), json.RawMessage(marker))
	l.retryCall(admin, l.markOp("settings.create", "first"), nil)
	token, err := l.site.EnrollToken(ctx, len(l.hosts)+1)
	l.must(err, admin.UploadApplicationFile(ctx, l.site.Org, "marker", "mark", []byte("${mark}")))

	for i := range len(l.hosts) + 1 {
		var buses []string
		unreachable := []*guest.Host{l.balancer.Host}
		if i == len(l.hosts) {
			buses = []string{l.balancer.BusURL}
			unreachable = l.hosts
		}

		a := &agent{host: l.net.NewHost(l.t)}
		for _, h := range unreachable {
			l.must(run(a.host.Command("ip", "route", "add", "unreachable", h.Address), ""))
		}

		a.Agent, err = l.site.StartAgent(site.AgentConfig{
			Host:      fmt.Sprint("web", i+1),
			TokenFile: token,
			Buses:     buses,
			Root:      filepath.Join(filepath.Dir(l.node(0).Dir), fmt.Sprint("root", i+1)),
			Prefix:    []string{"ip", "netns", "exec", a.host.Name},
		})
		l.must(err)
		l.agents = append(l.agents, a)
	}

	for _, a := range l.agents {
		create("host.applications.create", l.site.Params("host", a.Host), map[string]string{"application": "marker"})
	}

	_, err = l.waitForMark("first", time.Now().Add(limit))
	l.must(err)
}

func (l *lab) markOp(name, value string) client.Op {
	return client.Op{
		Name:   name,
		Level:  "organization",
		Params: l.site.Params("key", "mark"),
		Body:   map[string]string{"key": "mark", "value": value},
	}
}

// setMark changes the setting of marker through the load balancer. It tries again until that succeeds.
func (l *lab) setMark(value string) error {
	admin := l.client(l.frontAPI)
	return poll.Wait(l.t.Context(), "a change for the agents", limit, func(ctx context.Context) (bool, error) {
		ctx, cancel := context.WithTimeout(ctx, probeLimit)
		defer cancel()

		err := admin.Call(ctx, l.markOp("settings.update", value), nil)
		return err == nil, err
	})
}

// waitForMark waits until every agent has written the value, and returns when the last one did.
func (l *lab) waitForMark(value string, deadline time.Time) (last time.Time, err error) {
	for _, a := range l.agents {
		path := filepath.Join(a.Root, "mark")
		hasValue := func(context.Context) (bool, error) {
			text, err := os.ReadFile(path)
			return string(text) == value, err
		}

		if err := poll.Wait(l.t.Context(), a.Host+" to get a change", max(time.Until(deadline), time.Second),
			hasValue); err != nil {
			return time.Now(), err
		}

		info, err := os.Stat(path)
		if err != nil {
			return time.Now(), err
		}

		if info.ModTime().After(last) {
			last = info.ModTime()
		}
	}

	return last, nil
}

// attachAgent makes sure that an agent is connected to node i, so that a fault of that node affects one. Otherwise the
// agents would gather on the nodes that have failed least recently.
func (l *lab) attachAgent(i int) {
	isAttached := func(a *agent) bool {
		out, err := a.host.Command("ss", "-Htn", "state", "established", "dst", l.node(i).BusAddr).Output()
		l.must(err)
		return len(out) > 0
	}

	if slices.ContainsFunc(l.agents, isAttached) {
		return
	}

	a := l.agents[i]
	routeOthers := func(verb string) {
		for other, h := range l.hosts {
			if other != i {
				l.must(run(a.host.Command("ip", "route", verb, "unreachable", h.Address), ""))
			}
		}
	}

	routeOthers("add")
	a.Kill()
	l.must(a.Start())
	l.waitFor(a.Host+" to connect to "+l.node(i).Name, func(context.Context) (bool, error) { return isAttached(a), nil })
	routeOthers("del")
}
