package agent

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"

	"github.com/muster-hq/muster/dispatch/bus"
)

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
