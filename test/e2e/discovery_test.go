package e2e

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/internal/poll"
)

// The commands go to the node that does not lead. An agent asks when it starts, so it is restarted instead of waited
// for.
func TestMachinesWithoutTokenAreAcceptedThroughAnyNode(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: starts agents in their own processes")
	}

	t.Parallel()
	d := newDisaster(t)
	leader := d.nodes[0]
	n := d.nodes[1]
	pw := leader.passwordFile()
	leader.start().waitLogin(pw)
	n.args = append(n.args, "--join", leader.cluster, "--token-file", leader.joinToken(pw))
	n.start().waitLogin(pw)
	do := func(line string) string { return n.do(pw, append(strings.Fields(line), "--org", "acme")...) }
	n.do(pw, "org", "create", "acme")
	do("env create Prod")
	do("host create db1 --env Prod")
	var settings spec.Discovery
	must(t, json.Unmarshal([]byte(do("agent discovery on --env Prod -o json")), &settings))
	if line := do("agent discovery --env Prod"); !strings.Contains(line,
		"--discover 'acme/Prod' --trust "+settings.Trust) {
		t.Errorf("the line is %s", line)
	}

	flags := func(name string) string {
		trust := map[bool]string{true: agent.TrustFirstUse, false: settings.Trust}[name == "web2"]
		return fmt.Sprintf("--bus amqps://%s --discover acme/Prod --trust %s --name %s --state %[3]s/state --root %[3]s/root",
			n.bus, trust, name)
	}

	kills := map[string]func(){}
	for _, name := range []string{"web1", "web2", "db1", "intruder"} {
		kills[name] = d.spawn(n, "muster-agent run "+flags(name))
	}

	poll.Until(t, "four pending machines", func() bool {
		return len(strings.Fields(do("agent list -o name"))) == 4
	})
	code := func(name string) string { return agent.ReadCode(filepath.Join(d.dir, name, "state")) }
	if out := d.run(n, "muster-agent status "+flags("web2")); !strings.Contains(out, code("web2")) ||
		!strings.Contains(out, "may ask to be accepted") {
		t.Errorf("the status of a pending machine is %s", out)
	}

	do("agent reject " + code("intruder"))
	do("agent accept -l * --yes")
	if left := do("agent list"); !strings.Contains(left, "a host has this name") ||
		strings.Count(strings.TrimSpace(left), "\n") != 1 {
		t.Errorf("after a bulk acceptance the list is\n%s", left)
	}

	do("agent accept " + code("db1") + " --host db1")
	do("agent reject --undo " + code("intruder") + " --env Prod")
	do("agent discovery --env Prod --auto-accept 127.0.0.0/8")
	for name, kill := range kills {
		kill()
		d.spawn(n, "muster-agent run "+flags(name))
	}

	poll.Until(t, "four connected hosts", func() bool {
		return len(strings.Fields(do("host list agent:online -o name"))) == 4
	})
}
