package wire

import (
	"bytes"
	"crypto/ecdh"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

func testSealingKey(n byte) *ecdh.PrivateKey {
	key, err := ecdh.X25519().NewPrivateKey(bytes.Repeat([]byte{n}, 32))
	if err != nil {
		panic(err)
	}

	return key
}

// testPair returns both ends for an agent and an organization, which has the keys of a generation.
func testPair(agent, generation byte) (Orchestrator, Agent) {
	key := testKey(100 + generation)
	sealing := testSealingKey(100 + generation)
	a := Agent{
		Key:         testKey(agent),
		SealingKeys: []*ecdh.PrivateKey{testSealingKey(agent)},
		MessageKeys: &MessageKeys{},
		Organization: OrganizationKeys{
			Generation: uint64(generation),
			Signing:    pubOf(key),
			Sealing:    sealing.PublicKey().Bytes(),
		},
	}

	return Orchestrator{
		Key:             key,
		SealingKeys:     []*ecdh.PrivateKey{sealing},
		AgentKey:        pubOf(a.Key),
		AgentSealingKey: a.SealingKeys[0].PublicKey().Bytes(),
		MessageKeys:     &MessageKeys{},
	}, a
}

func mustSeal(t testing.TB, end interface {
	Seal(Kind, any) ([]byte, error)
}, kind Kind, body any) []byte {
	t.Helper()
	data, err := end.Seal(kind, body)
	if err != nil {
		t.Fatal(err)
	}

	return data
}

func TestSealedMessagesOpenAtTheOtherEndOnly(t *testing.T) {
	o, a := testPair(1, 0)
	want := Order{
		ID:       "o1",
		Agent:    "a1",
		Epoch:    3,
		Term:     4,
		Sequence: 5,
		Issued:   time.Date(2030, 1, 2, 3, 4, 5, 6, time.UTC),
		Expires:  time.Date(2030, 1, 2, 4, 4, 5, 6, time.UTC),
		Catalogs: []Catalog{{Digest: Digest(nil), Steps: 3}, {Digest: Digest([]byte("x")), Steps: 4}},
		Contents: []Content{WholeContent([]byte("<&>\x00\n"))},
	}

	var got Order
	order := mustSeal(t, o, KindOrder, want)
	if keys, err := a.Open(order, KindOrder, &got); err != nil || !reflect.DeepEqual(want, got) ||
		got.Steps() != 7 || !keys.Equal(a.Organization) {
		t.Errorf("got %+v, %v\nsent %+v", got, err, want)
	}

	var r Result
	result := mustSeal(t, a, KindResult, Result{Order: "top secret"})
	if err := o.Open(result, KindResult, &r); err != nil || r.Order != "top secret" {
		t.Errorf("%+v, %v", r, err)
	}

	if env, err := parse(result); err != nil || env.Body != nil || env.Key != a.id() ||
		bytes.Contains(env.Sealed, []byte("secret")) {
		t.Errorf("the envelope is %+v, %v", env, err)
	}

	if _, err := a.Open(result, KindResult, &r); !errors.Is(err, ErrSealed) {
		t.Errorf("the sender opened its message: %v", err)
	}

	if _, err := a.Seal(KindResult, strings.Repeat("x", MaxSize)); err == nil {
		t.Error("a message above MaxSize was sealed")
	}
}

func TestAgentRefusesWhatTheOrganizationHasNotSealedForIt(t *testing.T) {
	o, a := testPair(1, 0)
	good := mustSeal(t, o, KindOrder, Order{ID: "o"})
	toOther, other := testPair(2, 0)
	otherOrg, _ := testPair(1, 9)
	body := []byte(`{"id":"o"}`)
	clear, _ := envelope{
		Version: Version,
		Kind:    KindOrder,
		Key:     KeyID(pubOf(o.Key)),
		Body:    body,
		Sig:     ed25519.Sign(o.Key, signed(KindOrder, body)),
	}.encode()

	// passOn is what an agent can do with a message of its own: encrypt the signed text again.
	passOn := func(receiver Agent, data []byte, kind Kind) []byte {
		env, _ := parse(data)
		info := address{env.Kind, receiver.id(), toAgent}.info()
		text, key := receiver.MessageKeys.decrypt(receiver.SealingKeys, info, env.Sealed)
		if key == nil {
			t.Fatal("the receiver cannot decrypt its message")
		}

		key, _ = newMessageKey(o.AgentSealingKey)
		env.Sealed = key.encrypt(address{kind, a.id(), toAgent}.info(), text)
		env.Kind = kind
		data, _ = env.encode()
		return data
	}

	for name, c := range map[string]struct {
		data []byte
		want error
	}{
		"clear, and correctly signed": {clear, ErrSealed},
		"altered":                     {altered(t, good, func(e *envelope) { e.Sealed[40] ^= 1 }), ErrSealed},
		"for another agent":           {mustSeal(t, toOther, KindOrder, Order{}), ErrSealed},
		"passed on by another agent":  {passOn(other, mustSeal(t, toOther, KindOrder, Order{}), KindOrder), ErrSignature},
		"signed as another kind":      {passOn(a, mustSeal(t, o, KindQuery, Order{}), KindOrder), ErrSignature},
		"labeled as another kind": {altered(t, mustSeal(t, o, KindQuery, Order{}),
			func(e *envelope) { e.Kind = KindOrder }), ErrSealed},
		"of another kind":              {mustSeal(t, o, KindQuery, Order{}), ErrKind},
		"signed by another":            {mustSeal(t, otherOrg, KindOrder, Order{}), ErrSignature},
		"with a body of another shape": {mustSeal(t, o, KindOrder, []int{1}), ErrMalformed},
	} {
		if _, err := a.Open(c.data, KindOrder, &Order{}); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}

	if err := Open(clear, KindOrder, pubOf(o.Key), &Order{}); !errors.Is(err, ErrKind) {
		t.Errorf("Open took a clear order: %v", err)
	}

	if _, err := Sign(KindOrder, o.Key, Order{}); !errors.Is(err, ErrKind) {
		t.Errorf("Sign made a clear order: %v", err)
	}
}

func TestAgentFollowsSuccessionForwardsOnly(t *testing.T) {
	for name, c := range map[string]struct {
		has, signedBy, to byte // generations
		follows           bool
	}{
		"to the next":               {1, 1, 2, true},
		"over several":              {1, 1, 5, true},
		"that it has followed":      {2, 1, 2, true},
		"of a key that it has left": {2, 1, 3, false},
		"of another organization":   {1, 9, 9, false},
		"backwards":                 {2, 2, 1, false},
	} {
		_, a := testPair(1, c.has)
		earlier, _ := testPair(1, c.signedBy)
		o, next := testPair(1, c.to)
		o.Succession, _ = SignSuccession(earlier.Key, next.Organization)
		keys, err := a.Open(mustSeal(t, o, KindReceipt, Receipt{}), KindReceipt, &Receipt{})
		if !c.follows {
			next = a
		}

		if (err == nil) != c.follows || !keys.Equal(next.Organization) {
			t.Errorf("a succession %s: generation %d, %v", name, keys.Generation, err)
		}
	}
}

// FuzzOpenSealed also encrypts its input, as anybody can who knows the agent's public key.
func FuzzOpenSealed(f *testing.F) {
	o, a := testPair(1, 0)
	f.Add(mustSeal(f, o, KindOrder, Order{ID: "o"}))
	succession, _ := SignSuccession(testKey(9), OrganizationKeys{Generation: 1})
	header, _ := json.Marshal(sealedHeader{Sig: []byte{1}, Succession: succession})
	f.Add(append(header, "\n{}"...))
	f.Fuzz(func(t *testing.T, data []byte) {
		_, _ = a.Open(data, KindOrder, &Order{})
		_ = o.Open(data, KindResult, &Result{})
		if err := o.Open(encryptAs(t, a, data), KindResult, &Result{}); err == nil {
			t.Error("a message was opened although the agent has not signed its key")
		}

		key, _ := o.MessageKeys.keyFor(o.AgentSealingKey)
		sealed := key.encrypt(address{KindOrder, a.id(), toAgent}.info(), data)
		data, _ = envelope{Version: Version, Kind: KindOrder, Sealed: sealed}.encode()
		if keys, err := a.Open(data, KindOrder, &Order{}); err == nil || !keys.Equal(a.Organization) {
			t.Errorf("an unsigned message was opened, or changed the keys: %v", err)
		}
	})
}

func TestMessageWithTooManyValuesIsNotDecoded(t *testing.T) {
	orchestrator, agent := testPair(1, 1)
	bomb := json.RawMessage(`{"details": [` + strings.Repeat("{},", 200_000) + `{}]}`)

	var result Result
	err := orchestrator.Open(mustSeal(t, agent, KindResult, bomb), KindResult, &result)
	if !errors.Is(err, ErrMalformed) || !strings.Contains(err.Error(), "1000000 values") || result.Details != nil {
		t.Errorf("decoded %d details with the error %v, want none and the limit", len(result.Details), err)
	}

	largest := Result{Details: slices.Repeat([]StepResult{{Error: "failed", Output: []byte(`"x"`)}}, maxHeldSteps)}
	if err := orchestrator.Open(mustSeal(t, agent, KindResult, largest), KindResult, &result); err != nil {
		t.Errorf("the result of the largest order: %v", err)
	}
}
