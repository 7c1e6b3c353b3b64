package wire

import (
	"bytes"
	"cmp"
	"crypto/cipher"
	"crypto/ecdh"
	"crypto/ed25519"
	"crypto/hpke"
	"crypto/rand"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/chacha20poly1305"
)

const (
	// messageKeyLifetime limits how many recorded messages somebody can read with a key from the sender's memory.
	messageKeyLifetime = 24 * time.Hour
	// messageKeyInfo separates message keys from other uses of HPKE.
	messageKeyInfo = "muster-message-key-v1"
	// endorsementDomain begins the signed bytes of an endorsement.
	endorsementDomain = "muster-key-exchange-v1\x00"
	// encapsulatedSize is the size of an encapsulated X25519 key in bytes.
	encapsulatedSize = 32
	// encryptedHeaderSize is the size of the encapsulated key and the nonce, which precede the ciphertext.
	encryptedHeaderSize = encapsulatedSize + chacha20poly1305.NonceSizeX
)

// MessageKeys holds one party's symmetric keys for the messages between an organization and one agent, so that most
// messages need no key exchange. It must never be stored. The zero value is ready, and a nil MessageKeys exchanges a
// key for each message. It is safe for concurrent use.
//
// The sender exports a key from a new HPKE context for the receiver's sealing key (RFC 9180, section 5.3), and encrypts
// with XChaCha20-Poly1305 and random nonces. Every message starts with the encapsulated key, so the receiver can open
// it even after a restart, or if earlier messages were lost. Anybody can create such a key, so only a signature
// inside the message proves who sent it. The organization signs each message, and an agent signs only its message key.
type MessageKeys struct {
	sending, receiving atomic.Pointer[messageKey]
}

// messageKey encrypts the messages in one direction. Only its endorsement ever changes.
type messageKey struct {
	receiver     []byte // the public sealing key that it is encapsulated for
	encapsulated []byte
	aead         cipher.AEAD
	created      time.Time
	endorsement  atomic.Pointer[endorsement] // the latest that was made or verified
}

// endorsement is an agent's signature of a key exchange, as in SSH (RFC 4253, section 8). Only the agent and the
// organization know the resulting key, so whatever the organization decrypts with it comes from the agent.
type endorsement struct {
	agentKey ed25519.PublicKey // that has made the signature, or that it was verified against
	sig      []byte
}

// exchange returns the bytes that an agent signs: its ID, and both public keys of the key exchange.
func (k *messageKey) exchange(agentID string) []byte {
	return slices.Concat([]byte(endorsementDomain), k.receiver, k.encapsulated, []byte(agentID))
}

// endorse returns an agent's signature of the key, which it computes only once.
func (k *messageKey) endorse(agentID string, key ed25519.PrivateKey) []byte {
	public := key.Public().(ed25519.PublicKey)
	known := k.endorsement.Load()
	if known == nil || !known.agentKey.Equal(public) {
		known = &endorsement{public, ed25519.Sign(key, k.exchange(agentID))}
		k.endorsement.Store(known)
	}

	return known.sig
}

// isEndorsed reports whether an agent has signed the key with its recorded signing key or a successor. A success is
// remembered until the recorded key changes.
func (k *messageKey) isEndorsed(agentID string, recorded ed25519.PublicKey, header sealedHeader) bool {
	if known := k.endorsement.Load(); known != nil && known.agentKey.Equal(recorded) {
		return true
	}

	text := k.exchange(agentID)
	if !isSigned(recorded, text, header.Sig) && !isSigned(KeyChain(header.Succession).follow(recorded), text, header.Sig) {
		return false
	}

	k.endorsement.Store(&endorsement{recorded, header.Sig})
	return true
}

// keyFor returns the key for the next message to a public sealing key.
func (m *MessageKeys) keyFor(receiver []byte) (*messageKey, error) {
	m = cmp.Or(m, &MessageKeys{})
	key := m.sending.Load()
	if key == nil || !bytes.Equal(key.receiver, receiver) || time.Since(key.created) >= messageKeyLifetime {
		var err error
		if key, err = newMessageKey(receiver); err != nil {
			return nil, err
		}

		m.sending.Store(key)
	}

	return key, nil
}

