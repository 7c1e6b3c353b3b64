package wire

import (
	"bytes"
	"crypto/ecdh"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// encryptedHeader returns the encapsulated key and the nonce of a message.
func encryptedHeader(t *testing.T, data []byte) (encapsulated, nonce []byte) {
	t.Helper()
	env, err := parse(data)
	if err != nil {
		t.Fatal(err)
	}

	return env.Sealed[:encapsulatedSize], env.Sealed[encapsulatedSize:encryptedHeaderSize]
}

func TestSenderKeepsItsMessageKeyForADayButNeverItsNonce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, a := testPair(1, 0)
		send := func() (encapsulated, nonce []byte) {
			data := mustSeal(t, o, KindOrder, Order{})
			if _, err := a.Open(data, KindOrder, &Order{}); err != nil {
				t.Fatal(err)
			}

			return encryptedHeader(t, data)
		}

		firstKey, firstNonce := send()
		received := a.MessageKeys.receiving.Load()
		<-time.After(messageKeyLifetime - time.Second)
		key, nonce := send()
		if !bytes.Equal(key, firstKey) || a.MessageKeys.receiving.Load() != received {
			t.Error("the second message needed a key exchange")
		}

		if bytes.Equal(nonce, firstNonce) {
			t.Error("a nonce was used twice")
		}

		<-time.After(time.Second)
		if key, _ := send(); bytes.Equal(key, firstKey) {
			t.Error("an expired key was used")
		}
	})
}

func TestMessagesOpenInAnyOrderAfterRestarts(t *testing.T) {
	o, a := testPair(1, 0)
	mustSeal(t, a, KindResult, Result{Order: "lost"})
	before := mustSeal(t, a, KindResult, Result{})
	a.MessageKeys = &MessageKeys{}
	after := mustSeal(t, a, KindResult, Result{})

	for _, keys := range []*MessageKeys{o.MessageKeys, {}, nil} {
		o.MessageKeys = keys
		for i, data := range [][]byte{after, before, before, after} {
			if err := o.Open(data, KindResult, &Result{}); err != nil {
				t.Errorf("message %d: %v", i, err)
			}
		}
	}
}

func TestMessageKeyEndsWithItsSealingKey(t *testing.T) {
	o, a := testPair(1, 0)
	old := mustSeal(t, o, KindOrder, Order{})
	next := testSealingKey(7)
	a.SealingKeys = []*ecdh.PrivateKey{next, a.SealingKeys[0]}
	if _, err := a.Open(old, KindOrder, &Order{}); err != nil {
		t.Errorf("a message for the previous key: %v", err)
	}

	a.SealingKeys = a.SealingKeys[:1]
	if _, err := a.Open(old, KindOrder, &Order{}); !errors.Is(err, ErrSealed) {
		t.Errorf("a message for a deleted key: %v", err)
	}

	o.AgentSealingKey = next.PublicKey().Bytes()
	if _, err := a.Open(mustSeal(t, o, KindOrder, Order{}), KindOrder, &Order{}); err != nil {
		t.Errorf("a message for the new key: %v", err)
	}
}

func TestKnownMessageKeyOpensNothingAlteredOrUnsigned(t *testing.T) {
	o, a := testPair(1, 0)
	good := mustSeal(t, o, KindOrder, Order{})
	refuses := func(what string, data []byte, want error) {
		t.Helper()
		if _, err := a.Open(good, KindOrder, &Order{}); err != nil {
			t.Fatal(err)
		}

		if _, err := a.Open(data, KindOrder, &Order{}); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", what, err, want)
		}
	}

	env, _ := parse(good)
	for i := range env.Sealed {
		refuses("altered", altered(t, good, func(e *envelope) { e.Sealed[i] ^= 1 }), ErrSealed)
		refuses("truncated", altered(t, good, func(e *envelope) { e.Sealed = e.Sealed[:i] }), ErrSealed)
	}

	thief := o
	thief.Key = testKey(9)
	refuses("with a stolen message key", mustSeal(t, thief, KindOrder, Order{}), ErrSignature)
}

// encryptAs returns a result in an agent's name, as a broker can make one from public keys.
func encryptAs(t *testing.T, a Agent, plaintext []byte) []byte {
	t.Helper()
	key, err := newMessageKey(a.Organization.Sealing)
	if err != nil {
		t.Fatal(err)
	}

	sealed := key.encrypt(address{KindResult, a.id(), fromAgent}.info(), plaintext)
	data, _ := envelope{Version: Version, Kind: KindResult, Key: a.id(), Sealed: sealed}.encode()
	return data
}

func TestOnlyTheAgentCanSendInItsName(t *testing.T) {
	o, a := testPair(1, 0)
	good := mustSeal(t, a, KindResult, Result{})
	env, _ := parse(good)
	plaintext, _ := o.MessageKeys.decrypt(o.SealingKeys, address{KindResult, a.id(), fromAgent}.info(), env.Sealed)

	_, neighbor := testPair(2, 0)
	ofNeighbor := mustSeal(t, neighbor, KindResult, Result{})
	neighbor.ID = a.id()
	relabeled := altered(t, mustSeal(t, a, KindAlert, Result{}), func(e *envelope) { e.Kind = KindResult })
	for name, c := range map[string]struct {
		data []byte
		want error
	}{
		"with an unsigned key":              {encryptAs(t, a, []byte("{}\n{}")), ErrSignature},
		"with the signature of another key": {encryptAs(t, a, plaintext), ErrSignature},
		"with another agent's signature":    {mustSeal(t, neighbor, KindResult, Result{}), ErrSignature},
		"of another agent":                  {ofNeighbor, ErrSealed},
		"labeled as another kind":           {relabeled, ErrSealed},
		"reflected":                         {mustSeal(t, o, KindResult, Result{}), ErrSealed},
		"altered":                           {altered(t, good, func(e *envelope) { e.Sealed[70] ^= 1 }), ErrSealed},
	} {
		if err := o.Open(good, KindResult, &Result{}); err != nil {
			t.Fatal(err)
		}

		for range 2 { // the second attempt finds its key in the cache
			if err := o.Open(c.data, KindResult, &Result{}); !errors.Is(err, c.want) {
				t.Errorf("a message %s: %v, want %v", name, err, c.want)
			}
		}
	}
}

func TestEndorsementIsReusedUntilTheAgentsKeyIsReplaced(t *testing.T) {
	o, a := testPair(1, 0)
	o.AgentID = a.id()
	a.ID = a.id()
	send := func() [2]*endorsement {
		t.Helper()
		if err := o.Open(mustSeal(t, a, KindResult, Result{}), KindResult, &Result{}); err != nil {
			t.Fatal(err)
		}

		return [2]*endorsement{
			a.MessageKeys.sending.Load().endorsement.Load(), o.MessageKeys.receiving.Load().endorsement.Load(),
		}
	}

	if first := send(); send() != first {
		t.Error("the second message needed a signature")
	}

	o.AgentKey = pubOf(testKey(7))
	if err := o.Open(mustSeal(t, a, KindResult, Result{}), KindResult, &Result{}); !errors.Is(err, ErrSignature) {
		t.Errorf("a message from the holder of the replaced key: %v", err)
	}

	a.Key = testKey(7)
	send()
}
