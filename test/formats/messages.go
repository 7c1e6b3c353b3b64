package formats

import (
	"bytes"
	"crypto/ecdh"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
)

// Message is an element of messages.json.
type Message struct {
	Kind     wire.Kind       `json:"kind"`
	Body     json.RawMessage `json:"body"`     // what the receiver must find in the envelope
	Envelope []byte          `json:"envelope"` // as it travels over the bus
}

// protection says how a kind of message is secured.
type protection int

const (
	sealedForAgent protection = iota
	sealedByAgent
	signedByAgent
	signedByOrganization
	signedByToken
)

// messageKind describes a kind of message.
type messageKind struct {
	protection protection
	body       any // a pointer to an empty body
}

// messageKinds spells out the kinds, so that changing a constant in the package wire doesn't change the test too.
func messageKinds() map[wire.Kind]messageKind {
	return map[wire.Kind]messageKind{
		"addresses":    {sealedForAgent, new(wire.Addresses)},
		"collect":      {sealedForAgent, new(wire.Collect)},
		"contents":     {sealedForAgent, new(wire.Contents)},
		"execution":    {sealedForAgent, new(wire.Execution)},
		"grant":        {sealedForAgent, new(wire.Grant)},
		"order":        {sealedForAgent, new(wire.Order)},
		"policy":       {sealedForAgent, new(wire.Policy)},
		"query":        {sealedForAgent, new(wire.Query)},
		"receipt":      {sealedForAgent, new(wire.Receipt)},
		"refusal":      {sealedForAgent, new(wire.Refusal)},
		"sealing-key":  {sealedForAgent, new(wire.KeyAnswer)},
		"sync-request": {sealedForAgent, new(wire.SyncRequest)},
		"welcome":      {sealedForAgent, new(wire.Welcome)},

		"alert":            {sealedByAgent, new(wire.Alert)},
		"answer":           {sealedByAgent, new(wire.SealedAnswer)},
		"claim":            {sealedByAgent, new(wire.Claim)},
		"document":         {sealedByAgent, new(wire.Document)},
		"execution-result": {sealedByAgent, new(wire.ExecutionResult)},
		"fetch":            {sealedByAgent, new(wire.Fetch)},
		"lines":            {sealedByAgent, new(wire.Lines)},
		"result":           {sealedByAgent, new(wire.Result)},
		"sync-state":       {sealedByAgent, new(wire.SyncState)},

		"login":        {signedByAgent, new(wire.Login)},
		"presence":     {signedByAgent, new(wire.Presence)},
		"introduction": {signedByOrganization, new(wire.OrganizationKeys)},
		"succession":   {signedByOrganization, new(wire.OrganizationKeys)},
		"enroll":       {signedByToken, new(wire.Enroll)},
	}
}

// parties has the test keys of an organization and an agent. Both have replaced their first signing key, so the
// messages also contain a succession or a key chain.
type parties struct {
	orchestrator wire.Orchestrator
	agent        wire.Agent
	token        wire.EnrollToken
}

func newParties() (*parties, error) {
	seed := func(name string) []byte {
		sum := sha256.Sum256([]byte("test key: " + name))
		return sum[:]
	}
	signingKey := func(name string) ed25519.PrivateKey { return ed25519.NewKeyFromSeed(seed(name)) }

	organizationSealing, err := ecdh.X25519().NewPrivateKey(seed("organization's sealing key"))
	if err != nil {
		return nil, err
	}

	agentSealing, err := ecdh.X25519().NewPrivateKey(seed("agent's sealing key"))
	if err != nil {
		return nil, err
	}

	firstOrganization := signingKey("organization's first key")
	organization := signingKey("organization's second key")
	succession, err := wire.SignSuccession(firstOrganization, wire.OrganizationKeys{
		Generation: 1,
		Signing:    public(organization),
		Sealing:    organizationSealing.PublicKey().Bytes(),
	})
	if err != nil {
		return nil, err
	}

	firstAgent := signingKey("agent's first key")
	agent := signingKey("agent's second key")
	return &parties{
		orchestrator: wire.Orchestrator{
			Key:             organization,
			SealingKeys:     []*ecdh.PrivateKey{organizationSealing},
			Succession:      succession,
			AgentKey:        public(firstAgent),
			AgentSealingKey: agentSealing.PublicKey().Bytes(),
		},
		agent: wire.Agent{
			ID:          wire.AgentID(public(firstAgent)),
			Chain:       wire.KeyChain{}.Extend(firstAgent, public(agent)),
			Key:         agent,
			SealingKeys: []*ecdh.PrivateKey{agentSealing},
			Organization: wire.OrganizationKeys{
				Signing: public(firstOrganization),
				Sealing: organizationSealing.PublicKey().Bytes(),
			},
		},
		token: wire.EnrollToken{ID: "token", Seed: seed("token"), Key: public(firstOrganization)},
	}, nil
}

