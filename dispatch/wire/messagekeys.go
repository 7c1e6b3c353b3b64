package wire

import (
	"bytes"
	"cmp"
	"crypto/cipher"
	"crypto/ecdh"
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
// it even after a restart, or if earlier messages were lost. Anybody can create such a key, so only the signature
// inside the message proves who sent it.
type MessageKeys struct {
	sending, receiving atomic.Pointer[messageKey]
}

// messageKey encrypts the messages in one direction. It never changes.
type messageKey struct {
	receiver     []byte // the public sealing key that it is encapsulated for
	encapsulated []byte
	aead         cipher.AEAD
	created      time.Time
}

// encrypt encrypts text for a public sealing key. The same info is required to decrypt it.
func (m *MessageKeys) encrypt(receiver, info, text []byte) ([]byte, error) {
	m = cmp.Or(m, &MessageKeys{})
	key := m.sending.Load()
	if key == nil || !bytes.Equal(key.receiver, receiver) || time.Since(key.created) >= messageKeyLifetime {
		var err error
		if key, err = newMessageKey(receiver); err != nil {
			return nil, err
		}

		m.sending.Store(key)
	}

	nonce := make([]byte, chacha20poly1305.NonceSizeX)
	_, _ = rand.Read(nonce) // never fails
	return key.aead.Seal(slices.Concat(key.encapsulated, nonce), nonce, text, info), nil
}

// decrypt decrypts the result of encrypt, and reports whether it was intact and meant for one of sealingKeys.
func (m *MessageKeys) decrypt(sealingKeys []*ecdh.PrivateKey, info, encrypted []byte) (text []byte, ok bool) {
	if len(encrypted) < encryptedHeaderSize {
		return nil, false
	}

	m = cmp.Or(m, &MessageKeys{})
	encapsulated := encrypted[:encapsulatedSize]
	nonce := encrypted[encapsulatedSize:encryptedHeaderSize]
	ciphertext := encrypted[encryptedHeaderSize:]

	// A message key must stop working when its sealing key is deleted.
	known := m.receiving.Load()
	if known != nil && bytes.Equal(known.encapsulated, encapsulated) && slices.ContainsFunc(sealingKeys, known.isFor) {
		text, err := known.aead.Open(nil, nonce, ciphertext, info)
		return text, err == nil
	}

	for _, sealingKey := range sealingKeys {
		key, err := receiveMessageKey(sealingKey, encapsulated)
		if err != nil {
			continue
		}

		// The wrong sealing key also yields a message key, so remember only one that has worked.
		if text, err := key.aead.Open(nil, nonce, ciphertext, info); err == nil {
			m.receiving.Store(key)
			return text, true
		}
	}

	return nil, false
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
