package bus

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
)

// Pin verifies a hub of which only the digest of the CA is known, from a token or the request for a stream.
type Pin struct {
	Digest string // SHA-256 of the CA's DER, hexadecimal
	Learn  bool   // accept any CA; the first that is presented is the current one
	mu     sync.Mutex
	ca     *x509.Certificate // the CA that was verified
}

// Config returns TLS settings that require a chain to the pinned CA and a certificate for the bus's fixed name,
// whatever address was dialed.
func (p *Pin) Config() *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		InsecureSkipVerify: true, // VerifyConnection verifies, since only the digest of the root is known
		VerifyConnection:   p.verify,
	}
}

func (p *Pin) verify(cs tls.ConnectionState) error {
	i := slices.IndexFunc(cs.PeerCertificates[1:], func(c *x509.Certificate) bool {
		return wire.Digest(c.Raw) == p.Digest || (p.Learn && c.CheckSignatureFrom(c) == nil)
	})

	if i < 0 {
		return errors.New("the bus does not present the CA that the token pins: " +
			"the token (or the setting trust) is for another cluster, or the connection is intercepted")
	}

	ca := cs.PeerCertificates[1+i]
	if err := VerifyHub(cs, ca, time.Now()); err != nil {
		return fmt.Errorf("verify the bus: %w", err)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.ca = ca
	return nil
}

// VerifyHub checks that ca has certified the key of a hub for the bus's fixed name. A hub has a certificate for its one
// key from each CA that the cluster has had. The error is a *tls.CertificateVerificationError.
func VerifyHub(cs tls.ConnectionState, ca *x509.Certificate, now time.Time) error {
	opts := x509.VerifyOptions{DNSName: ServerName, Roots: x509.NewCertPool(), CurrentTime: now}
	opts.Roots.AddCert(ca)
	leaf := cs.PeerCertificates[0] // the handshake proves the possession of this key only
	for _, c := range cs.PeerCertificates[1:] {
		if bytes.Equal(c.RawSubjectPublicKeyInfo, leaf.RawSubjectPublicKeyInfo) &&
			bytes.Equal(c.AuthorityKeyId, ca.SubjectKeyId) {
			leaf = c
		}
	}

	if _, err := leaf.Verify(opts); err != nil {
		return &tls.CertificateVerificationError{UnverifiedCertificates: cs.PeerCertificates, Err: err}
	}

	return nil
}

// Learned returns the digest of the verified CA, or "".
func (p *Pin) Learned() string {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.ca == nil {
		return ""
	}

	return wire.Digest(p.ca.Raw)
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
