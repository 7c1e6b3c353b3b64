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
