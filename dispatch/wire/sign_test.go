package wire

import (
	"bytes"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"
)

// testKey returns the same key in every run.
func testKey(n byte) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(bytes.Repeat([]byte{n}, ed25519.SeedSize))
}

func pubOf(key ed25519.PrivateKey) ed25519.PublicKey { return key.Public().(ed25519.PublicKey) }

func mustSign(t testing.TB, kind Kind, key ed25519.PrivateKey, body any) []byte {
	t.Helper()
	data, err := Sign(kind, key, body)
	if err != nil {
		t.Fatal(err)
	}

	return data
}

// altered changes an envelope after it was signed.
func altered(t *testing.T, data []byte, change func(*envelope)) []byte {
	t.Helper()
	env, err := parse(bytes.Clone(data))
	if err != nil {
		t.Fatal(err)
	}

	change(&env)
	out, err := env.encode()
	if err != nil {
		t.Fatal(err)
	}

	return out
}

func TestSignOpenRoundTrip(t *testing.T) {
	key := testKey(1)
	want := Presence{Agent: "a1", Problem: "<&>", Started: time.Date(2030, 1, 2, 3, 4, 5, 6, time.UTC)}
	data := mustSign(t, KindPresence, key, want)
	var got Presence
	if err := Open(data, KindPresence, pubOf(key), &got); err != nil || !reflect.DeepEqual(want, got) {
		t.Errorf("got %+v, %v\nsent %+v", got, err, want)
	}

	if id, err := PeekKeyID(data); err != nil || id != KeyID(pubOf(key)) {
		t.Errorf("PeekKeyID = %q, %v", id, err)
	}

	if kind, err := PeekKind(data); err != nil || kind != KindPresence {
		t.Errorf("PeekKind = %q, %v", kind, err)
	}
}

func TestOpenRefuses(t *testing.T) {
	key := testKey(1)
	other := testKey(2)
	good := mustSign(t, KindLogin, key, Login{User: "a", Counter: 7})
	replaced := mustSign(t, KindLogin, key, Login{User: "a", Counter: 8})
	var second envelope
	if err := json.Unmarshal(replaced, &second); err != nil {
		t.Fatal(err)
	}

	cases := []struct {
		name string
		data []byte
		kind Kind
		pub  ed25519.PublicKey
		want error
	}{
		{"altered body", altered(t, good, func(e *envelope) {
			e.Body[len(e.Body)/2] ^= 1
		}), KindLogin, pubOf(key), ErrSignature},
		{"body of another message", altered(t, good, func(e *envelope) { e.Body = second.Body }),
			KindLogin, pubOf(key), ErrSignature},
		{"altered signature", altered(t, good, func(e *envelope) { e.Sig[0] ^= 1 }), KindLogin, pubOf(key), ErrSignature},
		{"no signature", altered(t, good, func(e *envelope) { e.Sig = nil }), KindLogin, pubOf(key), ErrSignature},
		{"short signature", altered(t, good, func(e *envelope) { e.Sig = e.Sig[:63] }), KindLogin, pubOf(key), ErrSignature},
		{"altered key id", altered(t, good, func(e *envelope) {
			e.Key = "f" + e.Key[1:]
		}), KindLogin, pubOf(key), ErrSignature},
		{"other key", good, KindLogin, pubOf(other), ErrSignature},
		{"other key with the right key id", altered(t, mustSign(t, KindLogin, other, Login{}), func(e *envelope) {
			e.Key = KeyID(pubOf(key))
		}), KindLogin, pubOf(key), ErrSignature},
		{"no key", good, KindLogin, nil, ErrSignature},
		{"other kind", good, KindPresence, pubOf(key), ErrKind},
		{"altered kind", altered(t, good, func(e *envelope) { e.Kind = KindPresence }),
			KindPresence, pubOf(key), ErrSignature},
		{"newer version", altered(t, good, func(e *envelope) { e.Version = 2 }), KindLogin, pubOf(key), ErrVersion},
		{"no version", altered(t, good, func(e *envelope) { e.Version = 0 }), KindLogin, pubOf(key), ErrMalformed},
		{"truncated", good[:len(good)-1], KindLogin, pubOf(key), ErrMalformed},
		{"trailing data", append(bytes.Clone(good), '{'), KindLogin, pubOf(key), ErrMalformed},
		{"empty", nil, KindLogin, pubOf(key), ErrMalformed},
		{"null", []byte("null"), KindLogin, pubOf(key), ErrMalformed},
		{"too large", append(bytes.Clone(good), bytes.Repeat([]byte{' '}, MaxSize)...), KindLogin, pubOf(key), ErrMalformed},
		{"signed body of another type", mustSign(t, KindLogin, key, []int{1}), KindLogin, pubOf(key), ErrMalformed},
	}

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			var into Login
			err := Open(c.data, c.kind, c.pub, &into)
			if !errors.Is(err, c.want) {
				t.Errorf("error = %v, want %v", err, c.want)
			}

			if !reflect.DeepEqual(into, Login{}) {
				t.Errorf("the target was changed: %+v", into)
			}
		})
	}
}

func TestOpenToleratesUnknownFields(t *testing.T) {
	key := testKey(1)
	data := mustSign(t, KindPresence, key, map[string]any{"agent": "a", "later": 1})
	data = append(bytes.TrimSuffix(data, []byte("}")), `,"more":true}`...)
	var p Presence
	if err := Open(data, KindPresence, pubOf(key), &p); err != nil || p.Agent != "a" {
		t.Errorf("%+v, %v", p, err)
	}
}

func TestSignRefuses(t *testing.T) {
	if _, err := Sign(KindLogin, ed25519.PrivateKey{1}, Login{}); err == nil {
		t.Error("a short key signed")
	}

	if _, err := Sign(KindLogin, testKey(1), func() {}); err == nil {
		t.Error("a function was signed")
	}

	if _, err := Sign(KindLogin, testKey(1), strings.Repeat("x", MaxSize)); err == nil {
		t.Error("a message above MaxSize was signed")
	}
}

func TestKeyID(t *testing.T) {
	a := AgentID(pubOf(testKey(1)))
	b := AgentID(pubOf(testKey(2)))
	if len(a) != 32 || a == b || strings.Trim(a, "0123456789abcdef") != "" {
		t.Errorf("ids %q, %q", a, b)
	}
}

func FuzzOpen(f *testing.F) {
	key := testKey(1)
	f.Add(mustSign(f, KindLogin, key, Login{User: "a"}))
	f.Add([]byte(`{"v":1,"kind":"reply","key":"","body":"e30=","sig":""}`))
	f.Add([]byte(`{"v":2}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		var r Login
		err := Open(data, KindLogin, pubOf(key), &r)
		if err == nil {
			return // another encoding of the seed
		}

		n := 0
		for _, e := range []error{ErrMalformed, ErrVersion, ErrKind, ErrSignature} {
			if errors.Is(err, e) {
				n++
			}
		}

		if n != 1 {
			t.Errorf("the error wraps %d of the sentinels: %v", n, err)
		}
	})
}
