package e2e

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
)

// machineTest is a host of `muster dev --simulate`.
type machineTest struct {
	t    *testing.T
	c    *client.Client
	at   map[string]string
	host string
}

func (m *machineTest) call(op string, body, out any) error {
	m.t.Helper()
	p := map[string]string{"host": m.host}
	for k, v := range m.at {
		p[k] = v
	}

	return m.c.Call(m.t.Context(), client.Op{Name: op, Params: p, Body: body}, out)
}

func (m *machineTest) must(op string, body, out any) {
	m.t.Helper()
	if err := m.call(op, body, out); err != nil {
		m.t.Fatalf("%s: %v", op, err)
	}
}

// becomes waits until the host, its machine and its agent have the given states.
func (m *machineTest) becomes(host model.HostState, machine model.MachineState, agent string) {
	m.t.Helper()
	var h model.Host
	var i model.Machine
	defer func() {
		if m.t.Failed() {
			m.t.Logf("host %s, instance %+v", h.State, i)
		}
	}()
	poll.Until(m.t, string(host)+" and "+string(machine), func() bool {
		h = model.Host{}
		i = model.Machine{}
		if m.call("hosts.show", nil, &h) != nil || m.call("host.instance.show", nil, &i) != nil {
			return false
		}

		return h.State == host && i.State == machine && i.SynapseState == agent
	})
}

func TestDevSimulates(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "dev")
	addr := testPorts(t, 1)[0]
	p, info := startDev(t, dir, "--http", addr, "--simulate")
	c, err := info.at(t, 0).client(info.Admin.PasswordFile)
	if err != nil {
		t.Fatal(err)
	}

	m := &machineTest{t: t, c: c, host: "h 1", at: map[string]string{"org": info.Organization, "env": info.Environment}}
	class := "com.guardis.cortex.server.driver.AmazonEc2Driver"
	m.must("platforms.create", map[string]any{"name": "cloud", "driver": map[string]any{"className": class}}, nil)
	m.must("applications.create", map[string]any{
		"name":     "web",
		"packages": []any{map[string]any{"name": "nginx"}},
		"services": []any{map[string]any{"name": "nginx", "enabled": true}},
		"files":    []any{map[string]any{"name": "motd", "path": "/etc/motd", "mode": "644"}},
	}, nil)

	m.must("hosts.create", map[string]any{"name": m.host, "platform": "cloud", "applications": []string{"web"}}, nil)
	var i model.Machine
	m.must("host.instance.set", map[string]any{}, &i)
	if i.State != model.MachineStarting || i.Host != m.host {
		t.Errorf("right after the request: %+v", i)
	}

	m.becomes(model.HostReady, model.MachineRunning, model.SynapseUp)
	i = model.Machine{}
	m.must("host.instance.show", nil, &i)
	if ip := property(i, "ip.eth0"); !strings.HasPrefix(ip, "10.") || i.Waiting != "" || i.Error != "" {
		t.Errorf("the machine is %+v", i)
	}

	files, _ := filepath.Glob(filepath.Join(dir, "machines", "*", "root", "etc", "motd"))
	if len(files) != 1 {
		t.Errorf("the file of the application lies at %v", files)
	}

	m.powers()

	// The machines start again with the process, as after a power failure.
	if code := p.stop(); code != 0 {
		t.Fatalf("it ended with %d", code)
	}

	startDev(t, dir, "--http", addr, "--simulate")
	m.becomes(model.HostReady, model.MachineRunning, model.SynapseUp)
	m.commands(info)
	m.must("host.instance.delete", nil, nil)
	poll.Until(t, "the host to lose its machine", func() bool {
		var h model.Host
		m.must("hosts.show", nil, &h)
		return h.State == model.HostDefined
	})

	if err := m.call("host.instance.show", nil, nil); model.CodeOf(err) != model.NotFound {
		t.Errorf("the instance after its deletion: %v", err)
	}

	poll.Until(t, "the machine to be destroyed", func() bool {
		left, _ := filepath.Glob(filepath.Join(dir, "machines", "*", "machine.json"))
		var list json.RawMessage
		return len(left) == 0 && m.call("machines.list", nil, &list) == nil && strings.Contains(string(list), `"count":0`)
	})

	m.must("hosts.delete", nil, nil)
}

func property(i model.Machine, key string) string {
	for _, p := range i.Properties {
		if p.Key == key {
			return p.Value
		}
	}

	return ""
}

