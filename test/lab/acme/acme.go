// Package acme runs Pebble, a real ACME certificate authority for tests, with a DNS server, on the network of guests.
package acme

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/site"
)

// DefaultLifetime is how long Let's Encrypt's certificates are valid.
const DefaultLifetime = 90 * 24 * time.Hour

// timeout bounds the start of a CA, and each request.
const timeout = time.Minute

// CA is a running certificate authority. It validates each name on port 80 of the address that Resolve has set.
type CA struct {
	// Directory is the URL for the setting acme_server.
	Directory string

	network *guest.Network
	address string
	dir     string
	roots   *x509.CertPool // of the certificates that it issues
}

// Start runs a CA on an address of its own until the test ends. Its certificates are valid for lifetime. It skips the
// test if Pebble is missing.
func Start(t testing.TB, network *guest.Network, lifetime time.Duration) *CA {
	t.Helper()
	if _, err := exec.LookPath("pebble"); err != nil {
		guest.Skip(t, "pebble is not installed (package pebble)")
	}

	host := network.NewHost(t)
	ca := &CA{
		Directory: "https://" + host.Address + ":14000/dir",
		network:   network,
		address:   host.Address,
		dir:       t.TempDir(),
		roots:     x509.NewCertPool(),
	}

	if err := ca.configure(lifetime); err != nil {
		t.Fatalf("configure Pebble: %v", err)
	}

	// By default, Pebble sleeps, rejects requests and reuses validations at random.
	ca.run(t, host, "dns", "pebble-challtestsrv", "-defaultIPv4=", "-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01=")
	ca.run(t, host, "pebble", "env", "PEBBLE_VA_NOSLEEP=1", "PEBBLE_AUTHZREUSE=0", "PEBBLE_WFE_NONCEREJECT=0",
		"pebble", "-config", ca.path("pebble.json"), "-dnsserver", "127.0.0.1:8053")
	err := poll.Wait(t.Context(), "Pebble", timeout, func(context.Context) (bool, error) { return true, ca.loadRoot() })
	if err != nil {
		t.Fatal(err)
	}

	return ca
}

func (ca *CA) path(name string) string { return filepath.Join(ca.dir, name) }

// configure writes Pebble's configuration, and the certificate of its API.
func (ca *CA) configure(lifetime time.Duration) error {
	out, err := exec.Command("openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256",
		"-subj", "/CN="+ca.address, "-addext", "subjectAltName=IP:"+ca.address,
		"-out", ca.path("api.pem"), "-keyout", ca.path("api.key")).CombinedOutput()
	if err != nil {
		return fmt.Errorf("openssl: %w: %s", err, out)
	}

	config, err := json.Marshal(map[string]any{"pebble": map[string]any{
		"listenAddress":             ":14000",
		"managementListenAddress":   ":15000",
		"certificate":               ca.path("api.pem"),
		"privateKey":                ca.path("api.key"),
		"httpPort":                  80,
		"tlsPort":                   443,
		"certificateValidityPeriod": int(lifetime.Seconds()),
	}})
	if err != nil {
		return err
	}

	return os.WriteFile(ca.path("pebble.json"), config, 0o600)
}

func (ca *CA) run(t testing.TB, host *guest.Host, name string, argv ...string) {
	t.Helper()
	process := site.NewProcess(name, ca.path(name+".log"), host.Command(argv...).Args...)
	if err := process.Start(); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		process.Kill()
		if t.Failed() {
			t.Logf("== %s\n%s", name, process.Tail())
		}
	})
}

// client returns a client that trusts roots, and connects to address regardless of the URL.
func (ca *CA) client(address string, roots *x509.CertPool) *http.Client {
	return &http.Client{Timeout: timeout, Transport: &http.Transport{
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return ca.network.Dial(address) },
		TLSClientConfig:   &tls.Config{RootCAs: roots},
		DisableKeepAlives: true,
	}}
}

// loadRoot fetches the root certificate, which Pebble creates at each start.
func (ca *CA) loadRoot() error {
	api, err := os.ReadFile(ca.path("api.pem"))
	if err != nil {
		return err
	}

	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(api)
	response, err := ca.client(ca.address+":15000", trusted).Get("https://" + ca.address + "/roots/0")
	if err != nil {
		return err
	}

	defer response.Body.Close()

	root, err := io.ReadAll(response.Body)
	if err == nil && !ca.roots.AppendCertsFromPEM(root) {
		return fmt.Errorf("the root is not a certificate: %q", root)
	}

	return err
}

// Trust lets certbot in a guest connect to the CA. The guest may install ca-certificates before or afterward.
func (ca *CA) Trust(t testing.TB, g *guest.Guest) {
	t.Helper()
	g.Put(t, ca.path("api.pem"), "/usr/local/share/ca-certificates/pebble-"+ca.address+".crt", 0o644)
	g.MustRun(t, "sh", "-ec", "if command -v update-ca-certificates; then update-ca-certificates; fi")
}

// Resolve makes the CA find a name at an IPv4 address, instead of any earlier one. Other names don't resolve.
func (ca *CA) Resolve(t testing.TB, name, address string) {
	t.Helper()
	body := fmt.Sprintf(`{"host": %q, "addresses": [%q]}`, name, address)
	for _, path := range []string{"/clear-a", "/add-a"} {
		response, err := ca.client(ca.address+":8055", nil).Post("http://dns"+path, "", strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}

		_ = response.Body.Close()
		if response.StatusCode != http.StatusOK {
			t.Fatalf("the DNS server responds to %s with %s", path, response.Status)
		}
	}
}

// Orders returns how many certificates clients have asked for, with or without success.
func (ca *CA) Orders(t testing.TB) int {
	t.Helper()
	log, err := os.ReadFile(ca.path("pebble.log"))
	if err != nil {
		t.Fatal(err)
	}

	return strings.Count(string(log), "Added order ")
}

// Client returns an HTTP client that trusts only the CA's certificates, and sends every request to port 443 of an
// address, on a new connection.
func (ca *CA) Client(address string) *http.Client { return ca.client(address+":443", ca.roots) }

// Get requests https://name/ from port 443 of an address, and returns the server's certificate and the page, whatever
// its status. It fails unless the CA has issued a certificate for the name that is valid now.
func (ca *CA) Get(address, name string) (*x509.Certificate, string, error) {
	response, err := ca.Client(address).Get("https://" + name + "/")
	if err != nil {
		return nil, "", err
	}

	defer response.Body.Close()

	page, err := io.ReadAll(response.Body)
	return response.TLS.PeerCertificates[0], string(page), err
}
