//go:build lab

package machine

import (
	"net"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/site"
)

// joinAtNewAddress starts a node on a host of its own, and returns its address. It has the bus port of the first node.
func (r *rig) joinAtNewAddress(name, tokenFile string) string {
	r.t.Helper()
	first := r.site.Nodes[0]
	_, busPort, _ := net.SplitHostPort(first.BusAddr)
	at := r.net.NewHost(r.t)
	dir := r.t.TempDir()
	node := site.NewProcess(name, filepath.Join(dir, "log"), "ip", "netns", "exec", at.Name,
		filepath.Join(r.bin, "muster"), "server", "--name", name, "--data", filepath.Join(dir, "data"),
		"--advertise", at.Address, "--http", at.Address+":8000", "--bus-listen", at.Address+":"+busPort,
		"--join", first.Cluster, "--token-file", tokenFile)
	r.must(node.Start())
	r.t.Cleanup(func() {
		node.Kill()
		if r.t.Failed() {
			r.t.Logf("== %s\n%s", name, node.Tail())
		}
	})

	return at.Address
}

func TestAgentFollowsWhenItsOnlyNodeIsReplacedByNodesAtNewAddresses(t *testing.T) {
	r := start(t)
	r.install(`{"name":"a","files":[{"name":"f","path":"/etc/f"}],"parameters":[{"name":"v","key":"v","value":"first"}]}`,
		"f", "${v}")

	token, err := r.asAdministrator("muster", "cluster", "token", "create", "--uses", "0").Output()
	r.must(err)
	tokenFile := r.local("join-token", string(token))
	var address string
	for _, name := range []string{"n2", "n3", "n4"} {
		address = r.joinAtNewAddress(name, tokenFile)
		r.waitSh("grep -F " + address + ": /var/lib/muster-agent/addresses.json")
	}

	r.wait("four voters", func() error {
		status, _ := r.tryMuster("cluster", "status", "-o", "jsonpath={.members[*].voter}") // it fails until then
		return lacks(strings.Join(strings.Fields(status), " "), "true true true true")
	})

	r.muster("cluster", "leave")
	poll.Until(t, "the first node to stop", func() bool { return !r.site.Nodes[0].Running() })
	r.api = "http://" + address + ":8000/api"
	for _, value := range []string{"connected", "restarted"} {
		r.waitMuster([]string{"setting", "set", "v", value, "--detach"})
		r.waitSh("grep -x " + value + " /etc/f")
		r.sh("systemctl restart muster-agent")
	}
}
