// Package pki creates and stores the cluster's certificates.
//
// A cluster has two certificate authorities: one that its nodes trust, and one that agents pin. All keys are Ed25519. A
// node keeps its keys in PEM files under DATA/pki, with mode 0600. If the node has an unlock command, Dir encrypts
// them.
package pki

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"strconv"
	"time"
)

// Names in every node's certificate besides its own. Nodes verify each other by NodeName, and agents verify the
// bus by BusName, so the certificate is valid for any address or load balancer.
const (
	NodeName = "node.muster"
	BusName  = "bus.muster"
)

// DefaultLife is the default lifetime of a node's certificate.
const DefaultLife = 365 * 24 * time.Hour

// notBefore returns the start of every certificate. It depends on no clock, so a clock that is ahead cannot cause a
// certificate that is not valid yet.
func notBefore() time.Time { return time.Unix(0, 0).UTC() }

// Never returns the end of a certificate that does not expire (RFC 5280, section 4.1.2.5).
func Never() time.Time { return time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC) }

// Authority is a cluster's certificate authority, with its key. It is immutable and safe for concurrent use.
type Authority struct {
	cert *x509.Certificate
	key  ed25519.PrivateKey
}

// NewAuthority creates an authority with a random key for the cluster with that id. It does not expire.
func NewAuthority(clusterID string) (*Authority, error) {
	return newAuthority(pkix.Name{Organization: []string{clusterID}}, randomSeed())
}

// NewSuccessor creates an authority with a random key that is to replace ca.
func NewSuccessor(ca *x509.Certificate) (*Authority, error) {
	return newAuthority(pkix.Name{Organization: ca.Subject.Organization, SerialNumber: strconv.Itoa(generationOf(ca) + 1)},
		randomSeed())
}

// DeriveAuthority creates the authority whose key is a secret of 32 bytes. The same arguments give the same
// certificate.
func DeriveAuthority(clusterID string, secret []byte) (*Authority, error) {
	return newAuthority(pkix.Name{Organization: []string{clusterID}}, secret)
}

func randomSeed() []byte {
	seed := make([]byte, ed25519.SeedSize)
	_, _ = rand.Read(seed) // never fails
	return seed
}

// newAuthority creates a self-signed authority whose key is generated from seed. The certificate depends on neither a
// clock nor randomness, so the same arguments always produce the same fingerprint. DeriveAuthority relies on that.
func newAuthority(subject pkix.Name, seed []byte) (*Authority, error) {
	key := ed25519.NewKeyFromSeed(seed)
	subject.CommonName = "muster cluster authority"
	sum := sha256.Sum256(key.Public().(ed25519.PublicKey))
	tmpl := &x509.Certificate{
		SerialNumber:          new(big.Int).SetBytes(sum[:15]),
		Subject:               subject,
		NotBefore:             notBefore(),
		NotAfter:              Never(),
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLenZero:        true,
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		SubjectKeyId:          sum[:20],
	}

	// Ed25519 signatures are deterministic, so no source of randomness is needed.
	der, err := x509.CreateCertificate(nil, tmpl, tmpl, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("creating the authority: %w", err)
	}

	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("creating the authority: %w", err)
	}

	return &Authority{cert: cert, key: key}, nil
}

// Cert returns the authority's certificate.
func (a *Authority) Cert() *x509.Certificate { return a.cert }

// Fingerprint returns the fingerprint of the authority's certificate.
func (a *Authority) Fingerprint() string { return Fingerprint(a.cert.Raw) }

// CertPEM returns the authority's certificate as PEM.
func (a *Authority) CertPEM() []byte { return certPEM(a.cert.Raw) }

// KeyPEM returns the authority's private key as PEM (PKCS 8).
func (a *Authority) KeyPEM() ([]byte, error) { return keyPEM(a.key) }

// DeriveKey returns a P-256 key for a purpose. It is always the same, and reveals nothing about the authority's key.
func (a *Authority) DeriveKey(purpose string) (*ecdsa.PrivateKey, error) {
	scalar, err := hkdf.Key(sha256.New, a.key.Seed(), nil, purpose, sha256.Size)
	if err != nil {
		return nil, err
	}

	scalar[0] >>= 1 // keeps it below the order of the curve
	return ecdsa.ParseRawPrivateKey(elliptic.P256(), scalar)
}

// ClusterID returns the id of the authority's cluster.
func (a *Authority) ClusterID() string { return clusterOf(a.cert) }

// Subject is the node that a certificate is issued for.
type Subject struct {
	Name     string
	Instance string // distinguishes the node from others with the same name
}

// Issue creates a key and its certificate, which is valid until the given time.
func (a *Authority) Issue(subject Subject, until time.Time) (*Identity, error) {
	return a.certify(ed25519.NewKeyFromSeed(randomSeed()), subject, until)
}

// certify issues a certificate for key that is valid until the given time. It works for both ends of a TLS connection,
// and under the fixed names by which nodes and agents verify their peers.
func (a *Authority) certify(key ed25519.PrivateKey, subject Subject, until time.Time) (*Identity, error) {
	serial := make([]byte, 15)
	_, _ = rand.Read(serial) // never fails
	tmpl := &x509.Certificate{
		SerialNumber: new(big.Int).SetBytes(serial),
		Subject: pkix.Name{
			CommonName:   subject.Name,
			SerialNumber: subject.Instance,
			Organization: []string{a.ClusterID()},
		},
		NotBefore:   notBefore(),
		NotAfter:    until,
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		DNSNames:    []string{subject.Name, NodeName, BusName, "localhost"},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1).To4(), net.IPv6loopback},
	}

	der, err := x509.CreateCertificate(nil, tmpl, a.cert, key.Public(), a.key)
	if err != nil {
		return nil, fmt.Errorf("signing the certificate of %s: %w", subject.Name, err)
	}

	return newIdentity(key, der, a.cert)
}

// Fingerprint returns the SHA-256 of a certificate's DER in lower-case hex, which join tokens pin.
func Fingerprint(der []byte) string {
	sum := sha256.Sum256(der)
	return hex.EncodeToString(sum[:])
}

// ParseCert parses a PEM certificate.
func ParseCert(text []byte) (*x509.Certificate, error) {
	block, _ := pem.Decode(text)
	if block == nil || block.Type != "CERTIFICATE" {
		return nil, errors.New("no PEM certificate found")
	}

	return x509.ParseCertificate(block.Bytes)
}

func parseKey(text []byte) (ed25519.PrivateKey, error) {
	block, _ := pem.Decode(text)
	if block == nil || block.Type != "PRIVATE KEY" {
		return nil, errors.New("no PEM private key found")
	}

	k, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("reading the private key: %w", err)
	}

	key, ok := k.(ed25519.PrivateKey)
	if !ok {
		return nil, errors.New("the private key is not Ed25519")
	}

	return key, nil
}

func certPEM(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

func keyPEM(key ed25519.PrivateKey) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("encoding a private key: %w", err)
	}

	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

func clusterOf(cert *x509.Certificate) string {
	if len(cert.Subject.Organization) == 1 {
		return cert.Subject.Organization[0]
	}

	return ""
}
