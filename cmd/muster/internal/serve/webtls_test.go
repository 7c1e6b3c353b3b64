package serve

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// writePair writes a self-signed certificate for this machine and its key.
func writePair(t *testing.T, dir, name string) (cert, key string) {
	t.Helper()
	return writePairUntil(t, dir, name, time.Now().Add(time.Hour))
}

func writePairUntil(t *testing.T, dir, name string, end time.Time) (cert, key string) {
	t.Helper()
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	c := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: name},
		NotBefore:             end.Add(-2 * time.Hour),
		NotAfter:              end,
		IPAddresses:           []net.IP{net.IPv4(127, 0, 0, 1)},
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
	}

	der, err := x509.CreateCertificate(rand.Reader, c, c, &k.PublicKey, k)
	if err != nil {
		t.Fatal(err)
	}

	raw, err := x509.MarshalPKCS8PrivateKey(k)
	if err != nil {
		t.Fatal(err)
	}

	cert = filepath.Join(dir, "cert.pem")
	key = filepath.Join(dir, "key.pem")
	writePEM(t, cert, "CERTIFICATE", der)
	writePEM(t, key, "PRIVATE KEY", raw)
	return cert, key
}

func writePEM(t *testing.T, path, kind string, der []byte) {
	t.Helper()
	if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
}

// While the new files are invalid, the error is logged once and the previous pair stays in use.
func TestCertificateIsReloaded(t *testing.T) {
	dir := t.TempDir()
	cert, key := writePair(t, dir, "first")
	var log bytes.Buffer
	p, err := newCertPair(cert, key, slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatal(err)
	}

	now := time.Now()
	p.now = func() time.Time { return now }
	served := func(after time.Duration) string {
		t.Helper()
		now = now.Add(after)
		client, server := net.Pipe()
		go func() {
			_ = tls.Server(server, p.tlsConfig()).Handshake() // the client's view is checked
			_ = server.Close()
		}()

		c := tls.Client(client, &tls.Config{InsecureSkipVerify: true})
		defer client.Close() //nolint:errcheck // a test's
		if err := c.Handshake(); err != nil {
			t.Fatal(err)
		}

		return c.ConnectionState().PeerCertificates[0].Subject.CommonName
	}

	if name := served(time.Minute); name != "first" {
		t.Errorf("at first %q", name)
	}

	writePair(t, dir, "second")
	if name := served(time.Second); name != "first" {
		t.Errorf("within the pause between two looks: %q", name)
	}

	if name := served(certCheckInterval); name != "second" || !strings.Contains(log.String(), "CN=second") {
		t.Errorf("new files: %q, %s", name, log.String())
	}

	keep := func(what string, spoil func()) {
		t.Helper()
		log.Reset()
		spoil()
		for range 3 {
			if name := served(certCheckInterval); name != "second" {
				t.Errorf("%s: %q", what, name)
			}
		}

		if n := strings.Count(log.String(), "stays in use"); n != 1 || strings.Contains(log.String(), "PRIVATE KEY") {
			t.Errorf("%s: logged %d times: %s", what, n, log.String())
		}
	}

	other := t.TempDir()
	_, otherKey := writePair(t, other, "other")
	b, err := os.ReadFile(otherKey)
	if err != nil {
		t.Fatal(err)
	}

	keep("the key of another certificate", func() { err = os.WriteFile(key, b, 0o600) })
	keep("nonsense", func() { err = os.WriteFile(cert, []byte("nonsense"), 0o600) })
	keep("no file", func() { err = os.Remove(cert) })
	writePair(t, dir, "third")
	if name := served(certCheckInterval); name != "third" {
		t.Errorf("good files again: %q", name)
	}
}

