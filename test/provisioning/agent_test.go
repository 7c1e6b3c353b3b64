//go:build lab

package provisioning

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"image/png"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"

	agentstream "github.com/muster-hq/muster/agent/stream"
	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/bus/rabbittest"
	"github.com/muster-hq/muster/dispatch/hub"
	"github.com/muster-hq/muster/dispatch/stream"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/dispatch/wire/framed"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/drivertest"
	"github.com/muster-hq/muster/drivers/libvirt"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/lab/hypervisor"
	"github.com/muster-hq/muster/test/site"
)

// soleNode is a cluster of one.
type soleNode struct{ *coretest.World }

func (soleNode) Name() string         { return "n1" }
func (n soleNode) Local() *state.View { return n.DB.Local() }
func (soleNode) DialStream(context.Context, string) (net.Conn, error) {
	return nil, errors.New("there is no other node")
}

// throughStreams returns the way to a hypervisor through both ends of real streams. Only their requests skip the bus.
func (r *rig) throughStreams(uri string, opened func(*framed.Conn)) *drivers.Agent {
	var handler agentstream.Hypervisor
	r.must(handler.Set(uri))
	ca, err := pki.NewAuthority("test")
	r.must(err)
	id, err := ca.Issue(pki.Subject{Name: "n1"}, pki.Never())
	r.must(err)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	r.must(err)
	node := soleNode{coretest.New(r.t)}
	hostID := node.Enroll("a", "hv1")
	agent, _ := state.Find[model.Agent](node.Local(), model.AgentOfHost(hostID))
	streams := stream.New(r.t.Context(), stream.Config{
		Node:      node,
		Limits:    limits.Default(),
		Endpoints: func() ([]string, string, error) { return []string{ln.Addr().String()}, id.Fingerprint(), nil },
		Ask: func(ctx context.Context, _ string, q wire.Question) (wire.Answer, error) {
			return wire.Answer{}, handler.Serve(context.WithoutCancel(ctx),
				agentstream.Call{Request: *q.Stream, Proxy: bus.ProxyNone})
		},
	})

	go hub.New(hub.Config{Stream: streams.Accept}).Serve(r.t.Context(), ln,
		&tls.Config{Certificates: []tls.Certificate{*id.Certificate()}})
	return &drivers.Agent{
		Host: "hv1",
		URI:  uri,
		Dial: func(ctx context.Context, vncPort int) (net.Conn, error) {
			conn, err := streams.Open(ctx, agent, wire.StreamRequest{Params: model.ToJSON(wire.LibvirtParams{VNCPort: vncPort})})
			if err != nil {
				return nil, err
			}

			opened(conn)
			return conn, nil
		},
	}
}

// The driver's own test cuts after every message. This one takes a sample, unless MUSTER_LONG is set.
func TestAgentDriverKeepsTheContractWhenStreamsAreCut(t *testing.T) {
	every := 13
	if testenv.IsLong() {
		every = 1
	}

	r := newRig(t, "test")
	r.virsh("destroy test; undefine test; vol-create-as default-pool base 1M")
	var left, cuts atomic.Int64
	var last atomic.Pointer[framed.Conn]
	agent := r.throughStreams(r.proxy(func(_, _ packet) bool {
		cut := left.Add(-1) == 0
		if cut && cuts.Add(1)%2 == 0 { // in turns, the stream is lost and libvirt closes its socket
			last.Load().Abort(errors.New("cut"))
		}

		return !cut
	}), last.Store)

	r.distribution["image"] = "base"
	drivertest.Run(t, drivertest.Subject{
		Driver: libvirt.AgentDriver{Driver: r.driver},
		Spec:   r.spec,
		Call: func(c drivers.Call) drivers.Call {
			c.Settings = encode(r.settings)
			c.Agent = agent
			return c
		},
		Cut: func(n int) func() bool {
			left.Store(int64(1 + (n-1)*every))
			return func() bool { return left.Swap(0) <= 0 }
		},
	})

	if left := r.virsh("list --all; vol-list default-pool"); strings.Contains(left, "running") ||
		strings.Contains(left, ".is-") {
		t.Errorf("left:\n%s", left)
	}

	t.Logf("%d cuts", cuts.Load())
}

const (
	outside    = "10.77.0.1" // the nodes
	firewalled = "10.77.0.2" // the hypervisor
)

