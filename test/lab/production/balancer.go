package production

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/site"
)

// Proxy is the program that a load balancer runs.
type Proxy string

// The proxies that the install guide describes.
const (
	HAProxy Proxy = "haproxy" // with deploy/haproxy/haproxy.cfg
	Nginx   Proxy = "nginx"   // with the lines in the install guide; agents connect to the nodes
)

// Balancer is a load balancer on a network that also has three hosts for its nodes.
type Balancer struct {
	Network   *guest.Network // guests can join it
	Host      *guest.Host
	NodeHosts []*guest.Host

	URL    string       // of the web interface; the API is below /api
	BusURL string       // for agents; "" with Nginx
	HTTP   *http.Client // reaches the load balancer and the nodes, and follows no redirect

	CertificateFile string // has the self-signed certificate of the load balancer and the nodes
	keyFile         string
	tls             *tls.Config
}

// StartBalancer creates the network, and runs the proxy until the test ends. Start adds real nodes, and Serve adds fake
// ones. Without root or the proxy, StartBalancer skips the test, or fails it with CI=true.
func StartBalancer(t testing.TB, proxy Proxy) *Balancer {
	t.Helper()
	if _, err := exec.LookPath(string(proxy)); err != nil {
		guest.Skip(t, string(proxy)+" is not installed (make setup installs it)")
	}

	b := &Balancer{Network: guest.NewNetwork(t)}
	for range 3 {
		host := b.Network.NewHost(t)
		b.NodeHosts = append(b.NodeHosts, host)

		// Nothing outside the network responds, and a node should learn that immediately.
		must(t, host.Command("ip", "route", "del", "default").Run())
	}

	b.Host = b.Network.NewHost(t)
	b.URL = "https://" + b.Host.Address
	b.createCertificate(t)

	transport := &http.Transport{DialContext: b.Dial, TLSClientConfig: b.tls, MaxIdleConnsPerHost: 64}
	t.Cleanup(transport.CloseIdleConnections)
	b.HTTP = &http.Client{
		Transport:     transport,
		Timeout:       time.Minute,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}

	enter := []string{"ip", "netns", "exec", b.Host.Name}
	switch proxy {
	case HAProxy:
		b.BusURL = "amqps://" + b.address()
		site.StartForTest(t, append(enter, b.haproxyCommand(t)...)...)
	case Nginx:
		site.StartForTest(t, append(enter, b.nginxCommand(t)...)...)
	}

	waitFor(t, string(proxy)+" to listen", func(context.Context) (bool, error) {
		conn, err := b.Network.Dial(b.address())
		if err != nil {
			return false, err
		}

		return true, conn.Close()
	})

	return b
}

func (b *Balancer) address() string { return net.JoinHostPort(b.Host.Address, "443") }

// haproxyCommand uses the variables from the install guide. The nodes' names are only in /etc/hosts, and no name
// server responds.
func (b *Balancer) haproxyCommand(t testing.TB) []string {
	t.Helper()
	var hosts strings.Builder
	for i, host := range b.NodeHosts {
		fmt.Fprintf(&hosts, "%s n%d.example.com\n", host.Address, i+1)
	}

	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "hosts"), []byte(hosts.String()), 0o644))
	must(t, os.WriteFile(filepath.Join(dir, "resolv.conf"), []byte("nameserver 127.0.0.1\n"), 0o644))

	// These mounts are private, because ip netns exec has created a mount namespace.
	const script = `mount --bind "$0/hosts" /etc/hosts && mount --bind "$0/resolv.conf" /etc/resolv.conf && exec "$@"`
	return []string{
		"sh", "-c", script, dir,
		"env", "NODE1=n1.example.com", "NODE2=n2.example.com", "NODE3=n3.example.com",
		"NODE_CA=" + b.CertificateFile, "CERTIFICATE=" + b.CertificateFile,
		"haproxy", "-db", "-f", repositoryFile(t, "deploy/haproxy/haproxy.cfg"),
	}
}

