package pki

import (
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/internal/slicesx"
)

var (
	// ErrNotFound means that a directory contains no identity or no authority.
	ErrNotFound = errors.New("no certificate found")
	// ErrOtherCluster means that a server's authority is not the pinned one.
	ErrOtherCluster = errors.New(
		"the server belongs to another cluster than the token: its authority is not the pinned one; " +
			"after a rotation of the CA, create a new token")
)

// Identity is a node's key and certificate with the authority that it trusts. It is immutable.
type Identity struct {
	Node      string // the certificate's common name
	Instance  string // see Subject
	ClusterID string
	CA        *x509.Certificate
	cert      *x509.Certificate
	key       ed25519.PrivateKey
}

// newIdentity combines a key with its DER-encoded certificate. It fails unless the certificate matches the key, was
// signed by ca, and names a node and the same cluster as ca.
func newIdentity(key ed25519.PrivateKey, certDER []byte, ca *x509.Certificate) (*Identity, error) {
	cert, err := x509.ParseCertificate(certDER)
	if err != nil {
		return nil, fmt.Errorf("the node's certificate: %w", err)
	}

	if pub, ok := cert.PublicKey.(ed25519.PublicKey); !ok || !pub.Equal(key.Public()) {
		return nil, errors.New("the node's key does not belong to its certificate")
	}

	// The CA is self-signed, so checking its own signature detects damage to it.
	if err := errors.Join(ca.CheckSignatureFrom(ca), cert.CheckSignatureFrom(ca)); err != nil {
		return nil, fmt.Errorf("the node's certificate is not of this cluster's authority: %w", err)
	}

	id := &Identity{
		Node:      cert.Subject.CommonName,
		Instance:  cert.Subject.SerialNumber,
		ClusterID: clusterOf(cert),
		CA:        ca,
		cert:      cert,
		key:       key,
	}

	if id.Node == "" || id.ClusterID == "" || id.ClusterID != clusterOf(ca) {
		return nil, errors.New("the node's certificate does not name its node and cluster")
	}

	return id, nil
}

// The files below DATA/pki.
const (
	nodeFile  = "node.pem"   // the node's key, its certificate, and the authority's certificate
	caKeyFile = "ca-key.pem" // see Authorities.PEM
)

// Save atomically writes the identity to dir.
func (id *Identity) Save(dir Dir) error {
	text, err := keyPEM(id.key)
	if err != nil {
		return err
	}

	text = append(append(text, certPEM(id.cert.Raw)...), id.CAPEM()...)
	return dir.Write(nodeFile, text)
}

// Load reads an identity from dir, or returns ErrNotFound.
func Load(dir Dir) (*Identity, error) {
	text, err := readFile(dir, nodeFile)
	if err != nil {
		return nil, err
	}

	key, err := parseKey(text)
	if err != nil {
		return nil, fmt.Errorf("%s is damaged: %w", nodeFile, err)
	}

	// Skip the key. The node's certificate and the CA's certificate follow it.
	_, text = pem.Decode(text)
	cert, rest := pem.Decode(text)
	ca, err := ParseCert(rest)
	if cert == nil || err != nil {
		return nil, fmt.Errorf("%s is damaged: a certificate is missing: %w", nodeFile, err)
	}

	id, err := newIdentity(key, cert.Bytes, ca)
	if err != nil {
		return nil, fmt.Errorf("%s is damaged: %w", nodeFile, err)
	}

	return id, nil
}

func readFile(dir Dir, name string) ([]byte, error) {
	text, err := dir.Read(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, ErrNotFound
	}

	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", name, err)
	}

	return text, nil
}

// Fingerprint returns the authority's fingerprint, which join tokens pin.
func (id *Identity) Fingerprint() string { return Fingerprint(id.CA.Raw) }

// CAPEM returns the authority's certificate as PEM.
func (id *Identity) CAPEM() []byte { return certPEM(id.CA.Raw) }

// Expires returns when the certificate expires.
func (id *Identity) Expires() time.Time { return id.cert.NotAfter }

// Certificate returns the key and the chain for TLS. The chain includes the authority, so that a client that knows only
// its fingerprint can pin it.
func (id *Identity) Certificate() *tls.Certificate {
	return &tls.Certificate{Certificate: [][]byte{id.cert.Raw, id.CA.Raw}, PrivateKey: id.key, Leaf: id.cert}
}

func poolOf(cas ...*x509.Certificate) *x509.CertPool {
	p := x509.NewCertPool()
	for _, ca := range cas {
		p.AddCert(ca)
	}

	return p
}

// Holder holds a node's current identity. A renewal replaces it for new connections. It is safe for concurrent
// use.
type Holder struct {
	id      atomic.Pointer[Identity]
	trusted atomic.Pointer[Authorities]
	now     func() time.Time
}

// NewHolder returns a Holder of id. now is the clock for checking certificates; nil is the machine's.
func NewHolder(id *Identity, now func() time.Time) *Holder {
	h := &Holder{now: now}
	h.id.Store(id)
	return h
}

// Identity returns the current identity.
func (h *Holder) Identity() *Identity { return h.id.Load() }

// Replace sets the current identity. It must belong to the same node, and to a trusted authority.
func (h *Holder) Replace(id *Identity) { h.id.Store(id) }

// Trust replaces the authorities whose certificates are accepted. Until the first call, that is the one of the
// identity.
func (h *Holder) Trust(all Authorities) { h.trusted.Store(&all) }

// Trusts reports whether the other end of an established connection has a certificate of an authority that is still
// trusted.
func (h *Holder) Trusts(cs tls.ConnectionState) bool {
	return slices.ContainsFunc(cs.VerifiedChains, func(chain []*x509.Certificate) bool {
		return slices.ContainsFunc(h.roots(), chain[len(chain)-1].Equal)
	})
}

func (h *Holder) roots() []*x509.Certificate {
	all := h.trusted.Load()
	if all == nil {
		return []*x509.Certificate{h.Identity().CA}
	}

	return slicesx.Map(*all, func(a *Authority) *x509.Certificate { return a.cert })
}

// ServerTLS returns the configuration for accepting a connection now. It verifies a client certificate only if the
// client sends one; callers that need one must check the connection's PeerCertificates.
func (h *Holder) ServerTLS() *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS13,
		Time:           h.now,
		ClientAuth:     tls.VerifyClientCertIfGiven,
		ClientCAs:      poolOf(h.roots()...),
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return h.Identity().Certificate(), nil },
	}
}

// ClientTLS returns the configuration for dialing another node of the cluster now.
func (h *Holder) ClientTLS() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		Time:       h.now,
		RootCAs:    poolOf(h.roots()...),
		ServerName: NodeName,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return h.Identity().Certificate(), nil
		},
	}
}

// PinnedTLS returns the configuration for dialing a server of which only the authority's fingerprint is known.
// The server must present that authority and a certificate that it has signed for serverName.
func PinnedTLS(fingerprint, serverName string) *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		ServerName:         serverName,
		InsecureSkipVerify: true, // the chain is verified below, against the authority that the fingerprint names
		VerifyConnection: func(cs tls.ConnectionState) error {
			for _, ca := range cs.PeerCertificates[1:] {
				if Fingerprint(ca.Raw) == fingerprint {
					_, err := cs.PeerCertificates[0].Verify(x509.VerifyOptions{DNSName: serverName, Roots: poolOf(ca)})
					return err
				}
			}

			return ErrOtherCluster
		},
	}
}