// withNodesOutside starts nodes in a network of their own. The hypervisor's firewall admits no connection from there,
// and the nodes allow no platform of their own machine.
func (r *rig) withNodesOutside(nodes int) (s *siteRig, inNetwork string) {
	n := guest.NewNetwork(r.t)
	s = &siteRig{rig: r, bin: testenv.Programs(r.t), dir: r.t.TempDir()}
	inNetwork = "ip netns exec " + n.Name + " "
	r.run(append(r.Prefix(), "sh", "-ec", `ip link add uplink type veth peer name branch netns $0
		ip addr add $2/24 dev uplink; ip link set uplink up; echo 1 >/proc/sys/net/ipv4/ip_forward
		for chain in INPUT FORWARD; do iptables -I $chain -i uplink -m conntrack ! --ctstate ESTABLISHED,RELATED -j REJECT; done
		ip -n $0 addr add $1/24 dev branch; ip -n $0 link set branch up; ip -n $0 route add 192.168.122.0/24 via $2`, n.Name, outside, firewalled)...)
	listener, err := r.Listen()
	r.must(err)
	defer listener.Close()

	if conn, err := n.Dial(listener.Addr().String()); err == nil {
		conn.Close()
		r.t.Fatal("the firewall admits a connection")
	}

	s.start(site.Config{
		Nodes:  nodes,
		Host:   outside,
		Prefix: strings.Fields(inNetwork),
		Dial:   r.Dial,
		Args:   []string{"--platform-allow", outside},
	})

	return s, inNetwork
}

func (s *siteRig) start(cfg site.Config) {
	s.t.Helper()
	var err error
	cfg.Bin = s.bin
	cfg.Dir = s.dir
	s.site, err = site.StartChecked(s.t, cfg)
	s.must(err)
	s.t.Cleanup(func() {
		if s.t.Failed() {
			out, _ := s.try("muster host timeline web1 || true; grep -hv '\"INFO\"' n?/log hv1/log | tail -20")
			s.t.Log(out)
		}

		_ = s.site.Stop()
	})

	s.site.Org = "acme"
	s.site.Env = "Dev"
	s.sh("muster org create acme; muster env create Dev")
}

// startAgent starts the agent of the host hv1 on the hypervisor, and waits for its platform.
func (s *siteRig) startAgent(uri string, buses ...string) *site.Agent {
	s.t.Helper()
	token, err := s.site.EnrollToken(s.t.Context(), 1)
	s.must(err)
	s.must(os.WriteFile(s.dir+"/agent.yaml", []byte("hypervisor: "+uri+"\n"), 0o600))
	a, err := s.site.StartAgent(site.AgentConfig{
		Host:      "hv1",
		TokenFile: token,
		Root:      s.dir + "/root",
		Buses:     buses,
		Prefix:    s.Prefix(),
		Args:      []string{"--config", s.dir + "/agent.yaml"},
	})

	s.must(err)
	s.until("muster platform show hv1 -o json", "SynapseAgentDriver", "Dev/hv1", "libvirt.domain.fmt")
	return a
}

// refused runs a script that must fail and print all parts.
func (s *siteRig) refused(script string, parts ...string) {
	s.t.Helper()
	out, err := s.try(script)
	if err == nil || lacks(out, parts...) != nil {
		s.t.Fatalf("%s: want a failure with %q, got:\n%s", script, parts, out)
	}
}

func TestHypervisorBehindAFirewallAppearsAndRunsContainers(t *testing.T) {
	s, inNetwork := newRig(t, "lxc").withNodesOutside(2)
	s.must(hypervisor.Image{Repository: repository}.Write(t.Context(), s.Pool+"/debian.img"))
	leader, err := s.site.Leader(t.Context())
	s.must(err)
	agent := s.startAgent("lxc:///system", s.site.Nodes[1-leader].BusURL()) // so the leader's streams are forwarded
	s.sh(`muster distribution create debian --setting image=debian.img; muster host create web1 --platform hv1 --distribution debian`)

	// The agent may enroll before the later steps are recorded.
	t.Log(s.sh("muster machine provision web1", "check"))
	s.until("muster host show web1 -o wide; muster machine show web1 -o json", "READY", "ip.eth0", "192.168.122.")
	s.until("muster machine console web1", "systemd")
	s.sh("muster platform machines hv1", "Dev/web1")
	s.waitForCleanUp()
	s.checkRightsOnHypervisor()

	s.must(agent.Stop())
	s.until("muster platform machines hv1", "the hypervisor Dev/hv1 cannot be reached", "is down")
	s.until("muster machine pause web1 --detach || true; muster host timeline web1", "Dev/hv1 cannot be reached")
	s.must(agent.Start())
	s.until("muster machine show web1", "PAUSED")
	s.virsh("resume web1")
	s.until("muster machine show web1", "RUNNING")
	for _, step := range []struct{ action, machine, domain string }{
		{"pause", "PAUSED", "paused"}, {"resume", "RUNNING", "running"}, {"stop", "STOPPED", "shut off"},
		{"start", "RUNNING", "running"}, {"stop --force", "STOPPED", "shut off"},
	} {
		s.sh("muster machine "+step.action+" web1; muster machine show web1", step.machine)
		s.must(lacks(s.virsh("domstate web1"), step.domain))
	}

	s.sh("muster machine destroy web1 --yes --detach")
	s.wait(s.leftovers)
	t.Run("published client", s.checkPublishedClient)
	s.checkOrderDuringSlowCopy(inNetwork, agent)
}

