package wire

import (
	"crypto/ed25519"
	"fmt"
	"slices"
)

// KeyChain leads from the earlier signing keys of an agent to its current one. Each link is a public key with the
// signature of its predecessor. It is part of all messages of the agent, so a new key works before it is recorded, and
// after the restore of a snapshot that has an earlier one. It holds no secret.
type KeyChain []byte

const (
	linkSize = ed25519.PublicKeySize + ed25519.SignatureSize
	// maxLinks is what fits into a login. An agent whose recorded key is older must enroll again.
	maxLinks = 8
	// linkDomain begins the signed bytes of a link.
	linkDomain = "muster-agent-key-v1\x00"
)

// Extend returns the chain with a link from the current key to the next one.
func (c KeyChain) Extend(current ed25519.PrivateKey, next ed25519.PublicKey) KeyChain {
	c = slices.Concat(c, KeyChain(next), ed25519.Sign(current, append([]byte(linkDomain), next...)))
	return c[max(0, len(c)-maxLinks*linkSize):]
}

// follow returns the last successor of key in the chain, or key itself.
func (c KeyChain) follow(key ed25519.PublicKey) ed25519.PublicKey {
	if len(key) != ed25519.PublicKeySize || len(c)%linkSize != 0 || len(c) > maxLinks*linkSize {
		return key
	}

	for link := range slices.Chunk([]byte(c), linkSize) {
		next := link[:ed25519.PublicKeySize]
		sig := link[ed25519.PublicKeySize:]
		if ed25519.Verify(key, append([]byte(linkDomain), next...), sig) {
			key = next
		}
	}

	return key
}

// OpenFromAgent verifies an unencrypted message from an agent, and decodes its body into into. Unlike Open, it accepts
// a signature by either the recorded key or a newer key that the message's KeyChain proves to be its successor. It
// returns the key that signed the message.
//
// An agent can name any public key as its successor, including another agent's, so the caller must check that the body
// names the expected agent.
func OpenFromAgent(data []byte, kind Kind, recorded ed25519.PublicKey, into any) (ed25519.PublicKey, error) {
	env, err := parse(data)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", kind, err)
	}

	if env.Kind != kind || !kind.isUnencrypted() {
		return nil, fmt.Errorf("open %s: %w: %.32q", kind, ErrKind, env.Kind)
	}

	// The signature covers the kind too, so that a message cannot be replayed as another kind.
	text := signed(kind, env.Body)
	key := recorded
	if !isSigned(key, text, env.Sig) {
		key = env.Chain.follow(recorded)
		if key.Equal(recorded) || !isSigned(key, text, env.Sig) {
			return nil, fmt.Errorf("open %s: %w", kind, ErrSignature)
		}
	}

	if err := decodeBody(kind, env.Body, into); err != nil {
		return nil, err
	}

	return key, nil
}
