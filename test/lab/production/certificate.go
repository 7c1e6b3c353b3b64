package production

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// certificateKey returns the key of every Balancer's certificate. It is fixed, so that a browser can trust it before
// any of them has started.
func certificateKey() (*ecdsa.PrivateKey, error) {
	seed := sha256.Sum256([]byte("only for tests"))
	return ecdsa.ParseRawPrivateKey(elliptic.P256(), seed[:])
}

// KeyPin returns the value for Chromium's flag --ignore-certificate-errors-spki-list with which it trusts every
// Balancer. Ignoring all certificate errors instead would turn off the browser's cache.
func KeyPin() (string, error) {
	key, err := certificateKey()
	if err != nil {
		return "", err
	}

	public, err := x509.MarshalPKIXPublicKey(key.Public())
	digest := sha256.Sum256(public)
	return base64.StdEncoding.EncodeToString(digest[:]), err
}

// createCertificate creates one self-signed certificate for all hosts. It also covers the name that the install guide
// uses for nginx, and the address from ExposeOnLoopback.
func (b *Balancer) createCertificate(t testing.TB) {
	t.Helper()
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: "muster"},
		DNSNames:              []string{"n1.example.com"},
		IPAddresses:           []net.IP{net.ParseIP("127.0.0.1"), net.ParseIP(b.Host.Address)},
		NotBefore:             time.Now().AddDate(-1, 0, 0),
		NotAfter:              time.Now().AddDate(1, 0, 0),
		IsCA:                  true,
		BasicConstraintsValid: true,
	}
	for _, host := range b.NodeHosts {
		template.IPAddresses = append(template.IPAddresses, net.ParseIP(host.Address))
	}

	key, err := certificateKey()
	must(t, err)
	encodedKey, err := x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	encoded, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	must(t, err)
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: encoded})

	b.CertificateFile = filepath.Join(t.TempDir(), "muster.crt")
	b.keyFile = b.CertificateFile + ".key" // HAProxy finds the key by this name
	must(t, os.WriteFile(b.CertificateFile, certificate, 0o600))
	must(t, os.WriteFile(b.keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encodedKey}), 0o600))

	b.tls = &tls.Config{RootCAs: x509.NewCertPool()}
	b.tls.RootCAs.AppendCertsFromPEM(certificate)
}
