//go:build lab

package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/poll"
)

// helloConn lets a TLS server read a client's hello, but not respond to it.
type helloConn struct {
	net.Conn
	from io.Reader
}

func (c helloConn) Read(p []byte) (int, error) { return c.from.Read(p) }
func (helloConn) Write(p []byte) (int, error)  { return len(p), nil }

// startFilteringProxy returns the URL of a proxy that allows only port 443 of example.com, which is at target. It also
// checks the name in the TLS handshake.
func startFilteringProxy(t *testing.T, target string) string {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		to, err := net.Dial("tcp", target)
		if err != nil {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		defer to.Close()

		from, _, _ := w.(http.Hijacker).Hijack()
		defer from.Close()

		fmt.Fprint(from, "HTTP/1.1 200 OK\r\n\r\n")
		name := ""
		_ = tls.Server(helloConn{from, io.TeeReader(from, to)}, &tls.Config{
			GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
				name = hello.ServerName
				return nil, errors.New("only the hello is needed")
			},
		}).Handshake()
		if r.Host != "example.com:443" || name != "example.com" {
			return
		}

		go func() {
			_, _ = io.Copy(to, from)
			to.Close()
		}()

		_, _ = io.Copy(from, to)
	}))

	t.Cleanup(proxy.Close)
	return proxy.URL
}

// startSharedPort runs the shipped HAProxy configuration in front of a node, and returns the shared address. Its
// certificate for example.com is in the file muster.pem.
func (d *disaster) startSharedPort(n *node) string {
	web := httptest.NewTLSServer(nil)
	web.Close()
	key, err := x509.MarshalPKCS8PrivateKey(web.TLS.Certificates[0].PrivateKey)
	must(d.t, err)
	d.write("muster.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw}))+
		string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))

	addresses := testPorts(d.t, 3)
	_, apiPort, _ := net.SplitHostPort(n.http)
	_, busPort, _ := net.SplitHostPort(n.bus)
	d.write("haproxy.cfg", strings.NewReplacer(
		"bind :80 ", "# ", `":5671`, `":`+busPort, "8000", apiPort, "abns@muster", "abns@muster"+apiPort,
		"fd-hard-limit 100000", "maxconn 200", " user haproxy", "", " group haproxy", "",
	).Replace(mustRead(d.t, filepath.Join(repository, "deploy/haproxy/haproxy.cfg"))))
	d.spawn(n, fmt.Sprintf("env NODE1=%[1]s NODE2=%[1]s NODE3=%[1]s SHARED_BIND=%s BUS_BIND=%s SECOND_PASS_BIND=%s "+
		"CERTIFICATE=muster.pem haproxy -db -f haproxy.cfg", loopback, addresses[0], addresses[1], addresses[2]))
	return addresses[0]
}

func TestAgentAndAPIShareOnePortBehindAProxyThatAllowsOneName(t *testing.T) {
	if _, err := exec.LookPath("haproxy"); err != nil {
		t.Skip(err)
	}

	t.Parallel()
	d := newDisaster(t)
	n := d.nodes[0]
	n.args = append(n.args, "--agent-packages", d.dir, "--public-bus-url", "amqps://example.com:443")
	n.start().waitLogin(n.passwordFile())
	d.describe(n)
	proxy := startFilteringProxy(t, d.startSharedPort(n))
	poll.Until(t, "the API on the shared port", func() bool {
		return d.shell(n, "curl -fsS --cacert muster.pem -x "+proxy+" https://example.com/readyz").Run() == nil
	})

	d.run(n, "cp $(command -v muster-agent) installed")
	d.spawn(n, "./installed run --bus amqps://example.com:443 --proxy "+proxy+
		" --token-file token --name web1 --state web1/state --root web1/root")
	d.have("s3cret before", "web1")

	d.write("VERSION", "2.0")
	d.write("muster-agent-linux-"+runtime.GOARCH, mustRead(t, filepath.Join(d.dir, "installed"))+"2")
	d.run(n, asFormerAdministrator+"muster agent upgrade web1 --yes")
	out := d.run(n, asFormerAdministrator+"muster ssh web1 -- echo through the proxy")
	if !strings.Contains(out, "through the proxy") {
		t.Errorf("the session printed %q", out)
	}
}