// checkPublishedClient takes web1 through its whole life cycle with ComodIT's client.
func (s *siteRig) checkPublishedClient(t *testing.T) {
	source := testenv.PublishedClient(t)

	// The rig's helpers must report failures to the subtest.
	parent := s.t
	s.t = t
	defer func() { s.t = parent }()

	s.sh(`mkdir .comodit; ln -s ` + source + `/templates .comodit/templates
		printf '[client]\ndefault_profile = default\n[default]\napi = %s\nusername = admin\npassword = %s\n' $MUSTER_SERVER $(cat $MUSTER_PASSWORD_FILE) >.comoditrc`)
	hosts := func(verb string) string {
		return fmt.Sprintf("PYTHONPATH=%s /usr/bin/python3 -B %[1]s/comodit hosts %s acme Dev web1", source, verb)
	}
	s.sh(hosts("provision"))
	s.until("muster host show web1 -o wide", "READY")
	s.sh(hosts("show")+"; "+hosts("instance properties"), "READY", "ip.eth0")
	for _, step := range [][2]string{
		{"pause", "PAUSED"},
		{"resume", "RUNNING"},
		{"shutdown", "STOPPED"},
		{"start", "RUNNING"},
		{"poweroff", "STOPPED"},
	} {
		s.until("muster machine list --operations -o json", "[]")
		s.sh(hosts("instance " + step[0]))
		s.until(hosts("instance show"), "State: "+step[1])
	}

	s.sh(hosts("instance delete"))
	s.wait(s.leftovers)
}

// checkRightsOnHypervisor checks what a member of the group users may do before and after they administer the host.
func (s *siteRig) checkRightsOnHypervisor() {
	const asEve = "export MUSTER_USER=eve MUSTER_PASSWORD_FILE=eve.pw; "
	s.sh("echo a-long-password >eve.pw; muster user create eve --new-password-file eve.pw; " +
		"muster group add users eve")
	_, _ = s.try(asEve + "muster account accept acme")
	writes := []string{
		"muster platform create mine --driver agent --setting agent.host=Dev/hv1",
		"muster platform create copy --from hv1",
		"echo '<volume/>' >disk; muster platform edit mine --upload libvirt.disk.fmt=disk --detach",
	}

	for _, write := range append(writes[:2:2], strings.Replace(writes[2], "mine", "hv1", 1)) {
		s.refused(asEve+write, "only an administrator of the host")
	}

	s.sh("muster group add admin eve --host Dev/hv1; "+asEve+strings.Join(writes, "; ")+"; muster platform machines copy",
		"Dev/web1")
}

// checkOrderDuringSlowCopy copies an image to the hypervisor at 4 Mbit/s, and changes a file there meanwhile. The best
// of some attempts counts, since the test shares its machine; an order behind the copy would always be late.
func (s *siteRig) checkOrderDuringSlowCopy(inNetwork string, agent *site.Agent) {
	image := make([]byte, 64<<20)
	rand.Read(image)
	s.must(os.WriteFile(s.dir+"/large.img", image, 0o600))
	listener, err := guest.InNamespace("/run/netns/"+strings.Fields(inNetwork)[3], func() (net.Listener, error) {
		return net.Listen("tcp4", outside+":0")
	})
	s.must(err)
	defer listener.Close()

	go http.Serve(listener, http.FileServer(http.Dir(s.dir)))
	s.sh(`echo '{"name": "n", "files": [{"name": "n", "path": "/n", "template": {"name": "n"}}]}' | muster app create -f -
		printf '${n}' >n; muster app edit n --upload n=n --detach; muster setting set n first --host hv1 --detach; muster app install n hv1`)
	idle := s.fastestOrder(agent, limit)
	s.sh(inNetwork + `tc qdisc add dev branch root tbf rate 4mbit burst 4k latency 50ms
		muster distribution create large --setting image=http://` + listener.Addr().String() +
		`/large.img --setting image.checksum=` + s.checksum(s.dir+"/large.img") + `
		muster host create web2 --platform hv1 --distribution large; muster machine provision web2 --detach`)
	sent := func() (n int) {
		_, stats, _ := strings.Cut(s.sh(inNetwork+"tc -s qdisc show dev branch"), "Sent")
		fmt.Sscan(stats, &n)
		return n
	}

	s.wait(func() error { return lacks(fmt.Sprint(sent() > 1<<20), "true") })
	before := sent()
	start := time.Now()
	during := s.fastestOrder(agent, idle+200*time.Millisecond)
	rate := float64(sent()-before) * 8 / 1e6 / time.Since(start).Seconds()
	s.t.Logf("an order took %s on the idle link, and %s during a copy at %.1f Mbit/s", idle, during, rate)
	if during > idle+200*time.Millisecond || rate < 2 {
		s.t.Error("want an order that is at most 200 ms late while the link is busy")
	}
}

