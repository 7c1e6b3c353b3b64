package serve

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"
)

// A server has no core while it waits for the other nodes.
func TestServerWithoutCoreHasGaugesAndCountsOnlyWithAdminListen(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"", ":8003"} {
		m := newMetrics(&server{
			cfg: config{AdminListen: address, Data: t.TempDir(), version: "1.2.3"},
			log: slog.New(slog.DiscardHandler),
		})

		b, err := m.text()
		text := string(b)
		counts := address != ""
		if err != nil || !strings.Contains(text, "\nmuster_cluster_has_leader 0\n") ||
			!strings.Contains(text, `muster_build_info{version="1.2.3"} 1`) {
			t.Errorf("--admin-listen %q: %v\n%s", address, err, text)
		}

		if (m.observer() != nil) != counts || strings.Contains(text, "muster_raft_fsync_duration_seconds") != counts {
			t.Errorf("--admin-listen %q: the observer is %v\n%s", address, m.observer(), text)
		}
	}
}

func TestExpiryOfABrokerIsRecordedOnlyOnceItIsTrusted(t *testing.T) {
	t.Parallel()
	broker := httptest.NewTLSServer(nil)
	defer broker.Close()

	var expiry peerExpiry
	cfg := expiry.tlsConfig()
	cfg.RootCAs = x509.NewCertPool()
	if _, err := tls.Dial("tcp", broker.Listener.Addr().String(), cfg); err == nil || expiry.first.Load() != nil {
		t.Fatalf("an unknown certificate: %v, expires %v", err, expiry.first.Load())
	}

	cfg.RootCAs.AddCert(broker.Certificate())
	conn, err := tls.Dial("tcp", broker.Listener.Addr().String(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if got := expiry.first.Load(); got == nil || !got.Equal(broker.Certificate().NotAfter) {
		t.Errorf("it expires %v, want %s", got, broker.Certificate().NotAfter)
	}
}
