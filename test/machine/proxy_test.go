//go:build lab

package machine

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/site"
)

// publicAddress resolves nowhere, so a guest reaches it only through the proxy.
const publicAddress = "muster.invalid:443"

// startSharedPort runs the shipped HAProxy configuration on port 443, in front of the first node.
func (r *rig) startSharedPort() {
	r.t.Helper()
	certificate := filepath.Join(r.dir, "muster.pem")
	r.onHost("openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256",
		"-subj", "/CN=muster.invalid", "-out", certificate, "-keyout", certificate+".key")

	node := r.site.Nodes[0]
	_, apiPort, _ := net.SplitHostPort(node.HTTP)
	_, busPort, _ := net.SplitHostPort(strings.TrimPrefix(node.BusURL(), "amqps://"))
	shipped, err := os.ReadFile("../../deploy/haproxy/haproxy.cfg")
	r.must(err)
	config := r.local("haproxy.cfg", strings.NewReplacer(
		`":5671`, `":`+busPort, "8000", apiPort, "fd-hard-limit 100000", "maxconn 200",
	).Replace(string(shipped)))

	address := r.net.Address
	haproxy := site.NewProcess("haproxy", filepath.Join(r.dir, "haproxy.log"), "ip", "netns", "exec", r.net.Name,
		"env", "NODE1="+address, "NODE2="+address, "NODE3="+address, "SHARED_BIND=:443", "CERTIFICATE="+certificate,
		"haproxy", "-db", "-f", config)
	r.must(haproxy.Start())
	r.t.Cleanup(haproxy.Kill)
	r.wait("the API on port 443", func() error {
		return r.net.Command("curl", "-fsk", "--noproxy", "*", "https://"+address+"/readyz").Run()
	})
}

// startRestrictiveProxy returns the URL of a proxy that allows only publicAddress.
func (r *rig) startRestrictiveProxy() string {
	r.t.Helper()
	listener, err := r.net.Listen(3128)
	r.must(err)
	proxy := &http.Server{ReadHeaderTimeout: limit, Handler: http.HandlerFunc(r.tunnelToSharedPort)}
	go func() { _ = proxy.Serve(listener) }()
	r.t.Cleanup(func() { proxy.Close() })
	return "http://" + r.net.Address + ":3128"
}

func (r *rig) tunnelToSharedPort(w http.ResponseWriter, request *http.Request) {
	if request.Method != http.MethodConnect || request.Host != publicAddress {
		w.WriteHeader(http.StatusForbidden)
		return
	}

	to, err := r.net.Dial(r.net.Address + ":443")
	if err != nil {
		w.WriteHeader(http.StatusBadGateway)
		return
	}
	defer to.Close()

	from, _, _ := w.(http.Hijacker).Hijack()
	defer from.Close()

	fmt.Fprint(from, "HTTP/1.1 200 OK\r\n\r\n")
	go func() {
		_, _ = io.Copy(to, from)
		to.Close()
	}()

	_, _ = io.Copy(from, to)
}

func TestEarlierInstallLineWorksThroughAProxyThatAllowsOnlyPort443(t *testing.T) {
	if _, err := exec.LookPath("haproxy"); err != nil {
		guest.Skip(t, "haproxy is not installed")
	}

	dist := t.TempDir()
	r := startNode(t, "--agent-packages", dist+"/agent",
		"--public-url", "https://muster.invalid/api", "--public-bus-url", "amqps://"+publicAddress)
	r.startSharedPort()
	proxy := r.startRestrictiveProxy()

	binary, err := os.ReadFile(filepath.Join(r.bin, "muster-agent"))
	r.must(err)
	release := func(version string) {
		r.pack(version, dist, r.local("muster-agent-linux-"+runtime.GOARCH, string(binary)+version))
	}

	release("1.0.0")
	line := r.createToken("--expires", "8760h")
	release("1.1.0")

	// A user with sudo pastes the line. Only that shell knows the proxy.
	r.guest = guest.Boot(t, guest.Options{
		Network: r.net, OutboundOnly: true, Hostname: host, Packages: []string{"curl", "openssl", "sudo"},
	})
	r.sh("useradd bob; echo 'bob ALL=NOPASSWD: ALL' > /etc/sudoers.d/bob")
	r.paste("runuser -u bob sh <<'END'\nexport HTTPS_PROXY="+proxy+"\n"+line+"\nEND", 0, "enrolled as host web1")
	r.waitMuster([]string{"host", "show", host, "-o", "wide"}, "READY")
	r.expectBinary(string(binary) + "1.1.0")
	r.sh("HTTPS_PROXY=http://127.0.0.1:1 muster-agent doctor")

	release("1.2.0")
	r.muster("agent", "upgrade", host)
	r.expectBinary(string(binary) + "1.2.0")
	r.contains(r.muster("ssh", "root@"+host, "--", "echo $(whoami) on $(hostname)"), "root on web1")
}
