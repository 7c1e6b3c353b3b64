// Package seal encrypts data at rest.
//
// Rows are encrypted ("sealed") with the data key of their domain, such as an organization. Data keys are in turn
// encrypted ("wrapped") with a cluster key, which never appears in the Raft log or in a snapshot. The package uses
// neither files nor a clock. See DESIGN.md.
package seal

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"strings"
)

const (
	keySize = 32 // AES-256
	idSize  = 8
)

// ErrForm is wrapped by errors about malformed input. Such errors never contain key material.
var ErrForm = errors.New("malformed")

// ErrAuth is wrapped by errors about values that were changed or moved, or sealed with another key.
var ErrAuth = errors.New("it does not open: it was changed, moved, or sealed with another key")

// MissingKeyError reports a cluster key that is not in the keyring.
type MissingKeyError struct{ ID string }

// Error names the key and where to get it.
func (e *MissingKeyError) Error() string {
	return fmt.Sprintf("the cluster key %s is missing here: a member gets it from the others, a restore from --key-file",
		e.ID)
}

// Key is a cluster key, which wraps data keys. When printed or logged, it shows only its ID.
type Key struct {
	id   string
	raw  [keySize]byte
	aead cipher.AEAD
}

// NewKey creates a random key.
func NewKey() *Key {
	var raw [keySize]byte
	_, _ = rand.Read(raw[:]) // never returns an error
	return keyOf(raw)
}

func keyOf(raw [keySize]byte) *Key {
	sum := sha256.Sum256(append([]byte("muster cluster key\x00"), raw[:]...))
	return &Key{id: hex.EncodeToString(sum[:idSize]), raw: raw, aead: gcm(raw[:])}
}

// gcm returns AES-256-GCM with random nonces. The key must have 32 bytes.
func gcm(raw []byte) cipher.AEAD {
	block, err := aes.NewCipher(raw)
	if err == nil {
		var aead cipher.AEAD
		if aead, err = cipher.NewGCMWithRandomNonce(block); err == nil {
			return aead
		}
	}

	panic(fmt.Sprintf("a key of %d bytes: %v", len(raw), err))
}

// Derive returns a secret of 32 bytes that depends on the key and on seed.
func (k *Key) Derive(seed []byte) []byte {
	mac := hmac.New(sha256.New, k.raw[:])
	mac.Write(bind("muster-derived-secret-v1", string(seed)))
	return mac.Sum(nil)
}

// ID returns the key's ID, which is a truncated digest of the key in hex.
func (k *Key) ID() string { return k.id }

// String returns the id.
func (k *Key) String() string { return "cluster key " + k.id }

// Format writes the id, whatever the verb.
func (k *Key) Format(f fmt.State, _ rune) { _, _ = fmt.Fprint(f, k.String()) }

// LogValue returns the id.
func (k *Key) LogValue() slog.Value { return slog.StringValue(k.String()) }

// MarshalJSON returns an error, so that no key is written by accident.
func (k *Key) MarshalJSON() ([]byte, error) {
	return nil, errors.New("a cluster key is not written as JSON")
}

// keyPrefix begins the text of a key. The number is the version of the format.
const keyPrefix = "muster-key-1."

// Text returns the key in the form muster-key-1.ID.KEY. The result is secret.
func (k *Key) Text() string {
	return keyPrefix + k.id + "." + base64.RawURLEncoding.EncodeToString(k.raw[:])
}

// ParseKey parses the output of Key.Text. Errors wrap ErrForm and never quote the input.
func ParseKey(text string) (*Key, error) {
	rest, ok := strings.CutPrefix(strings.TrimSpace(text), keyPrefix)
	id, key, ok2 := strings.Cut(rest, ".")
	if !ok || !ok2 {
		return nil, fmt.Errorf("%w: it is not a cluster key, which begins with %q", ErrForm, keyPrefix)
	}

	b, err := base64.RawURLEncoding.Strict().DecodeString(key)
	if err != nil || len(b) != keySize {
		return nil, fmt.Errorf("%w: the cluster key is truncated or was changed", ErrForm)
	}

	k := keyOf([keySize]byte(b))
	if k.id != id {
		return nil, fmt.Errorf("%w: the cluster key was changed: its id does not match", ErrForm)
	}

	return k, nil
}
