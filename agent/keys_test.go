package agent

import (
	"bytes"
	"crypto/ed25519"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/agent/agenttest"
	"github.com/muster-hq/muster/dispatch/wire"
)

// reopenKeyring reads the keys of a test agent from its directory.
func (s *testAgent) reopenKeyring() *keyring {
	return openKeyring(slog.New(slog.DiscardHandler), s.dir, s.id, s.key)
}

// opens reports whether k opens a message that is encrypted for a key.
func (s *testAgent) opens(k *keyring, key wire.SealingKey) bool {
	data, err := agenttest.KeysFor(s.org, s.key.Public().(ed25519.PublicKey), key.Public).Seal(wire.KindReceipt, wire.Receipt{})
	return err == nil && k.open(data, wire.KindReceipt, &wire.Receipt{}) == nil
}

func TestSealingKeyIsReplacedAfter30DaysAndKeptUntilConfirmed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestAgent(t)
		k := s.reopenKeyring()
		first := k.status().Sealing
		time.Sleep(sealingKeyLifetime - time.Second)
		if now := k.status(); now.Unconfirmed || !bytes.Equal(now.Sealing.Public, first.Public) {
			t.Fatalf("the key was replaced early: %+v", now)
		}
		time.Sleep(time.Second)
		second := k.status().Sealing
		time.Sleep(2 * sealingKeyLifetime)
		k = s.reopenKeyring()
		k.confirm(first) // an old message
		if now := k.status(); !now.Unconfirmed || now.Sealing.Serial != first.Serial+1 || !s.opens(k, first) || !s.opens(k, second) {
			t.Fatalf("before the confirmation both keys must work: %+v", now)
		}
		k.confirm(second)
		if k = s.reopenKeyring(); s.opens(k, first) || !s.opens(k, second) {
			t.Error("after the confirmation only the new key must work")
		}
	})
}

func TestLostSealingKeyIsReplacedAboveTheRecordedSerial(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	if err := os.WriteFile(filepath.Join(s.dir, sealingFile), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.reopenKeyring().confirm(wire.SealingKey{Public: []byte("lost"), Serial: 7})
	if now := s.reopenKeyring().status(); now.Sealing.Serial != 8 || !now.Unconfirmed {
		t.Errorf("%+v", now)
	}
}
