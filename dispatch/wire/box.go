package wire

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdh"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"slices"
)

// Box encrypts and authenticates messages between an organization and one agent, at a small part of the cost of signatures. Both
// sides have the same key, so each kind must be sent in one direction only. It is safe for concurrent use.
type Box struct {
	agent string
	aead  cipher.AEAD
}

// NewBox returns the box of an agent, from the private key of one side and the public key of the other. It converts them to X25519
// keys, as libsodium and age do, and derives a key for AES-GCM from their shared secret.
func NewBox(agentID string, own ed25519.PrivateKey, peer ed25519.PublicKey) (*Box, error) {
	secret, err := sharedSecret(own, peer)
	if err != nil {
		return nil, fmt.Errorf("derive the key of agent %s: %w", agentID, err)
	}
	key, err := hkdf.Key(sha256.New, secret, nil, "muster-box-v1\x00"+agentID, 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	return &Box{agentID, aead}, err
}

func sharedSecret(own ed25519.PrivateKey, peer ed25519.PublicKey) ([]byte, error) {
	if len(own) != ed25519.PrivateKeySize || len(peer) != ed25519.PublicKeySize {
		return nil, errors.New("a key has the wrong length")
	}
	scalar := sha512.Sum512(own.Seed())
	private, err := ecdh.X25519().NewPrivateKey(scalar[:32])
	if err != nil {
		return nil, err
	}
	public, err := ecdh.X25519().NewPublicKey(montgomery(peer))
	if err != nil {
		return nil, err
	}
	return private.ECDH(public) // fails for points of low order
}

// montgomery returns u = (1+y)/(1-y) of a public key, as in RFC 7748, section 4.1. It is 0 for y = 1.
func montgomery(key ed25519.PublicKey) []byte {
	b := slices.Clone(key)
	slices.Reverse(b)
	b[0] &= 0x7f // the sign of x
	y, one := new(big.Int).SetBytes(b), big.NewInt(1)
	p := new(big.Int).Sub(new(big.Int).Lsh(one, 255), big.NewInt(19))
	u := new(big.Int)
	u.ModInverse(new(big.Int).Sub(one, y), p)
	u.Mul(u, y.Add(y, one)).Mod(u, p).FillBytes(b)
	slices.Reverse(b)
	return b
}

// Seal encodes body as JSON into an encrypted envelope, whose key id is that of the agent.
func (b *Box) Seal(kind Kind, body any) ([]byte, error) {
	raw, err := json.Marshal(body)
	if err != nil {
		return nil, fmt.Errorf("seal %s: %w", kind, err)
	}
	return json.Marshal(envelope{Version: Version, Kind: kind, Key: b.agent, Body: b.aead.Seal(nil, nil, raw, []byte(kind))})
}

// Open decrypts an envelope of Seal. Errors wrap ErrMalformed, ErrVersion or ErrSignature.
func (b *Box) Open(data []byte, kind Kind, into any) error {
	env, err := parse(data)
	if err != nil {
		return fmt.Errorf("open %s: %w", kind, err)
	}
	raw, err := b.aead.Open(nil, nil, env.Body, []byte(kind))
	if err != nil {
		return fmt.Errorf("open %s: %w", kind, ErrSignature)
	}
	if err := json.Unmarshal(raw, into); err != nil {
		return fmt.Errorf("open %s: %w: %w", kind, ErrMalformed, err)
	}
	return nil
}
