package pki

import (
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/muster-hq/muster/internal/slicesx"
)

// Authorities is a list of certificate authorities with their private keys. A node has two during a rotation, and
// otherwise one.
type Authorities []*Authority

// Get returns the authority with a fingerprint, or nil.
func (all Authorities) Get(fingerprint string) *Authority {
	for _, a := range all {
		if a.Fingerprint() == fingerprint {
			return a
		}
	}

	return nil
}

// With returns a copy of all with the authorities from more appended, skipping duplicates.
func (all Authorities) With(more ...*Authority) Authorities {
	all = slices.Clone(all)
	for _, a := range more {
		if all.Get(a.Fingerprint()) == nil {
			all = append(all, a)
		}
	}

	return all
}

// Fingerprints returns the fingerprint of each authority.
func (all Authorities) Fingerprints() []string {
	return slicesx.Map(all, (*Authority).Fingerprint)
}

// PEM returns the key and the certificate of each authority.
func (all Authorities) PEM() (text []byte, err error) {
	for _, a := range all {
		key, err := a.KeyPEM()
		if err != nil {
			return nil, err
		}

		text = slices.Concat(text, key, a.CertPEM())
	}

	return text, nil
}

// ParseAuthorities parses the output of Authorities.PEM. It returns one authority for each private key in text, in the
// order of the keys. A key's certificate may appear anywhere in text, but must be present. Certificates without a key
// are ignored.
func ParseAuthorities(text []byte) (all Authorities, err error) {
	var keys []ed25519.PrivateKey
	var certs []*x509.Certificate
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := ParseCert(pem.EncodeToMemory(block)); err == nil {
			certs = append(certs, cert)
			continue
		}

		key, err := parseKey(pem.EncodeToMemory(block))
		if err != nil {
			return nil, fmt.Errorf("an authority's key: %w", err)
		}

		keys = append(keys, key)
	}

	// Pair each private key with the certificate that has its public key.
	for _, key := range keys {
		i := slices.IndexFunc(certs, func(c *x509.Certificate) bool {
			return key.Public().(ed25519.PublicKey).Equal(c.PublicKey)
		})
		if i < 0 {
			return nil, errors.New("an authority's key does not belong to its certificate")
		}

		all = all.With(&Authority{cert: certs[i], key: key})
	}

	return all, nil
}

// Save atomically writes the authorities to dir.
func (all Authorities) Save(dir Dir) error {
	text, err := all.PEM()
	if err != nil {
		return err
	}

	return dir.Write(caKeyFile, text)
}

// LoadAuthorities reads the authorities in dir, of which one must have issued id. It returns ErrNotFound if the file is
// not there.
func LoadAuthorities(dir Dir, id *Identity) (Authorities, error) {
	text, err := readFile(dir, caKeyFile)
	if err != nil {
		return nil, err
	}

	all, err := ParseAuthorities(append(text, id.CAPEM()...))
	if err != nil {
		return nil, fmt.Errorf("%s is damaged: %w", caKeyFile, err)
	}

	if all.Get(id.Fingerprint()) == nil {
		return nil, fmt.Errorf("%s is damaged: it lacks the authority of the node's certificate", caKeyFile)
	}

	return all, nil
}

// IssueForAll creates one key and a non-expiring certificate for it from each authority. The chain lists each
// certificate followed by its authority, so a client may pin any of them. No authority signs another, so a stolen old
// authority can't deceive clients that pin a newer one.
func (all Authorities) IssueForAll(subject Subject) (*tls.Certificate, error) {
	first, err := all[0].Issue(subject, Never())
	if err != nil {
		return nil, err
	}

	chain := first.Certificate()
	for _, a := range all[1:] {
		id, err := a.certify(first.key, subject, Never())
		if err != nil {
			return nil, err
		}

		chain.Certificate = append(chain.Certificate, id.Certificate().Certificate...)
	}

	return chain, nil
}

// generationOf returns how many predecessors an authority has.
func generationOf(ca *x509.Certificate) int {
	n, _ := strconv.Atoi(ca.Subject.SerialNumber) // the first one has none
	return n
}

// Superseded reports whether a handshake failed because the other node presented a successor of this identity's
// authority. That claim is not authenticated.
func (id *Identity) Superseded(err error) bool {
	failed, ok := errors.AsType[*tls.CertificateVerificationError](err)
	return ok && errors.As(err, new(x509.UnknownAuthorityError)) &&
		slices.ContainsFunc(failed.UnverifiedCertificates, func(c *x509.Certificate) bool {
			return c.IsCA && clusterOf(c) == id.ClusterID && generationOf(c) > generationOf(id.CA)
		})
}
