package wire

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/internal/jsonsize"
)

// MaxSize is the largest envelope, in bytes, that Sign writes and Open reads.
const MaxSize = 16 << 20

// domain begins the signed bytes, so that signatures made for other purposes never verify here.
const domain = "muster-wire-v1"

// Errors of Open, OpenEnroll and VerifyLogin wrap exactly one of these.
var (
	// ErrMalformed means that the data is not an envelope, is too large, or has a body of another type.
	ErrMalformed = errors.New("malformed message")
	// ErrVersion means that the envelope has another version.
	ErrVersion = errors.New("message of another version")
	// ErrKind means that the envelope carries another kind of message.
	ErrKind = errors.New("message of another kind")
	// ErrSealed means that the message is not encrypted, was altered, or was encrypted for another key.
	ErrSealed = errors.New("message cannot be decrypted")
	// ErrSignature means that the message was altered, or signed with another key.
	ErrSignature = errors.New("signature does not verify")
	// ErrUser means that a login statement was made for another user.
	ErrUser = errors.New("login statement of another user")
	// ErrWindow means that a login statement is too old or from the future.
	ErrWindow = errors.New("login statement outside its time window")
)

// envelope is the outer form of every message. Body contains the exact bytes that were signed: JSON has no
// canonical form, so they must not be encoded again on the way. An encrypted message has Sealed in place of Body
// and Sig, and Key is the id of its agent.
//
// An envelope is one line of JSON. Sealed follows that line as raw bytes, so that a receiver can look up the kind and
// the agent without scanning and decoding the whole message.
type envelope struct {
	Version int      `json:"v"`
	Kind    Kind     `json:"kind"`
	Key     string   `json:"key"`
	Body    []byte   `json:"body,omitempty"`
	Sig     []byte   `json:"sig,omitempty"`
	Sealed  []byte   `json:"-"`
	Chain   KeyChain `json:"chain,omitempty"` // of an agent that has replaced its key; Key is then still its id
}

func (e envelope) encode() ([]byte, error) {
	data, err := json.Marshal(e)
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", e.Kind, err)
	}

	if e.Sealed != nil {
		data = slices.Concat(data, []byte("\n"), e.Sealed)
	}

	if len(data) > MaxSize {
		return nil, fmt.Errorf("encode %s: message of %d bytes, the limit is %d", e.Kind, len(data), MaxSize)
	}

	return data, nil
}

// KeyID returns the id of a public key: the first 32 hex digits of its SHA-256.
func KeyID(pub ed25519.PublicKey) string {
	sum := sha256.Sum256(pub)
	return hex.EncodeToString(sum[:16])
}

// AgentID returns the id of the agent that enrolls with the private key of pub. It is derived from the key, so an
// agent cannot claim another agent's id.
func AgentID(pub ed25519.PublicKey) string { return KeyID(pub) }

// signed returns the bytes that the signature covers.
func signed(kind Kind, body []byte) []byte {
	b := make([]byte, 0, len(domain)+len(kind)+len(body)+2)
	b = append(b, domain...)
	b = append(b, 0)
	b = append(b, kind...)
	b = append(b, 0)
	return append(b, body...)
}

// Sign encodes body as JSON into a clear envelope, signed with key. It fails if the kind must be encrypted, the
// key has the wrong length, the body cannot be encoded, or the envelope exceeds MaxSize.
func Sign(kind Kind, key ed25519.PrivateKey, body any) ([]byte, error) {
	return Agent{Key: key}.Sign(kind, body)
}

// Sign is like the function Sign, for an agent that may have replaced its key. OpenFromAgent opens the envelope.
func (a Agent) Sign(kind Kind, body any) ([]byte, error) {
	key := a.Key
	if !kind.isUnencrypted() {
		return nil, fmt.Errorf("sign %s: %w: it must be encrypted", kind, ErrKind)
	}

	if len(key) != ed25519.PrivateKeySize {
		return nil, fmt.Errorf("sign %s: private key has %d bytes, want %d", kind, len(key), ed25519.PrivateKeySize)
	}

	raw, err := json.Marshal(body)
	if err != nil {
		return nil, fmt.Errorf("sign %s: %w", kind, err)
	}

	return envelope{
		Version: Version,
		Kind:    kind,
		Key:     a.id(),
		Chain:   a.Chain,
		Body:    raw,
		Sig:     ed25519.Sign(key, signed(kind, raw)),
	}.encode()
}