func TestCertificateOutsideItsValidityDoesNotReplaceValidOne(t *testing.T) {
	dir := t.TempDir()
	now := time.Now().Truncate(time.Second)
	end := now.Add(time.Hour)
	cert, key := writePairUntil(t, dir, "valid", end)
	p, err := newCertPair(cert, key, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}

	p.now = func() time.Time { return now }
	check := func(after time.Duration, name string, end time.Time, warning string) {
		t.Helper()
		now = now.Add(after)
		pair, _ := p.certificate(nil)
		got := strings.Join(p.warnings(), "\n")
		if pair.Leaf.Subject.CommonName != name || !p.expires().Equal(end) ||
			!strings.Contains(got, warning) || (warning == "" && got != "") {
			t.Errorf("want %s and %q, got %s until %s and %q", name, warning, pair.Leaf.Subject, p.expires(), got)
		}
	}

	writePairUntil(t, dir, "old", now.Add(-time.Hour))
	check(time.Minute, "valid", end, "CN=old expired on")
	next := now.Add(2*time.Hour + 10*time.Minute)
	writePairUntil(t, dir, "next", next)
	check(time.Minute, "valid", end, "CN=next is not valid before")
	check(10*time.Minute, "next", next, "")
}

func TestCertificateAtStart(t *testing.T) {
	dir := t.TempDir()
	cert, key := writePair(t, dir, "x")
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"--http-cert", cert}, "--http-cert and --http-key must be used together"},
		{[]string{"--http-key", key}, "--http-cert and --http-key must be used together"},
		{[]string{"--cors-origins", "https://a.example.org, *"},
			`--cors-origins "*": each origin must be a scheme and a host`},
		{[]string{"--cors-origins", "https://a.example.org/x"}, "each origin must be a scheme and a host"},
	} {
		if _, err := loaded(t, "", append([]string{"--name", "n1"}, c.args...)...); err == nil ||
			!strings.Contains(err.Error(), c.want) {
			t.Errorf("%v: %v", c.args, err)
		}
	}

	if _, err := newCertPair(key, cert, slog.New(slog.DiscardHandler)); err == nil ||
		!strings.Contains(err.Error(), "not a valid certificate and key pair") {
		t.Errorf("the two exchanged: %v", err)
	}

	if _, err := newCertPair(filepath.Join(dir, "absent"), key, slog.New(slog.DiscardHandler)); err == nil ||
		!strings.Contains(err.Error(), "absent") {
		t.Errorf("an absent file: %v", err)
	}
}

func TestPasswordsInClear(t *testing.T) {
	outside := &net.TCPAddr{IP: net.IPv4zero, Port: 8000}
	loop := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 8000}
	for _, c := range []struct {
		cfg  config
		at   net.Addr
		want bool
	}{
		{config{}, outside, true},
		{config{}, loop, false},
		{config{HTTPCert: "c", HTTPKey: "k"}, outside, false},
		{config{PublicURL: "https://m.example.org/api"}, outside, false},
		{config{PublicURL: "http://m.example.org/api"}, outside, true},
	} {
		if got := c.cfg.exposesPasswords(c.at); got != c.want {
			t.Errorf("%+v at %s: %t", c.cfg, c.at, got)
		}
	}
}

func TestServerOverTLS(t *testing.T) {
	cert, key := writePair(t, t.TempDir(), "muster")
	m := openTestServer(t, "--http-cert", cert, "--http-key", key)
	b, err := os.ReadFile(cert)
	if err != nil {
		t.Fatal(err)
	}

	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(b) {
		t.Fatal("no certificate")
	}

	c := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool}}, Timeout: 10 * time.Second}
	resp, err := c.Get("https://" + m.httpLn.Addr().String() + "/livez")
	if err != nil {
		t.Fatal(err)
	}

	_ = resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		t.Errorf("over TLS it answers %d", resp.StatusCode)
	}

	if resp, err := http.Get("http://" + m.httpLn.Addr().String() + "/livez"); err == nil {
		_ = resp.Body.Close()
		if resp.StatusCode == http.StatusOK {
			t.Error("it answers plain HTTP, too")
		}
	}
}