// fastestOrder returns the shortest time from a write to its effect on the machine: of 5 attempts, or up to 50 until
// one is within want.
func (s *siteRig) fastestOrder(agent *site.Agent, want time.Duration) time.Duration {
	c, err := s.site.Client(0)
	s.must(err)
	var took []time.Duration
	for len(took) < 5 || (len(took) < 50 && slices.Min(took) > want) {
		value := rand.Text()
		asked := time.Now()
		_, err := c.UpdateHostSetting(s.t.Context(), "acme", "Dev", "hv1", "n",
			model.Setting{Key: "n", Value: model.ToJSON(value)})
		s.must(err)
		s.wait(func() error { return lacks(s.read(agent.Root+"/n"), value) })
		took = append(took, time.Since(asked))
	}

	return slices.Min(took)
}

func TestStreamsWorkWithRabbitMQOnceAgentsReachANode(t *testing.T) {
	rabbittest.Need(t)
	r := newRig(t, "qemu")
	s := &siteRig{rig: r, bin: testenv.Programs(t), dir: t.TempDir()}
	ports, err := freeport.Take("127.0.0.1", 2)
	s.must(err)
	s.must(os.WriteFile(s.dir+"/flags", nil, 0o600))
	s.start(site.Config{
		Nodes:           1,
		Host:            hypervisor.Address,
		Dial:            r.Dial,
		Prefix:          append(r.Prefix(), "sh", "-c", `exec "$@" $(cat "$0")`, s.dir+"/flags"),
		Bus:             fmt.Sprintf("amqp://orchestrator@%s:%d", hypervisor.Address, ports[0]),
		BusPasswordFile: rabbittest.PasswordFile(t),
	})

	node := s.site.Nodes[0]
	broker := rabbittest.StartAt(t, rabbittest.Options{
		Host:   hypervisor.Address,
		Port:   ports[0],
		Prefix: r.Prefix(),
		Auth:   "http://" + node.Admin + "/bus/auth",
	})

	s.startAgent("qemu:///system", broker.AgentURL)
	s.refused("muster platform machines hv1", "--public-stream-url")
	restartWith := func(address string) {
		s.must(os.WriteFile(s.dir+"/flags", []byte("--public-stream-url tls://"+address), 0o600))
		s.must(errors.Join(node.Stop(), node.Start(), s.site.WaitReady(t.Context(), 0)))
	}

	closed := fmt.Sprint("127.0.0.1:", ports[1])
	restartWith(closed)
	s.until("muster platform machines hv1", "it reaches no node for a stream ("+closed)
	restartWith(node.BusAddr)

	r.useBlankImage()
	s.sh(`muster distribution create blank --setting image=blank.img; muster host create web1 --platform hv1 --distribution blank
		muster setting set libvirt.type qemu --platform hv1 --detach; muster setting set vm_memory 32 --platform hv1 --detach; muster machine provision web1 --detach`)
	s.until("muster host timeline web1", "enroll") // libvirt takes no screenshot until the domain has started
	s.sh("muster machine console web1 --vnc", "hv1", "5900")
	s.sh("muster machine console web1 --screenshot screen.png")
	_, err = png.Decode(bytes.NewReader([]byte(s.read(s.dir + "/screen.png"))))
	s.must(err)
	s.must(lacks(s.greetingOfVNC(), "RFB 003"))
	s.sh("muster machine destroy web1 --yes --detach")
	s.wait(s.leftovers)
}

// greetingOfVNC returns the first line that a browser gets from the screen of web1.
func (s *siteRig) greetingOfVNC() string {
	request, err := http.NewRequest(http.MethodGet,
		s.site.Nodes[0].API()+"/organizations/acme/environments/Dev/hosts/web1/machine/vnc/ws", nil)
	s.must(err)
	request.SetBasicAuth("admin", strings.TrimSpace(s.read(s.site.AdminPasswordFile())))
	socket, _, err := websocket.Dial(s.t.Context(), request.URL.String(), &websocket.DialOptions{
		HTTPHeader: request.Header,
		HTTPClient: &http.Client{Transport: &http.Transport{DialContext: s.Dial}},
	})

	s.must(err)
	defer socket.CloseNow()
	line, _ := bufio.NewReader(websocket.NetConn(s.t.Context(), socket, websocket.MessageBinary)).ReadString('\n')
	return line
}
