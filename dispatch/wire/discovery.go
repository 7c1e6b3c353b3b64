package wire

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base32"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
)

// discoveryPrefix starts the id of a DiscoveryToken. Other tokens have hexadecimal ids, so the two cannot collide.
const discoveryPrefix = "discover-"

// DiscoveryToken returns the token with which machines ask to join the environment of a name, ORGANIZATION/ENVIRONMENT.
// Anybody can derive it. It trusts nothing yet: see WithTrust.
func DiscoveryToken(name string) EnrollToken {
	id := sha256.Sum256([]byte("muster-discovery-id\x00" + name))
	seed := sha256.Sum256([]byte("muster-discovery-key\x00" + name))
	org, env, _ := strings.Cut(name, "/")
	return EnrollToken{
		ID:           discoveryPrefix + hex.EncodeToString(id[:16]),
		Seed:         seed[:],
		Key:          make([]byte, ed25519.PublicKeySize),
		Organization: org,
		Environment:  env,
	}
}

// IsDiscovery reports whether DiscoveryToken has made the token.
func (t EnrollToken) IsDiscovery() bool { return strings.HasPrefix(t.ID, discoveryPrefix) }

// Trust returns the public part of a token as text: the generation and the key of the organization, and the digest of
// the CA, if any.
func (t EnrollToken) Trust() string {
	ca, _ := hex.DecodeString(t.CA) // see validate
	return strconv.FormatUint(t.Generation, 10) + "." + base64.RawURLEncoding.EncodeToString(append(ca, t.Key...))
}

// WithTrust returns a copy of the token that trusts the organization key and CA in text, which comes from Trust. Errors
// wrap ErrMalformed.
func (t EnrollToken) WithTrust(text string) (EnrollToken, error) {
	first, rest, _ := strings.Cut(text, ".")
	generation, err := strconv.ParseUint(first, 10, 64)
	raw, rawErr := base64.RawURLEncoding.DecodeString(rest)
	ca := len(raw) - ed25519.PublicKeySize
	if err != nil || rawErr != nil || (ca != 0 && ca != sha256.Size) {
		return t, fmt.Errorf("%w: it is not a fingerprint; check that it was copied completely", ErrMalformed)
	}

	t.Generation = generation
	t.CA = hex.EncodeToString(raw[:ca])
	t.Key = raw[ca:]
	return t, nil
}

// Code returns the short name of an agent's key, such as 7K2M-9QXD-41BF, which people compare before they accept a
// machine.
func Code(key ed25519.PublicKey) string {
	sum := sha256.Sum256(key)
	text := base32.NewEncoding("0123456789ABCDEFGHJKMNPQRSTVWXYZ").EncodeToString(sum[:10])
	return text[:4] + "-" + text[4:8] + "-" + text[8:12]
}

// SignIntroduction returns the response to a machine that trusts no key of the organization: the current key, signed
// with itself.
func SignIntroduction(key ed25519.PrivateKey, generation uint64) ([]byte, error) {
	return Sign(KindIntroduction, key, OrganizationKeys{Generation: generation, Signing: key.Public().(ed25519.PublicKey)})
}

// OpenIntroduction returns the keys in a message from SignIntroduction. The message is self-signed, so the keys are
// only as trustworthy as the connection. It returns the same errors as Open.
func OpenIntroduction(data []byte) (keys OrganizationKeys, err error) {
	env, err := parse(data)
	if err != nil {
		return keys, err
	}

	if err := json.Unmarshal(env.Body, &keys); err != nil {
		return OrganizationKeys{}, fmt.Errorf("open introduction: %w: %w", ErrMalformed, err)
	}

	if _, err := verify(data, KindIntroduction, keys.Signing); err != nil {
		return OrganizationKeys{}, err
	}

	return keys, nil
}
