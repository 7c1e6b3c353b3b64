// Package auth provides the building blocks for authenticating API callers and determining their roles.
//
// It covers credentials, password hashes, one-time codes, session tokens, OpenID logins, protection against guessing,
// and the roles in section 3.1 of docs/reference/api-contract.md. It does not depend on the routes or on how users are
// stored.
package auth

import (
	"encoding/base64"
	"net/http"
	"strings"
	"unicode/utf8"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// Credentials holds what a request presents to identify its caller: an API key's token, a session JWT, or a user and
// password. Users has one entry for each possible decoding of the Basic header, because ComodIT's client uses Latin-1
// and other clients use UTF-8.
type Credentials struct {
	Token  string
	JWT    string
	Cookie bool // the JWT came in a cookie, which browsers send automatically
	Users  []Login
}

// Login is a user and password from a Basic header.
type Login struct{ User, Password string }

// maxCredential limits the size of a credential in bytes, because anyone can make the server hash one.
const maxCredential = 1024

// FromRequest extracts the credentials from a request's headers, without verifying them. In order of precedence, it
// looks for an API key, a session JWT, a user and password, and a session cookie with the given name. Errors have the
// code Unauthenticated and never quote the credentials.
func FromRequest(h http.Header, cookie string) (Credentials, error) {
	authorization := h.Get("Authorization")
	scheme, encoded, _ := strings.Cut(authorization, " ")
	token := h.Get(spec.HeaderAppKey)
	if token == "" && strings.EqualFold(scheme, "Bearer") {
		token = strings.TrimSpace(encoded)
	}

	if token != "" {
		if len(token) > maxCredential {
			return Credentials{}, model.Errorf(model.Unauthenticated, "the API key is unknown")
		}

		return Credentials{Token: token}, nil
	}

	if token := h.Get(spec.HeaderJWT); token != "" {
		return Credentials{JWT: token}, nil
	}

	// Browsers send the cookie automatically, so it only counts if there are no explicit credentials.
	if authorization == "" {
		if c, err := (&http.Request{Header: h}).Cookie(cookie); err == nil && c.Value != "" {
			return Credentials{JWT: c.Value, Cookie: true}, nil
		}

		return Credentials{}, model.Errorf(model.Unauthenticated,
			"credentials are needed: send a user and password (Basic), or the token of an API key (Bearer)")
	}

	if !strings.EqualFold(scheme, "Basic") {
		return Credentials{}, model.Errorf(model.Unauthenticated,
			"the Authorization header must be Basic, or Bearer with the token of an API key")
	}

	return parseBasic(encoded)
}

// parseBasic decodes the base64 part of a Basic header. The header doesn't say whether it is UTF-8 or Latin-1, so the
// result has a Login for each distinct reading.
func parseBasic(encoded string) (Credentials, error) {
	raw, err := base64.StdEncoding.DecodeString(strings.TrimSpace(encoded))
	if err != nil || len(raw) > maxCredential {
		return Credentials{}, model.Errorf(model.Unauthenticated,
			"the Authorization header is not Basic and base64 of user:password")
	}

	c := Credentials{}
	if utf8.Valid(raw) {
		c.add(string(raw))
	}

	if latin := fromLatin1(raw); !utf8.Valid(raw) || latin != string(raw) {
		c.add(latin)
	}

	if len(c.Users) == 0 {
		return Credentials{}, model.Errorf(model.Unauthenticated,
			"the Authorization header holds no colon between user and password")
	}

	return c, nil
}

func (c *Credentials) add(pair string) {
	if user, password, ok := strings.Cut(pair, ":"); ok {
		c.Users = append(c.Users, Login{user, password})
	}
}

func fromLatin1(b []byte) string {
	r := make([]rune, len(b))
	for i, c := range b {
		r[i] = rune(c)
	}

	return string(r)
}
