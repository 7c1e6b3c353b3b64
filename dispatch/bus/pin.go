package bus

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"sync"
)

// Pin verifies a hub of which only the digest of the CA is known, from a token or the request for a stream.
type Pin struct {
	Digest string // SHA-256 of the CA's DER, hexadecimal
	Learn  bool   // accept any CA
	mu     sync.Mutex
	ca     *x509.Certificate // the CA that was verified
}

// Config returns TLS settings that require a chain to the pinned CA and a certificate for the bus's fixed name,
// whatever address was dialled.
func (p *Pin) Config() *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		ServerName:         ServerName,
		InsecureSkipVerify: true, // VerifyConnection verifies, since only the digest of the root is known
		VerifyConnection:   p.verify,
	}
}

func (p *Pin) verify(cs tls.ConnectionState) error {
	roots, others := x509.NewCertPool(), x509.NewCertPool()
	var ca *x509.Certificate
	for _, c := range cs.PeerCertificates[1:] {
		if sum := sha256.Sum256(c.Raw); hex.EncodeToString(sum[:]) == p.Digest || p.Learn && c.CheckSignatureFrom(c) == nil {
			ca = c
			roots.AddCert(c)
		} else {
			others.AddCert(c)
		}
	}
	if ca == nil {
		return errors.New("the bus does not present the CA that the token pins: the token (or the setting trust) is for another cluster, or the connection is intercepted")
	}
	opts := x509.VerifyOptions{DNSName: ServerName, Roots: roots, Intermediates: others}
	if _, err := cs.PeerCertificates[0].Verify(opts); err != nil {
		return fmt.Errorf("verify the bus: %w", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ca = ca
	return nil
}

// Learned returns the digest of the verified CA, or "".
func (p *Pin) Learned() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ca == nil {
		return ""
	}
	sum := sha256.Sum256(p.ca.Raw)
	return hex.EncodeToString(sum[:])
}

// PEM returns the verified CA, or nil.
func (p *Pin) PEM() []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ca == nil {
		return nil
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.ca.Raw})
}