// commands does the same with the command line.
func (m *machineTest) commands(info devInfo) {
	m.t.Helper()
	n := info.at(m.t, 0)
	do := func(words ...string) string {
		return n.do(info.Admin.PasswordFile, append(words, "--org", info.Organization, "--env", info.Environment)...)
	}
	org := func(words ...string) string {
		return n.do(info.Admin.PasswordFile, append(words, "--org", info.Organization)...)
	}
	if out := do("host", "inspect", m.host, "/etc/motd"); out != "" { // an empty file
		m.t.Errorf("host inspect prints %q", out)
	}

	if out := do("host", "inspect", m.host, "services", "nginx"); !strings.Contains(out, `"running": true`) {
		m.t.Errorf("host inspect prints %s", out)
	}

	if out := do("host", "inspect", m.host, "hosts", "hostname"); !strings.Contains(out, m.host) {
		m.t.Errorf("host inspect prints %s", out)
	}

	do("host", "create", "h2", "--platform", "cloud")
	if out := do("machine", "provision", "h2", "--dry-run"); !strings.HasPrefix(out, "Nothing was done.\n") ||
		!strings.Contains(out, "1 machine would be created.\n") {
		m.t.Errorf("machine provision --dry-run prints %s", out)
	}

	if out := do("host", "show", "h2"); !strings.Contains(out, "not-provisioned") {
		m.t.Errorf("host show after a dry run prints %s", out)
	}

	do("machine", "provision", "h2")
	if out := do("machine", "show", "h2"); !strings.Contains(out, "RUNNING") || !strings.Contains(out, "Up") {
		m.t.Errorf("machine show prints %s", out)
	}

	do("machine", "pause", "h2")
	do("machine", "resume", "-l", "name:h2")
	if out := do("machine", "console", "h2", "--vnc"); !strings.HasSuffix(strings.TrimSpace(out), ":5900") {
		m.t.Errorf("machine console --vnc prints %s", out)
	}

	do("machine", "lock", "h2")
	_, errs, code := muster(m.t,
		n.as(info.Admin.PasswordFile, "machine", "stop", "h2", "--force", "--org", info.Organization, "--env",
			info.Environment, "--detach")...)
	if code != exitConflict || !strings.Contains(errs, "locked") {
		m.t.Errorf("a locked machine is turned off: %d %s", code, errs)
	}

	do("machine", "unlock", "h2")
	do("machine", "image", "h2", "gold", "--setting", "comment=x")
	if out := org("platform", "images", "cloud"); !strings.Contains(out, "gold") {
		m.t.Errorf("platform images prints %s", out)
	}

	org("workflow", "create", "night", "--step", "power: stop", "-l", "name:h2", "--schedule", "mon-fri 22:00")
	org("workflow", "run", "night")
	if out := do("machine", "show", "h2"); !strings.Contains(out, "STOPPED") {
		m.t.Errorf("after the workflow: %s", out)
	}

	if out := org("workflow", "list", "-o", "name"); out != "night\n" {
		m.t.Errorf("workflow list prints %s", out)
	}

	_, errs, code = muster(m.t, n.as(info.Admin.PasswordFile, "host", "inspect", "h2", "/etc/motd", "--org",
		info.Organization, "--env",
		info.Environment)...)
	if code != exitConflict || !strings.Contains(errs, "is down since") {
		m.t.Errorf("a file of a machine that is off: %d %s", code, errs)
	}

	do("machine", "start", "h2")
	do("machine", "destroy", "h2", "--yes")
	poll.Until(m.t, "the machine to be destroyed", func() bool {
		return org("machine", "list", "--operations", "-o", "name") == ""
	})
	do("machine", "provision", "h2", "--property", "ip.eth0=192.0.2.7")
	if out := do("machine", "show", "h2", "-o", "json"); !strings.Contains(out, "192.0.2.7") {
		m.t.Errorf("a machine that was attached: %s", out)
	}

	do("machine", "destroy", "h2", "--yes")
	do("host", "delete", "h2", "--yes")
}

// powers runs all power actions. Then an application fails, and the host becomes READY again when it is removed.
func (m *machineTest) powers() {
	m.t.Helper()
	for _, step := range []struct {
		op    string
		state model.MachineState
		agent string
	}{
		{"pause", model.MachinePaused, model.SynapseDown}, {"resume", model.MachineRunning, model.SynapseUp},
		{"stop", model.MachineStopped, model.SynapseDown}, {"start", model.MachineRunning, model.SynapseUp},
		{"off", model.MachineStopped, model.SynapseDown}, {"start", model.MachineRunning, model.SynapseUp},
	} {
		m.must("host.instance."+step.op, nil, nil)
		m.becomes(model.HostReady, step.state, step.agent)
	}

	if err := m.call("host.instance.start", nil, nil); model.CodeOf(err) != model.Conflict {
		m.t.Errorf("a running machine is started: %v", err)
	}

	m.must("applications.create",
		map[string]any{"name": "bad", "packages": []any{map[string]any{"name": "no-such-package"}}}, nil)
	m.must("host.applications.create", map[string]any{"application": "bad"}, nil)
	m.becomes(model.HostError, model.MachineRunning, model.SynapseUp)
	m.at["app"] = "bad"
	m.must("host.applications.delete", nil, nil)
	delete(m.at, "app")
	m.becomes(model.HostReady, model.MachineRunning, model.SynapseUp)
}