func public(key ed25519.PrivateKey) ed25519.PublicKey { return key.Public().(ed25519.PublicKey) }

// seal returns the envelope that today's code sends.
func (p *parties) seal(kind wire.Kind, body any) ([]byte, error) {
	switch messageKinds()[kind].protection {
	case sealedForAgent:
		return p.orchestrator.Seal(kind, body)
	case sealedByAgent:
		return p.agent.Seal(kind, body)
	case signedByOrganization:
		return wire.Sign(kind, p.orchestrator.Key, body)
	case signedByToken:
		return wire.SignEnroll(p.token, p.agent.Key, *body.(*wire.Enroll))
	}

	if login, ok := body.(*wire.Login); ok {
		password, err := p.agent.SignLogin(login.User, login.Counter, login.At)
		if err != nil {
			return nil, err
		}

		return base64.RawURLEncoding.DecodeString(password)
	}

	return p.agent.Sign(kind, body)
}

// open returns the body that today's code finds in an envelope.
func (p *parties) open(kind wire.Kind, envelope []byte) (body any, err error) {
	description, ok := messageKinds()[kind]
	if !ok {
		return nil, fmt.Errorf("unknown kind %q", kind)
	}

	body = description.body
	switch description.protection {
	case sealedForAgent:
		_, err = p.agent.Open(envelope, kind, body)
	case sealedByAgent:
		err = p.orchestrator.Open(envelope, kind, body)
	case signedByAgent:
		_, err = wire.OpenFromAgent(envelope, kind, p.orchestrator.AgentKey, body)
	case signedByOrganization:
		err = wire.Open(envelope, kind, public(p.orchestrator.Key), body)
	case signedByToken:
		*body.(*wire.Enroll), err = wire.OpenEnroll(envelope, public(p.token.PrivateKey()))
	}

	return body, err
}

// Messages returns a message of every kind, in which every field is set.
func Messages() (messages []Message, err error) {
	p, err := newParties()
	if err != nil {
		return nil, err
	}

	kinds := messageKinds()
	for _, kind := range slices.Sorted(maps.Keys(kinds)) {
		fill(reflect.ValueOf(kinds[kind].body), "")
		envelope, err := p.seal(kind, kinds[kind].body)
		if err != nil {
			return nil, err
		}

		// Sealing an enrollment completes its body.
		body, err := p.open(kind, envelope)
		if err != nil {
			return nil, err
		}

		text, err := json.Marshal(body)
		if err != nil {
			return nil, err
		}

		messages = append(messages, Message{Kind: kind, Body: text, Envelope: envelope})
	}

	return messages, nil
}

// fill sets v and all of its exported parts to values that aren't zero. name is the name of v's field.
func fill(v reflect.Value, name string) {
	switch v.Type() {
	case reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Date(2001, 2, 3, 4, 5, 6, 0, time.UTC)))
		return
	case reflect.TypeFor[json.RawMessage]():
		v.SetBytes([]byte(`{"any":"JSON"}`))
		return
	}

	switch {
	case v.Kind() == reflect.Pointer:
		if v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
		}

		fill(v.Elem(), name)
	case v.Kind() == reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() {
				fill(value, field.Name)
			}
		}
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		v.SetBytes(bytes.Repeat([]byte{9}, 32)) // a valid public key
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), name)
	case v.Kind() == reflect.Map:
		v.Set(reflect.ValueOf(map[string]string{"key": name}))
	case v.Kind() == reflect.String:
		v.SetString(name)
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.CanInt():
		v.SetInt(int64(len(name)))
	case v.CanUint():
		v.SetUint(uint64(len(name)))
	}
}
