package agent

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"github.com/muster-hq/muster/dispatch/bus"
)

// pin verifies the bus during enrolment, when only the digest of its CA is known, from the token.
type pin struct {
	digest string // SHA-256 of the CA's DER, hexadecimal
	learn  bool   // accept any CA
	mu     sync.Mutex
	ca     *x509.Certificate // the CA that was verified
}

// config returns TLS settings that require a chain to the pinned CA and a certificate for the bus's fixed name,
// whatever address was dialled.
func (p *pin) config() *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		ServerName:         bus.ServerName,
		InsecureSkipVerify: true, // VerifyConnection verifies, since only the digest of the root is known
		VerifyConnection:   p.verify,
	}
}

func (p *pin) verify(cs tls.ConnectionState) error {
	roots, others := x509.NewCertPool(), x509.NewCertPool()
	var ca *x509.Certificate
	for _, c := range cs.PeerCertificates[1:] {
		if sum := sha256.Sum256(c.Raw); hex.EncodeToString(sum[:]) == p.digest || p.learn && c.CheckSignatureFrom(c) == nil {
			ca = c
			roots.AddCert(c)
		} else {
			others.AddCert(c)
		}
	}
	if ca == nil {
		return errors.New("the bus does not present the CA that the token pins: the token (or the setting trust) is for another cluster, or the connection is intercepted")
	}
	opts := x509.VerifyOptions{DNSName: bus.ServerName, Roots: roots, Intermediates: others}
	if _, err := cs.PeerCertificates[0].Verify(opts); err != nil {
		return fmt.Errorf("verify the bus: %w", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ca = ca
	return nil
}

// learned returns the digest of the verified CA, or "".
func (p *pin) learned() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ca == nil {
		return ""
	}
	sum := sha256.Sum256(p.ca.Raw)
	return hex.EncodeToString(sum[:])
}

// pem returns the verified CA, or nil.
func (p *pin) pem() []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ca == nil {
		return nil
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.ca.Raw})
}

// memberTLS returns the TLS settings of an enrolled agent, or nil to use the system's roots.
func memberTLS(dir string, id Identity) (*tls.Config, error) {
	if !id.PinnedCA {
		return nil, nil
	}
	path := filepath.Join(dir, caFile)
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read the CA of the bus: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(data) {
		return nil, fmt.Errorf("%s holds no certificate: remove the state directory and enrol this machine again", path)
	}
	return &tls.Config{MinVersion: tls.VersionTLS13, ServerName: bus.ServerName, RootCAs: roots}, nil
}
