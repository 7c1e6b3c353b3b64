package wire

import (
	"bytes"
	"crypto/ecdh"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
)

// OrganizationKeys are the public keys of an organization.
type OrganizationKeys struct {
	Generation uint64 `json:"generation,omitempty"` // rises with each rotation, from 0
	Signing    []byte `json:"signing"`              // Ed25519
	Sealing    []byte `json:"sealing,omitempty"`    // X25519; an enrollment token lacks it
}

// Equal reports whether all keys and the generation are the same.
func (k OrganizationKeys) Equal(o OrganizationKeys) bool {
	return k.Generation == o.Generation && bytes.Equal(k.Signing, o.Signing) && bytes.Equal(k.Sealing, o.Sealing)
}

// SealingKey is a public key that an agent wants its messages encrypted for.
type SealingKey struct {
	Public []byte `json:"public"` // X25519
	// Serial increases with each key of the agent, so that a replayed heartbeat cannot restore an old key.
	Serial uint64 `json:"serial,omitempty"`
}

// KeyStatus is the part of a heartbeat that says which keys an agent uses.
type KeyStatus struct {
	Organization OrganizationKeys `json:"organization"`
	Sealing      SealingKey       `json:"sealing"`
	// Unconfirmed is set until a KeyAnswer confirms Sealing. Until then, the agent also keeps its previous key.
	Unconfirmed bool   `json:"unconfirmed,omitempty"`
	CA          string `json:"ca,omitempty"` // SHA-256 of the CA that it pins, hexadecimal
}

// KeyAnswer is the body of KindSealingKey, the response to a KeyStatus. Each request in it names what it replaces, so a
// replay has no effect.
type KeyAnswer struct {
	SealingKey // that the orchestrator has recorded

	Replace ed25519.PublicKey `json:"replace,omitempty"` // if this is the agent's signing key, it creates new keys
	OldCA   string            `json:"oldCA,omitempty"`   // if the agent pins this CA, it pins NewCA instead
	NewCA   []byte            `json:"newCA,omitempty"`   // DER
}

// Orchestrator seals (signs and encrypts) an organization's messages to one agent, and opens that agent's messages. It
// is safe for concurrent use.
type Orchestrator struct {
	Key         ed25519.PrivateKey
	SealingKeys []*ecdh.PrivateKey // all are tried for decryption
	// Succession, from SignSuccession, leads an agent with earlier keys to Key. It is nil if the agent has the current
	// ones.
	Succession []byte

	AgentID         string            // if empty, it is derived from AgentKey
	AgentKey        ed25519.PublicKey // opens messages that it or a successor has signed
	AgentSealingKey []byte
	MessageKeys     *MessageKeys // for this agent; may be nil
}

// Agent seals (authenticates and encrypts) an agent's messages, and opens the messages from its organization.
type Agent struct {
	ID           string   // if empty, it is derived from Key
	Chain        KeyChain // leads to Key
	Key          ed25519.PrivateKey
	SealingKeys  []*ecdh.PrivateKey // all are tried for decryption
	Organization OrganizationKeys
	MessageKeys  *MessageKeys // may be nil
}

// The directions of a message.
const (
	toAgent   = "to agent"
	fromAgent = "from agent"
)

// sealedHeader is the first line of the plaintext of a sealed envelope. The body follows it.
type sealedHeader struct {
	Sig        []byte `json:"sig"`                  // from an agent: its endorsement
	Succession []byte `json:"succession,omitempty"` // from an agent: its KeyChain
}

// address is the context that the encryption and the organization's signature cover. It prevents a receiver from
// passing the message on to another agent, and anybody from sending it back or changing its kind.
type address struct {
	kind             Kind
	agent, direction string
}

func (a address) info() []byte {
	return []byte("muster-sealed-v1\x00" + string(a.kind) + "\x00" + a.agent + "\x00" + a.direction + "\x00")
}

// SignSuccession returns a statement, signed with an earlier signing key, that keys are the organization's new keys.
func SignSuccession(earlier ed25519.PrivateKey, keys OrganizationKeys) ([]byte, error) {
	return Sign(kindSuccession, earlier, keys)
}

// Seal signs body and encrypts it for the agent. It fails if a key is invalid, or if the envelope exceeds MaxSize.
func (o Orchestrator) Seal(kind Kind, body any) ([]byte, error) {
	at := address{kind, o.id(), toAgent}
	return o.MessageKeys.seal(at, o.AgentSealingKey, body, func(_ *messageKey, encoded []byte) sealedHeader {
		return sealedHeader{Sig: ed25519.Sign(o.Key, append(at.info(), encoded...)), Succession: o.Succession}
	})
}

