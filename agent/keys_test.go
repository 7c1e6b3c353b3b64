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
	k, err := openKeyring(slog.New(slog.DiscardHandler), s.dir, s.id, s.key)
	if err != nil {
		s.t.Fatal(err)
	}

	return k
}

// opens reports whether k opens a message that is encrypted for a key.
func (s *testAgent) opens(k *keyring, key wire.SealingKey) bool {
	data, err := agenttest.KeysFor(s.org, s.key.Public().(ed25519.PublicKey),
		key.Public).Seal(wire.KindReceipt, wire.Receipt{})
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
		if now := k.status(); !now.Unconfirmed || now.Sealing.Serial != first.Serial+1 ||
			!s.opens(k, first) || !s.opens(k, second) {
			t.Fatalf("before the confirmation both keys must work: %+v", now)
		}

		k.confirm(second)
		k = s.reopenKeyring()
		if s.opens(k, first) || !s.opens(k, second) {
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

func TestSigningKeyIsReplacedOnceAndOnlyIfItIsStored(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	k := s.reopenKeyring()
	first := s.key.Public().(ed25519.PublicKey)
	request := wire.KeyAnswer{SealingKey: k.status().Sealing, Replace: first}
	obstacle := filepath.Join(s.dir, keysFile)
	if err := os.MkdirAll(filepath.Join(obstacle, "full"), 0o700); err != nil {
		t.Fatal(err)
	}

	k.follow(request)
	if !k.current().Key.Equal(s.key) {
		t.Fatal("the agent uses a key that it would lose in a crash")
	}

	if err := os.RemoveAll(obstacle); err != nil {
		t.Fatal(err)
	}

	k.follow(request)
	second := k.current().Key
	k = s.reopenKeyring()
	k.follow(request)
	if second.Equal(s.key) || !k.current().Key.Equal(second) {
		t.Error("after a restart and a replayed request, the agent must have the second key")
	}

	if now := k.status(); !now.Unconfirmed || now.Sealing.Serial != request.Serial+1 {
		t.Errorf("the sealing key was not replaced: %+v", now)
	}

	reply, err := k.seal(wire.KindResult, wire.Result{})
	if err == nil {
		err = agenttest.KeysFor(s.org, first, nil).Open(reply, wire.KindResult, &wire.Result{})
	}

	if err != nil {
		t.Errorf("a reply before the new key is recorded: %v", err)
	}
}