// nginxCommand takes the configuration from the install guide, and replaces only its addresses and paths.
func (b *Balancer) nginxCommand(t testing.TB) []string {
	t.Helper()
	guide, err := os.ReadFile(repositoryFile(t, "docs/guides/install-cluster.md"))
	must(t, err)
	block := regexp.MustCompile("(?s)```nginx\n(.*?)```").FindSubmatch(guide)
	if block == nil {
		t.Fatal("the install guide has no configuration for nginx")
	}

	lines := strings.NewReplacer(
		"n1.example.com:", b.NodeHosts[0].Address+":",
		"n2.example.com:", b.NodeHosts[1].Address+":",
		"n3.example.com:", b.NodeHosts[2].Address+":",
		"/etc/nginx/muster.pem", b.CertificateFile,
		"/etc/nginx/muster.key", b.keyFile,
		"/etc/nginx/api.crt", b.CertificateFile,
	).Replace(string(block[1]))

	// Without a master process, killing nginx leaves no workers behind.
	dir := t.TempDir()
	file := filepath.Join(dir, "nginx.conf")
	config := "daemon off; master_process off; pid nginx.pid; events {}\n" +
		"http { access_log /dev/stdout; client_body_temp_path body; proxy_temp_path proxy;\n" + lines + "}\n"
	must(t, os.WriteFile(file, []byte(config), 0o600))
	return []string{"nginx", "-e", "stderr", "-p", dir, "-c", file}
}

// Dial connects from the network's own namespace. It has the signature of http.Transport.DialContext.
func (b *Balancer) Dial(_ context.Context, _, address string) (net.Conn, error) {
	// The namespace has another loopback interface than the one that ExposeOnLoopback uses.
	if "https://"+address == b.URL {
		address = b.address()
	}

	return b.Network.Dial(address)
}

// ExposeOnLoopback forwards a port of this machine's loopback interface to the load balancer, and changes URL and
// BusURL to it. It is for clients that run outside the network, such as a browser. Guests, and the commands of a
// Cluster, can't reach those URLs. Call it before Start.
func (b *Balancer) ExposeOnLoopback(t testing.TB) {
	t.Helper()
	address := b.ForwardFromLoopback(t)
	b.URL = "https://" + address
	if b.BusURL != "" {
		b.BusURL = "amqps://" + address
	}
}

// ForwardFromLoopback returns a loopback address outside the network that leads to the load balancer. Unlike
// ExposeOnLoopback, it leaves the cluster's public URLs as guests need them.
func (b *Balancer) ForwardFromLoopback(t testing.TB) (address string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { _ = listener.Close() })

	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}

			go b.forward(conn)
		}
	}()

	return listener.Addr().String()
}

// forward connects a client to the load balancer, until one of them closes its connection.
func (b *Balancer) forward(client net.Conn) {
	defer client.Close()

	server, err := b.Network.Dial(b.address())
	if err != nil {
		return
	}

	go func() {
		_, _ = io.Copy(server, client)
		_ = server.Close()
	}()

	_, _ = io.Copy(client, server)
}

// Serve runs a handler in place of node i, which is counted from 0, until the test ends or the server is closed. The
// handler also receives the health checks.
func (b *Balancer) Serve(t testing.TB, i int, handler http.Handler) *http.Server {
	t.Helper()
	listener, err := guest.InNamespace("/run/netns/"+b.NodeHosts[i].Name, func() (net.Listener, error) {
		return net.Listen("tcp4", ":8000")
	})
	must(t, err)

	// Health checks that are cut off would fill the log with failed handshakes.
	server := &http.Server{Handler: handler, ErrorLog: log.New(io.Discard, "", 0)}
	go func() { _ = server.ServeTLS(listener, b.CertificateFile, b.keyFile) }()
	t.Cleanup(func() { _ = server.Close() })
	return server
}

// repositoryFile returns the absolute path of a file in the repository, from whichever package the test runs in.
func repositoryFile(t testing.TB, name string) string {
	t.Helper()
	dir, err := os.Getwd()
	must(t, err)
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return filepath.Join(dir, name)
		}
	}

	t.Fatalf("%s was not found above the test's directory", name)
	return ""
}

func waitFor(t testing.TB, what string, condition func(context.Context) (bool, error)) {
	t.Helper()
	must(t, poll.Wait(t.Context(), what, poll.Timeout, condition))
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
