package agenttest

import (
	"crypto/ecdh"
	"crypto/ed25519"

	"github.com/muster-hq/muster/dispatch/wire"
)

// SealingKey returns a sealing key for tests that is derived from a signing key.
func SealingKey(of ed25519.PrivateKey) *ecdh.PrivateKey {
	key, err := ecdh.X25519().NewPrivateKey(of.Seed())
	if err != nil {
		panic(err) // any 32 bytes are a key
	}

	return key
}

// OrganizationKeys returns the public keys of an organization that has this signing key and its SealingKey.
func OrganizationKeys(key ed25519.PrivateKey) wire.OrganizationKeys {
	return wire.OrganizationKeys{Signing: key.Public().(ed25519.PublicKey), Sealing: SealingKey(key).PublicKey().Bytes()}
}

// KeysFor returns the keys with which that organization talks to an agent, also to one that knows only the key of a
// token.
func KeysFor(key ed25519.PrivateKey, agent ed25519.PublicKey, agentSealingKey []byte) wire.Orchestrator {
	succession, err := wire.SignSuccession(key, OrganizationKeys(key))
	if err != nil {
		panic(err) // the key is valid
	}

	return wire.Orchestrator{
		Key:             key,
		SealingKeys:     []*ecdh.PrivateKey{SealingKey(key)},
		Succession:      succession,
		AgentKey:        agent,
		AgentSealingKey: agentSealingKey,
	}
}
