package wire

import (
	"crypto/ed25519"
	"encoding/base64"
	"fmt"
	"time"
)

// maxLogin is the size limit of a login statement in bytes. AMQP limits frames to 4096 bytes until the peers
// have agreed on a larger size, and the statement must fit into one frame.
const maxLogin = 2048

// SignLogin returns the signed statement that user sends as its AMQP password, encoded as base64url. counter must be
// higher than in every earlier login. key is the agent's key, or the enrollment token's key while the agent enrolls. It
// fails if the key has the wrong length or the user name is too long.
func SignLogin(user string, counter uint64, at time.Time, key ed25519.PrivateKey) (string, error) {
	return Agent{Key: key}.SignLogin(user, counter, at)
}

// SignLogin is like the function SignLogin, for an agent that may have replaced its key.
func (a Agent) SignLogin(user string, counter uint64, at time.Time) (string, error) {
	data, err := a.Sign(KindLogin, Login{User: user, Counter: counter, At: at.UTC()})
	if err != nil {
		return "", err
	}

	text := base64.RawURLEncoding.EncodeToString(data)
	if len(text) > maxLogin {
		return "", fmt.Errorf("sign login: user name of %d bytes is too long", len(user))
	}

	return text, nil
}

// VerifyLogin verifies an AMQP password that was made by SignLogin. The statement must be signed by pub or a successor
// of pub, must name user, and must be dated within window of now. To prevent replays, the caller must also check that
// the counter has increased. Errors wrap ErrUser, ErrWindow or an error from Open.
func VerifyLogin(user, password string, pub ed25519.PublicKey, now time.Time, window time.Duration) (Login, error) {
	var login Login
	if len(password) > maxLogin {
		return login, fmt.Errorf("login: %w: %d bytes, the limit is %d", ErrMalformed, len(password), maxLogin)
	}

	data, err := base64.RawURLEncoding.DecodeString(password)
	if err != nil {
		return login, fmt.Errorf("login: %w: %w", ErrMalformed, err)
	}

	if _, err := OpenFromAgent(data, KindLogin, pub, &login); err != nil {
		return Login{}, err
	}

	// The signature covers the user name, so a statement cannot be used to log in as somebody else.
	if login.User != user {
		return Login{}, fmt.Errorf("login: %w", ErrUser)
	}

	if login.At.Before(now.Add(-window)) || login.At.After(now.Add(window)) {
		return Login{}, fmt.Errorf("login: %w: made at %s, it is %s, at most %s apart", ErrWindow,
			login.At.Format(time.RFC3339), now.UTC().Format(time.RFC3339), window)
	}

	return login, nil
}
