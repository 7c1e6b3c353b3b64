package agent

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
)

// presentedBy returns the handshake of a hub that has the keys of cas, and appends certificates that it has only seen.
func presentedBy(t *testing.T, cas pki.Authorities, seen ...*x509.Certificate) tls.ConnectionState {
	t.Helper()
	chain, err := cas.IssueForAll(pki.Subject{Name: "hub"})
	if err != nil {
		t.Fatal(err)
	}

	certs, err := x509.ParseCertificates(bytes.Join(chain.Certificate, nil))
	if err != nil {
		t.Fatal(err)
	}

	return tls.ConnectionState{PeerCertificates: append(certs, seen...)}
}

func TestAgentFollowsTheCAAndNeverReturnsToAnOldOne(t *testing.T) {
	t.Parallel()
	var cas pki.Authorities // the oldest first
	for i := range 3 {
		ca, err := pki.DeriveAuthority("c", bytes.Repeat([]byte{byte(i)}, 32))
		if err != nil {
			t.Fatal(err)
		}

		cas = append(cas, ca)
	}

	s := newTestAgent(t)
	s.id.PinnedCA = true
	if err := os.WriteFile(filepath.Join(s.dir, caFile), cas[0].CertPEM(), 0o600); err != nil {
		t.Fatal(err)
	}

	config, err := memberTLS(s.dir, s.id, time.Now)
	if err != nil {
		t.Fatal(err)
	}

	hub := presentedBy(t, pki.Authorities{cas[2], cas[1], cas[0]})
	k := s.reopenKeyring()
	announce := func(from, to int) {
		k.follow(wire.KeyAnswer{SealingKey: k.status().Sealing, OldCA: cas[from].Fingerprint(), NewCA: cas[to].Cert().Raw})
	}
	for i := range cas {
		if i > 0 {
			announce(i-1, i)
		}

		if err := config.VerifyConnection(hub); err != nil || k.status().CA != cas[i].Fingerprint() {
			t.Fatalf("after %d rotations: %v", i, err)
		}
	}

	announce(0, 1)
	if k.status().CA != cas[2].Fingerprint() || s.reopenKeyring().status().CA != cas[2].Fingerprint() {
		t.Error("a replayed announcement has changed the pin")
	}

	thief := presentedBy(t, cas[:2], hub.PeerCertificates...)
	if err := config.VerifyConnection(thief); !errors.As(err, new(*tls.CertificateVerificationError)) {
		t.Errorf("a thief of the old CAs who shows the certificates of the real hub: %v", err)
	}

	if (&bus.Pin{Digest: cas[2].Fingerprint()}).Config().VerifyConnection(thief) == nil {
		t.Error("a new token accepts that thief")
	}

	first := &bus.Pin{Learn: true}
	if err := first.Config().VerifyConnection(hub); err != nil || first.Learned() != cas[2].Fingerprint() {
		t.Errorf("trust on first use does not pin the current CA: %v", err)
	}

	old := EnrollOptions{Log: slog.New(slog.DiscardHandler), Token: wire.EnrollToken{ID: "old", CA: cas[0].Fingerprint()}}
	if err := followToken(t.Context(), &State{Dir: s.dir, Identity: &s.id}, old); err == nil ||
		!strings.Contains(err.Error(), "has replaced") {
		t.Errorf("a token from before the rotations: %v", err)
	}
}