// Open verifies a clear envelope with pub and decodes its body into the value that into points to. Unknown fields
// are ignored. Errors wrap ErrMalformed, ErrVersion, ErrKind or ErrSignature. into stays unchanged unless a
// correctly signed body does not fit it.
func Open(data []byte, kind Kind, pub ed25519.PublicKey, into any) error {
	body, err := verify(data, kind, pub)
	if err != nil {
		return err
	}

	return decodeBody(kind, body, into)
}

func isSigned(key ed25519.PublicKey, text, sig []byte) bool {
	return len(key) == ed25519.PublicKeySize && ed25519.Verify(key, text, sig)
}

// maxValues limits the memory for decoding a message. The result of the largest order fits.
const maxValues = 1_000_000

func decodeBody(kind Kind, body []byte, into any) error {
	switch into.(type) {
	case *Order, *Policy: // only the server sends these
	case *Document: // its value stays encoded, and the inventory reports its own limits to the user
	default:
		if err := jsonsize.Check("the message", body, maxValues); err != nil {
			return fmt.Errorf("open %s: %w: %w", kind, ErrMalformed, err)
		}
	}

	if err := json.Unmarshal(body, into); err != nil {
		return fmt.Errorf("open %s: %w: %w", kind, ErrMalformed, err)
	}

	return nil
}

// verify returns the body of an envelope after checking its signature.
func verify(data []byte, kind Kind, pub ed25519.PublicKey) ([]byte, error) {
	env, err := parse(data)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", kind, err)
	}

	if env.Kind != kind || !kind.isUnencrypted() {
		return nil, fmt.Errorf("open %s: %w: %.32q", kind, ErrKind, env.Kind)
	}

	if len(pub) != ed25519.PublicKeySize {
		return nil, fmt.Errorf("open %s: %w: public key has %d bytes, want %d",
			kind, ErrSignature, len(pub), ed25519.PublicKeySize)
	}

	if want := KeyID(pub); env.Key != want {
		return nil, fmt.Errorf("open %s: %w: signed with key %.32q, want %s", kind, ErrSignature, env.Key, want)
	}

	if !ed25519.Verify(pub, signed(kind, env.Body), env.Sig) {
		return nil, fmt.Errorf("open %s: %w", kind, ErrSignature)
	}

	return env.Body, nil
}

// parse decodes an envelope and checks its version, but not its signature. Sealed shares its memory with data.
func parse(data []byte) (envelope, error) {
	var env envelope
	if len(data) > MaxSize {
		return env, fmt.Errorf("%w: %d bytes, the limit is %d", ErrMalformed, len(data), MaxSize)
	}

	var line []byte
	line, env.Sealed, _ = bytes.Cut(data, []byte("\n"))
	if err := json.Unmarshal(line, &env); err != nil {
		return env, fmt.Errorf("%w: %w", ErrMalformed, err)
	}

	if env.Version == 0 {
		return env, fmt.Errorf("%w: no version", ErrMalformed)
	}

	if env.Version != Version {
		return env, fmt.Errorf("%w: got %d, want %d", ErrVersion, env.Version, Version)
	}

	return env, nil
}

// PeekKeyID returns the id of the key that an envelope claims to be signed with. Nothing is verified: use it
// only to find the key for Open. Errors wrap ErrMalformed or ErrVersion.
func PeekKeyID(data []byte) (string, error) {
	env, err := parse(data)
	if err != nil {
		return "", fmt.Errorf("peek: %w", err)
	}

	return env.Key, nil
}

// PeekKind returns the kind that an envelope claims to carry. Nothing is verified: use it only to choose the
// type for Open. Errors wrap ErrMalformed or ErrVersion.
func PeekKind(data []byte) (Kind, error) {
	env, err := parse(data)
	if err != nil {
		return "", fmt.Errorf("peek: %w", err)
	}

	return env.Kind, nil
}