// Open decrypts and verifies a message of the agent, and decodes its body. Errors wrap ErrMalformed, ErrVersion,
// ErrKind, ErrSealed or ErrSignature.
func (o Orchestrator) Open(data []byte, kind Kind, into any) error {
	at := address{kind, o.id(), fromAgent}
	message, err := o.MessageKeys.unseal(data, at, o.SealingKeys)
	if err != nil {
		return err
	}

	if !message.key.isEndorsed(at.agent, o.AgentKey, message.sealedHeader) {
		return fmt.Errorf("open %s: %w", kind, ErrSignature)
	}

	return decodeBody(kind, message.body, into)
}

func (o Orchestrator) id() string {
	if o.AgentID != "" {
		return o.AgentID
	}

	return AgentID(o.AgentKey)
}

// Seal encrypts body for the organization, with a key that the agent has signed. It fails like Orchestrator.Seal.
func (a Agent) Seal(kind Kind, body any) ([]byte, error) {
	at := address{kind, a.id(), fromAgent}
	return a.MessageKeys.seal(at, a.Organization.Sealing, body, func(key *messageKey, _ []byte) sealedHeader {
		return sealedHeader{Sig: key.endorse(at.agent, a.Key), Succession: a.Chain}
	})
}

// Open decrypts and verifies a message from the organization, and decodes its body. It returns the keys that the agent
// should trust from now on. These are a.Organization, unless the message carries newer keys that the trusted key has
// signed. It returns the same errors as Orchestrator.Open.
func (a Agent) Open(data []byte, kind Kind, into any) (OrganizationKeys, error) {
	at := address{kind, a.id(), toAgent}
	keys := a.Organization
	message, err := a.MessageKeys.unseal(data, at, a.SealingKeys)
	if err != nil {
		return keys, err
	}

	// A succession that does not verify may be one that the agent has followed already. The signature of the message
	// decides.
	var next OrganizationKeys
	if message.Succession != nil && Open(message.Succession, kindSuccession, keys.Signing, &next) == nil &&
		next.Generation >= keys.Generation {
		keys = next
	}

	if !isSigned(keys.Signing, append(at.info(), message.body...), message.Sig) {
		return a.Organization, fmt.Errorf("open %s: %w", kind, ErrSignature)
	}

	if err := decodeBody(kind, message.body, into); err != nil {
		return a.Organization, err
	}

	return keys, nil
}

func (a Agent) id() string {
	if a.ID != "" {
		return a.ID
	}

	return AgentID(a.Key.Public().(ed25519.PublicKey))
}

// seal encodes body, and encrypts it together with the header that sign returns.
func (m *MessageKeys) seal(
	at address, receiver []byte, body any, sign func(key *messageKey, encoded []byte) sealedHeader,
) ([]byte, error) {
	raw, err := json.Marshal(body)
	if err != nil {
		return nil, fmt.Errorf("seal %s: %w", at.kind, err)
	}

	key, err := m.keyFor(receiver)
	if err != nil {
		return nil, fmt.Errorf("seal %s: %w", at.kind, err)
	}

	header, err := json.Marshal(sign(key, raw))
	if err != nil {
		return nil, fmt.Errorf("seal %s: %w", at.kind, err)
	}

	encrypted := key.encrypt(at.info(), append(append(header, '\n'), raw...))
	return envelope{Version: Version, Kind: at.kind, Key: at.agent, Sealed: encrypted}.encode()
}

// unsealed is a message that has been decrypted, but whose sender is not verified yet.
type unsealed struct {
	sealedHeader
	body []byte
	key  *messageKey
}

// unseal decrypts a message between an agent and the cluster. addr holds the expected kind, agent and direction, and
// decryption fails if the sender used others. It tries each of keys, because several are valid during a key rotation.
// It refuses unencrypted messages, and the error wraps ErrSealed if no key fits.
func (m *MessageKeys) unseal(data []byte, addr address, keys []*ecdh.PrivateKey) (*unsealed, error) {
	env, err := parse(data)
	switch {
	case err != nil:
		return nil, fmt.Errorf("open %s: %w", addr.kind, err)
	case env.Kind != addr.kind:
		return nil, fmt.Errorf("open %s: %w: %.32q", addr.kind, ErrKind, env.Kind)
	case env.Sealed == nil:
		return nil, fmt.Errorf("open %s: %w: it was sent in the clear", addr.kind, ErrSealed)
	}

	text, key := m.decrypt(keys, addr.info(), env.Sealed)
	if key == nil {
		return nil, fmt.Errorf("open %s: %w", addr.kind, ErrSealed)
	}

	// The plaintext is a line of JSON with the signature, followed by the body.
	line, body, _ := bytes.Cut(text, []byte("\n"))
	message := &unsealed{body: body, key: key}
	return message, decodeBody(addr.kind, line, &message.sealedHeader)
}

// CheckSealingKey returns an error that wraps ErrMalformed if nothing can be encrypted for a public key.
func CheckSealingKey(public []byte) error {
	if _, err := newMessageKey(public); err != nil {
		return fmt.Errorf("%w: the sealing key is invalid: %w", ErrMalformed, err)
	}

	return nil
}
