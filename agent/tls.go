package agent

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/atomicfile"
)

// memberTLS returns the TLS settings with which an enrolled agent verifies the bus, or nil to use the system's roots.
// The pinned CA is read again for each handshake, so that a rotation needs no restart.
func memberTLS(dir string, id Identity, now func() time.Time) (*tls.Config, error) {
	if !id.PinnedCA {
		return nil, nil
	}

	if _, err := readCAs(dir); err != nil {
		return nil, err
	}

	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		NextProtos:         []string{bus.OrganizationProtocol + id.OrgID},
		InsecureSkipVerify: true, // VerifyConnection verifies
		VerifyConnection: func(cs tls.ConnectionState) error {
			cas, err := readCAs(dir)
			if err != nil {
				return err
			}

			return bus.VerifyHub(cs, cas[0], now())
		},
	}, nil
}

// readCAs returns the pinned CA, followed by those that it has replaced, which are not trusted.
func readCAs(dir string) (cas []*x509.Certificate, err error) {
	path := filepath.Join(dir, caFile)
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read the CA of the bus: %w", err)
	}

	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		ca, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			break
		}

		cas = append(cas, ca)
	}

	if len(cas) == 0 {
		return nil, fmt.Errorf("%s holds no certificate: remove the state directory and enroll this machine again", path)
	}

	return cas, nil
}

// replaceCA pins the DER-encoded CA certificate der. The old CAs stay in the file after it, for wasReplaced.
func replaceCA(dir string, der []byte) error {
	if _, err := x509.ParseCertificate(der); err != nil {
		return fmt.Errorf("the new CA: %w", err)
	}

	path := filepath.Join(dir, caFile)
	old, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("read the CA of the bus: %w", err)
	}

	return atomicfile.Write(path, append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), old...))
}

// pinnedDigest returns the digest of the pinned CA, "" if there is none.
func pinnedDigest(dir string, id Identity) string {
	cas, err := readCAs(dir)
	if !id.PinnedCA || err != nil {
		return ""
	}

	return wire.Digest(cas[0].Raw)
}

// wasReplaced reports whether a rotation has replaced the CA with that digest.
func wasReplaced(dir, digest string) bool {
	cas, err := readCAs(dir)
	return err == nil && slices.ContainsFunc(cas[1:], func(ca *x509.Certificate) bool {
		return wire.Digest(ca.Raw) == digest
	})
}
