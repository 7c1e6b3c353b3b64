package wire

import (
	"crypto/ed25519"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
)

// enrollPrefix begins the text of an enrollment token and contains its version.
const enrollPrefix = "muster-enroll-1."

// maxToken is the size limit of a token's text in bytes.
const maxToken = 4096

// proofDomain begins the bytes that Enroll.Proof signs.
const proofDomain = "muster-enroll-proof-v1"

// EnrollToken lets a machine enroll into an environment, and contains the organization's key, which the agent
// will trust. Seed is secret, and so is the text returned by String: store it in files of mode 0600 and do
// not log it. slog prints only the id.
type EnrollToken struct {
	ID   string `json:"id"`
	Seed []byte `json:"seed"` // of the token's own Ed25519 key
	// CA is the hexadecimal SHA-256 of the bus CA's certificate in DER form. If it is empty, the system's CAs are used.
	CA           string            `json:"ca"`
	Key          ed25519.PublicKey `json:"key"`                  // the organization's, when the token was created
	Generation   uint64            `json:"generation,omitempty"` // of Key
	OrgID        string            `json:"orgId"`                // outlasts rotations and renames
	Organization string            `json:"organization"`
	Environment  string            `json:"environment"`
}

// LogValue implements slog.LogValuer. It omits the secret.
func (t EnrollToken) LogValue() slog.Value { return slog.StringValue("enrollment token " + t.ID) }

// PrivateKey returns the token's own key. The orchestrator stores only the public half. The token must be
// valid, as after ParseEnrollToken.
func (t EnrollToken) PrivateKey() ed25519.PrivateKey { return ed25519.NewKeyFromSeed(t.Seed) }

// Trusted returns the keys from which an enrolling agent follows a succession to the current ones.
func (t EnrollToken) Trusted() OrganizationKeys {
	return OrganizationKeys{Generation: t.Generation, Signing: t.Key}
}

// String returns the text that ParseEnrollToken reads.
func (t EnrollToken) String() string {
	data, err := json.Marshal(t)
	if err != nil { // strings and bytes only: cannot fail
		return ""
	}

	return enrollPrefix + base64.RawURLEncoding.EncodeToString(data)
}

func (t EnrollToken) validate() error {
	switch {
	case t.ID == "":
		return fmt.Errorf("%w: it has no id", ErrMalformed)
	case len(t.Seed) != ed25519.SeedSize:
		return fmt.Errorf("%w: its seed has %d bytes, want %d", ErrMalformed, len(t.Seed), ed25519.SeedSize)
	case len(t.Key) != ed25519.PublicKeySize:
		return fmt.Errorf("%w: the organization's key has %d bytes, want %d", ErrMalformed, len(t.Key), ed25519.PublicKeySize)
	case t.CA != "" && !isSHA256(t.CA):
		return fmt.Errorf("%w: its CA is not a SHA-256 in hex", ErrMalformed)
	}

	return nil
}

func isSHA256(s string) bool {
	b, err := hex.DecodeString(s)
	return err == nil && len(b) == 32
}

// ParseEnrollToken parses and validates the text form of a token, which is a version prefix followed by
// base64url-encoded JSON. People paste tokens, so it ignores surrounding white space and also accepts a whole command
// line that sets MUSTER_ENROLL_TOKEN. Errors wrap ErrMalformed or ErrVersion, and never contain the text, which is
// secret.
func ParseEnrollToken(text string) (EnrollToken, error) {
	var t EnrollToken
	if _, rest, ok := strings.Cut(text, " MUSTER_ENROLL_TOKEN="); ok { // the whole line of muster token create
		text, _, _ = strings.Cut(rest, " ")
	}

	text = strings.TrimSpace(text)
	if len(text) > maxToken {
		return t, fmt.Errorf("enrollment token: %w: %d bytes, the limit is %d", ErrMalformed, len(text), maxToken)
	}

	rest, ok := strings.CutPrefix(text, enrollPrefix)
	if !ok {
		if strings.HasPrefix(text, "muster-enroll-") {
			return t, fmt.Errorf("enrollment token: %w: this program reads tokens that begin with %q", ErrVersion, enrollPrefix)
		}

		return t, fmt.Errorf("enrollment token: %w: it does not begin with %q", ErrMalformed, enrollPrefix)
	}

	data, err := base64.RawURLEncoding.DecodeString(rest)
	if err != nil {
		return t, fmt.Errorf("enrollment token: %w: not base64url; was it copied completely?", ErrMalformed)
	}

	if err := json.Unmarshal(data, &t); err != nil {
		return EnrollToken{}, fmt.Errorf("enrollment token: %w: not JSON inside; was it copied completely?", ErrMalformed)
	}

	if err := t.validate(); err != nil {
		return EnrollToken{}, fmt.Errorf("enrollment token: %w", err)
	}

	return t, nil
}

