package wire

import (
	"bytes"
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"log/slog"
	"reflect"
	"strings"
	"testing"
)

func testToken() EnrollToken {
	return EnrollToken{
		ID:           "0a1b",
		Seed:         bytes.Repeat([]byte{9}, ed25519.SeedSize),
		CA:           strings.Repeat("ab", 32),
		Key:          pubOf(testKey(3)),
		Organization: "Acme",
		Environment:  "Production",
	}
}

func TestEnrollTokenText(t *testing.T) {
	for _, ca := range []string{"", strings.Repeat("ab", 32)} {
		want := testToken()
		want.CA = ca
		got, err := ParseEnrollToken(" " + want.String() + "\n")
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%+v, %v", got, err)
		}
	}
}

func TestParseEnrollTokenRefuses(t *testing.T) {
	with := func(change func(*EnrollToken)) string {
		tok := testToken()
		change(&tok)
		return tok.String()
	}

	text := testToken().String()
	cases := []struct {
		name, text string
		want       error
	}{
		{"empty", "", ErrMalformed},
		{"join token", "muster-join-1.e30", ErrMalformed},
		{"later version", strings.Replace(text, "-1.", "-2.", 1), ErrVersion},
		{"cut off", text[:len(text)/2], ErrMalformed},
		{"no base64", text + "!", ErrMalformed},
		{"no JSON", enrollPrefix + base64.RawURLEncoding.EncodeToString([]byte("x")), ErrMalformed},
		{"no id", with(func(e *EnrollToken) { e.ID = "" }), ErrMalformed},
		{"short seed", with(func(e *EnrollToken) { e.Seed = e.Seed[1:] }), ErrMalformed},
		{"short key", with(func(e *EnrollToken) { e.Key = e.Key[1:] }), ErrMalformed},
		{"bad CA", with(func(e *EnrollToken) { e.CA = "abcd" }), ErrMalformed},
		{"long", text + strings.Repeat("A", maxToken), ErrMalformed},
	}

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			got, err := ParseEnrollToken(c.text)
			if !errors.Is(err, c.want) {
				t.Errorf("%+v, %v, want %v", got, err, c.want)
			}

			if len(c.text) > 30 && err != nil && strings.Contains(err.Error(), c.text[20:30]) {
				t.Errorf("the error shows the token: %v", err)
			}
		})
	}
}

func TestEnrollTokenIsNotLogged(t *testing.T) {
	var buf bytes.Buffer
	tok := testToken()
	slog.New(slog.NewTextHandler(&buf, nil)).Info("x", "token", tok)
	if strings.Contains(buf.String(), tok.String()[len(enrollPrefix):]) || !strings.Contains(buf.String(), tok.ID) {
		t.Errorf("log: %s", buf.String())
	}
}

func TestEnroll(t *testing.T) {
	tok := testToken()
	key := testKey(4)
	data, err := SignEnroll(tok, key, Enroll{
		Name:       "web1",
		SealingKey: testSealingKey(1).PublicKey().Bytes(),
		ReplyTo:    "enroll.q",
	})
	if err != nil {
		t.Fatal(err)
	}

	if id, err := PeekEnrollToken(data); err != nil || id != tok.ID {
		t.Errorf("PeekEnrollToken = %q, %v", id, err)
	}

	e, err := OpenEnroll(data, pubOf(tok.PrivateKey()))
	if err != nil {
		t.Fatal(err)
	}

	if e.Name != "web1" || e.Token != tok.ID || e.Agent != AgentID(pubOf(key)) ||
		!e.Key.Equal(pubOf(key)) || e.ReplyTo != "enroll.q" {
		t.Errorf("%+v", e)
	}

	if _, err := SignEnroll(EnrollToken{}, key, Enroll{}); !errors.Is(err, ErrMalformed) {
		t.Errorf("an empty token signed: %v", err)
	}

	if _, err := SignEnroll(tok, nil, Enroll{}); err == nil {
		t.Error("no key signed")
	}
}

func TestOpenEnrollRefuses(t *testing.T) {
	tok := testToken()
	key := testKey(4)
	tokenKey := tok.PrivateKey()
	data, err := SignEnroll(tok, key, Enroll{Name: "web1", SealingKey: testSealingKey(1).PublicKey().Bytes()})
	if err != nil {
		t.Fatal(err)
	}

	good, err := OpenEnroll(data, pubOf(tokenKey))
	if err != nil {
		t.Fatal(err)
	}

	// Each case is what another holder of the token could make of a valid enrollment.
	with := func(change func(*Enroll)) []byte {
		e := good
		change(&e)
		return mustSign(t, KindEnroll, tokenKey, e)
	}

	cases := []struct {
		name string
		data []byte
		want error
	}{
		{"another sealing key", with(func(e *Enroll) { e.SealingKey = testSealingKey(2).PublicKey().Bytes() }), ErrSignature},
		{"a sealing key of low order", with(func(e *Enroll) { e.SealingKey = make([]byte, 32) }), ErrMalformed},
		{"another token", with(func(e *Enroll) { e.Token = "other" }), ErrSignature},
		{"another agent's id", with(func(e *Enroll) { e.Agent = AgentID(pubOf(testKey(5))) }), ErrSignature},
		{"another agent's key", with(func(e *Enroll) {
			e.Key = pubOf(testKey(5))
			e.Agent = AgentID(e.Key)
		}), ErrSignature},
		{"no key", with(func(e *Enroll) { e.Key = nil }), ErrMalformed},
		{"no proof", with(func(e *Enroll) { e.Proof = nil }), ErrSignature},
		{"not signed with the token's key", mustSign(t, KindEnroll, testKey(6), good), ErrSignature},
		{"other kind", mustSign(t, KindLogin, tokenKey, good), ErrKind},
	}

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			if e, err := OpenEnroll(c.data, pubOf(tokenKey)); !errors.Is(err, c.want) || e.Agent != "" {
				t.Errorf("%+v, %v, want %v", e, err, c.want)
			}
		})
	}

	if _, err := PeekEnrollToken(mustSign(t, KindLogin, tokenKey, good)); !errors.Is(err, ErrKind) {
		t.Errorf("PeekEnrollToken of another kind: %v", err)
	}

	if _, err := PeekEnrollToken(mustSign(t, KindEnroll, tokenKey, 1)); !errors.Is(err, ErrMalformed) {
		t.Errorf("PeekEnrollToken of a number: %v", err)
	}
}

func FuzzOpenEnroll(f *testing.F) {
	tok := testToken()
	data, err := SignEnroll(tok, testKey(4), Enroll{Name: "a"})
	if err != nil {
		f.Fatal(err)
	}

	f.Add(data)
	f.Fuzz(func(t *testing.T, data []byte) {
		_, _ = PeekEnrollToken(data)
		if e, err := OpenEnroll(data, pubOf(tok.PrivateKey())); err == nil && e.Agent != AgentID(e.Key) {
			t.Errorf("accepted %+v", e)
		}
	})
}

func FuzzParseEnrollToken(f *testing.F) {
	f.Add(testToken().String())
	f.Add(enrollPrefix)
	f.Fuzz(func(t *testing.T, text string) {
		tok, err := ParseEnrollToken(text)
		if err != nil {
			return
		}

		again, err := ParseEnrollToken(tok.String())
		if err != nil || !reflect.DeepEqual(tok, again) {
			t.Errorf("%+v became %+v, %v", tok, again, err)
		}

		_ = tok.PrivateKey()
	})
}
