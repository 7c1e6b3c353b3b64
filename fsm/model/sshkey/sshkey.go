// Package sshkey creates Ed25519 keys in the formats of OpenSSH, and derives their public keys.
package sshkey

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/crypto/ssh"
)

const (
	blockType = "OPENSSH PRIVATE KEY"
	maxSize   = 4096 // bytes of a private key, including its comment
)

// ErrInvalid means that a string is not a private key of the supported kind.
var ErrInvalid = errors.New("the value is not an Ed25519 private key without a passphrase: " +
	"create one with ssh-keygen -t ed25519, or remove the setting so that Muster generates it")

// Generate returns the content of a file with a new private key.
func Generate() string {
	seed := make([]byte, ed25519.SeedSize)
	_, _ = rand.Read(seed) // never fails
	return encode(ed25519.NewKeyFromSeed(seed))
}

// Sample returns a private key that is always the same. It is not secret, so no machine may receive it.
func Sample() string { return encode(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))) }

// encode follows OpenSSH's PROTOCOL.key. Unlike ssh.MarshalPrivateKey, it adds no random bytes, which would change the
// ID of a plan with every dry run.
func encode(key ed25519.PrivateKey) string {
	private := ssh.Marshal(struct {
		Check           uint64 // two equal halves, which only serve to detect a wrong passphrase
		Type            string
		Public, Private []byte
		Comment         string
	}{Type: ssh.KeyAlgoED25519, Public: key[ed25519.SeedSize:], Private: key})
	for padding := byte(1); len(private)%8 != 0; padding++ {
		private = append(private, padding)
	}

	file := ssh.Marshal(struct {
		Cipher, KDF, Options string
		Count                uint32
		Public, Private      []byte
	}{Cipher: "none", KDF: "none", Count: 1, Public: publicKeyOf(key).Marshal(), Private: private})
	return string(pem.EncodeToMemory(&pem.Block{Type: blockType, Bytes: append([]byte("openssh-key-v1\x00"), file...)}))
}

func publicKeyOf(key ed25519.PrivateKey) ssh.PublicKey {
	public, _ := ssh.NewPublicKey(key.Public()) // it supports Ed25519
	return public
}

// Public returns the public key of a private one as "ssh-ed25519 BASE64", without a comment. It can fail with
// ErrInvalid.
func Public(private string) (string, error) {
	if len(private) > maxSize || !strings.HasPrefix(private, "-----BEGIN "+blockType+"-----\n") {
		return "", ErrInvalid
	}

	parsed, _ := ssh.ParseRawPrivateKey([]byte(private)) // the error may quote the secret
	key, ok := parsed.(*ed25519.PrivateKey)

	// The file contains the public key too, but its author could have put any bytes there.
	if !ok || !key.Equal(ed25519.NewKeyFromSeed(key.Seed())) {
		return "", ErrInvalid
	}

	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(publicKeyOf(*key)))), nil
}

// Placeholder returns a well-formed public key that contains the word PLACEHOLDER. It differs for each name.
func Placeholder(name string) string {
	return fmt.Sprintf("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA/PLACEHOLDER//%.14x", sha256.Sum256([]byte(name)))
}