// encrypt encrypts text. The same info is required to decrypt it.
func (k *messageKey) encrypt(info, text []byte) []byte {
	nonce := make([]byte, chacha20poly1305.NonceSizeX)
	_, _ = rand.Read(nonce) // never fails
	return k.aead.Seal(slices.Concat(k.encapsulated, nonce), nonce, text, info)
}

// decrypt decrypts the result of encrypt, and returns the key that it has used. That is nil unless the text is intact
// and meant for one of sealingKeys.
func (m *MessageKeys) decrypt(sealingKeys []*ecdh.PrivateKey, info, encrypted []byte) (text []byte, used *messageKey) {
	if len(encrypted) < encryptedHeaderSize {
		return nil, nil
	}

	m = cmp.Or(m, &MessageKeys{})
	encapsulated := encrypted[:encapsulatedSize]
	nonce := encrypted[encapsulatedSize:encryptedHeaderSize]
	ciphertext := encrypted[encryptedHeaderSize:]

	// A message key must stop working when its sealing key is deleted.
	known := m.receiving.Load()
	if known != nil && bytes.Equal(known.encapsulated, encapsulated) && slices.ContainsFunc(sealingKeys, known.isFor) {
		text, err := known.aead.Open(nil, nonce, ciphertext, info)
		if err != nil {
			return nil, nil
		}

		return text, known
	}

	for _, sealingKey := range sealingKeys {
		key, err := receiveMessageKey(sealingKey, encapsulated)
		if err != nil {
			continue
		}

		// The wrong sealing key also yields a message key, so remember only one that has worked.
		if text, err := key.aead.Open(nil, nonce, ciphertext, info); err == nil {
			m.receiving.Store(key)
			return text, key
		}
	}

	return nil, nil
}

func (k *messageKey) isFor(sealingKey *ecdh.PrivateKey) bool {
	return bytes.Equal(k.receiver, sealingKey.PublicKey().Bytes())
}

// newMessageKey returns a random key that is encapsulated for a public sealing key.
func newMessageKey(receiver []byte) (*messageKey, error) {
	public, err := hpke.DHKEM(ecdh.X25519()).NewPublicKey(receiver)
	if err != nil {
		return nil, err
	}

	encapsulated, sender, err := hpke.NewSender(public, hpke.HKDFSHA256(), hpke.ExportOnly(), []byte(messageKeyInfo))
	if err != nil {
		return nil, err
	}

	return exportMessageKey(sender, receiver, encapsulated)
}

// receiveMessageKey returns the key that a sender has encapsulated for sealingKey.
func receiveMessageKey(sealingKey *ecdh.PrivateKey, encapsulated []byte) (*messageKey, error) {
	private, err := hpke.NewDHKEMPrivateKey(sealingKey)
	if err != nil {
		return nil, err
	}

	// The copy has no spare capacity that HPKE could append to, and does not keep the whole message in memory.
	encapsulated = slices.Clip(bytes.Clone(encapsulated))
	recipient, err := hpke.NewRecipient(encapsulated, private, hpke.HKDFSHA256(), hpke.ExportOnly(),
		[]byte(messageKeyInfo))
	if err != nil {
		return nil, err
	}

	return exportMessageKey(recipient, sealingKey.PublicKey().Bytes(), encapsulated)
}

// exporter is either end of an HPKE context.
type exporter interface {
	Export(exporterContext string, length int) ([]byte, error)
}

func exportMessageKey(from exporter, receiver, encapsulated []byte) (*messageKey, error) {
	secret, err := from.Export(messageKeyInfo, chacha20poly1305.KeySize)
	if err != nil {
		return nil, err
	}

	aead, err := chacha20poly1305.NewX(secret)
	if err != nil {
		return nil, err
	}

	return &messageKey{receiver: receiver, encapsulated: encapsulated, aead: aead, created: time.Now()}, nil
}