// proofBytes returns what Enroll.Proof signs. It includes the sealing key, because several machines can hold
// the same token and one of them must not be able to enroll another's agent with its own sealing key.
func proofBytes(e *Enroll) []byte {
	return []byte(proofDomain + "\x00" + e.Token + "\x00" + e.Agent + "\x00" + string(e.SealingKey) + "\x00" + e.Name)
}

// SignEnroll sets Token, Trusted, Agent, Key and Proof of e and signs it with the token's key. The caller sets the
// other fields. It fails if the token or the key is invalid.
func SignEnroll(token EnrollToken, key ed25519.PrivateKey, e Enroll) ([]byte, error) {
	if err := token.validate(); err != nil {
		return nil, fmt.Errorf("sign enrollment: %w", err)
	}

	if len(key) != ed25519.PrivateKeySize {
		return nil, fmt.Errorf("sign enrollment: private key has %d bytes, want %d", len(key), ed25519.PrivateKeySize)
	}

	pub, _ := key.Public().(ed25519.PublicKey)
	e.Token = token.ID
	e.Trusted = token.Trusted()
	e.Key = pub
	e.Agent = AgentID(pub)
	e.Proof = ed25519.Sign(key, proofBytes(&e))
	return Sign(KindEnroll, token.PrivateKey(), e)
}

// OpenEnroll verifies an enrollment with the public key of its token (see PeekEnrollToken) and checks that the
// sender holds the agent's key. Errors wrap an error of Open; for an invalid proof it is ErrSignature.
func OpenEnroll(data []byte, tokenKey ed25519.PublicKey) (Enroll, error) {
	var e Enroll
	if err := Open(data, KindEnroll, tokenKey, &e); err != nil {
		return Enroll{}, err
	}

	if len(e.Key) != ed25519.PublicKeySize {
		return Enroll{}, fmt.Errorf("open enroll: %w: the agent's key has %d bytes, want %d",
			ErrMalformed, len(e.Key), ed25519.PublicKeySize)
	}

	if err := CheckSealingKey(e.SealingKey); err != nil {
		return Enroll{}, fmt.Errorf("open enroll: %w", err)
	}

	// An agent's id is derived from its key, so a machine cannot claim another agent's id.
	if e.Agent != AgentID(e.Key) {
		return Enroll{}, fmt.Errorf("open enroll: %w: the agent's id does not match its key", ErrSignature)
	}

	if !ed25519.Verify(e.Key, proofBytes(&e), e.Proof) {
		return Enroll{}, fmt.Errorf("open enroll: %w: invalid proof of the agent's key", ErrSignature)
	}

	return e, nil
}

// PeekEnrollToken returns the id of the token that an enrollment claims to use. Nothing is verified: use it
// only to find the key for OpenEnroll. Errors wrap ErrMalformed, ErrVersion or ErrKind.
func PeekEnrollToken(data []byte) (string, error) {
	env, err := parse(data)
	if err != nil {
		return "", fmt.Errorf("peek: %w", err)
	}

	if env.Kind != KindEnroll {
		return "", fmt.Errorf("peek: %w: %.32q", ErrKind, env.Kind)
	}

	// Anyone may have sent this, so the facts are not decoded.
	var e struct {
		Token string `json:"token"`
	}

	if err := json.Unmarshal(env.Body, &e); err != nil {
		return "", fmt.Errorf("peek: %w: %w", ErrMalformed, err)
	}

	return e.Token, nil
}
