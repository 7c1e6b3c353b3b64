//go:build torture

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/site"
)

// copyRig is a node and an agent in two network namespaces, and a client beside the node.
type copyRig struct {
	*rig
	network *guest.Network
	machine *guest.Host
	root    string
}

func startCopyRig(t *testing.T) *copyRig {
	network := guest.NewNetwork(t)
	r := &copyRig{
		network: network,
		machine: network.NewHost(t),
		root:    t.TempDir(),
		rig: startSite(t, site.Config{
			Nodes:  1,
			Host:   network.Address,
			Prefix: []string{"ip", "netns", "exec", network.Name},
			Dial:   func(_ context.Context, _, address string) (net.Conn, error) { return network.Dial(address) },
		}),
	}

	_, err := r.site.StartAgent(site.AgentConfig{
		Host:      "web1",
		TokenFile: r.enrollToken(1),
		Root:      r.root,
		Prefix:    []string{"ip", "netns", "exec", r.machine.Name},
	})
	if err != nil {
		t.Fatal(err)
	}

	r.waitState("web1", model.HostReady)
	return r
}

// upload returns a command that sends zeros to a command on the machine.
func (r *copyRig) upload(bytes int64, command string) *exec.Cmd {
	cmd := r.network.Command(filepath.Join(testenv.Programs(r.t), "muster"), "ssh", "root@"+r.site.Env+"/web1",
		"--org", r.site.Org, "--server",
		r.site.Nodes[0].API(), "--user", "admin", "--password-file",
		r.site.AdminPasswordFile(), "--", command)
	zeros, err := os.Open("/dev/zero")
	if err != nil {
		r.t.Fatal(err)
	}

	r.t.Cleanup(func() { _ = zeros.Close() })
	cmd.Stdin = io.LimitReader(zeros, bytes)
	return cmd
}

func TestSessionCopiesFasterThan20MBPerSecond(t *testing.T) {
	const size = 200e6
	cmd := startCopyRig(t).upload(size, "wc -c")
	start := time.Now()
	out, err := cmd.CombinedOutput()
	rate := size / 1e6 / time.Since(start).Seconds()
	t.Logf("%.1f MB/s, with the start of the session", rate)
	if err != nil || string(out) != "200000000\n" || rate <= 20 {
		t.Errorf("%v: %s", err, out)
	}
}

func TestSessionOnSlowLinkDoesNotDelayOrders(t *testing.T) {
	r := startCopyRig(t)
	r.application(
		json.RawMessage(`{"name":"a","files":[{"name":"f","path":"/f"}],"parameters":[{"key":"n","name":"n","value":0}]}`),
		map[string]string{"f": "${n}"})
	r.install("web1", "a")
	if out, err := r.network.Command("tc", "qdisc", "add", "dev", r.machine.Port, "root", "tbf", "rate",
		"4mbit", "burst", "16k", "latency", "50ms").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	copying := r.upload(1<<30, "cat > copy")
	if err := copying.Start(); err != nil {
		t.Fatal(err)
	}

	defer copying.Process.Signal(os.Interrupt) //nolint:errcheck // it may have ended

	waitForMore := func() {
		before, _ := os.ReadFile(filepath.Join(r.root, "copy"))
		err := poll.Wait(r.ctx, "the copy", limit, func(context.Context) (bool, error) {
			info, err := os.Stat(filepath.Join(r.root, "copy"))
			return err == nil && info.Size() > int64(len(before))+200e3, err
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	var times []time.Duration
	for n := range 11 {
		waitForMore()
		start := time.Now()
		r.call(client.Op{
			Name:   "settings.bulk",
			Level:  "host",
			Params: r.params("host", "web1"),
			Query:  url.Values{"wait": {"1m"}},
			Body:   map[string]any{"newOrUpdatedSettings": []any{map[string]any{"key": "n", "value": n + 1}}},
		}, nil)

		times = append(times, time.Since(start))
		if got, _ := os.ReadFile(filepath.Join(r.root, "f")); string(got) != fmt.Sprint(n+1) {
			t.Fatalf("the file has %q", got)
		}
	}

	slices.Sort(times)
	t.Logf("from the write to the confirmed change: %v", times)
	if times[len(times)/2] > 200*time.Millisecond {
		t.Error("the median is above 200 ms")
	}
}
