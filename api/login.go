package api

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/auth"
)

// Login configures how people log in, apart from passwords and API keys.
type Login struct {
	// Proxies are the trusted proxies, whose X-Forwarded-For is used.
	Proxies auth.Proxies
	// Register lets anybody create an account.
	Register bool
	// Mail sends the tokens that confirm a registration or reset a password. If it is nil, the first kind is written to
	// the log, and passwords cannot be reset.
	Mail Mailer
	// PublicURL is the API's public address without a final slash, like https://muster.example.org/api; "" if unknown.
	PublicURL string
	// TLS says that clients use TLS, if PublicURL does not show it.
	TLS bool
	// OIDC is the OpenID provider; nil for none. It needs PublicURL.
	OIDC Provider
	// OIDCName names the provider on the sign-in page.
	OIDCName string
	// OIDCRegister creates accounts for people who log in at the provider and have none.
	OIDCRegister bool
}

// canResetPasswords reports whether a link can be emailed. A link must never be built from a request's Host header,
// because the sender could then have the token delivered to their own server.
func (l Login) canResetPasswords() bool { return l.Mail != nil && l.PublicURL != "" }

// webURL returns the address of the web interface without a final slash, or "" if it is unknown.
func (l Login) webURL() string { return strings.TrimSuffix(l.PublicURL, "/api") }

// Mailer sends mail. It must be safe for concurrent use.
type Mailer interface {
	// Send sends a string to one address.
	Send(ctx context.Context, to, subject, text string) error
}

// The cookies for a session, and for a login at the OpenID provider that is not finished.
const (
	sessionCookie = "muster_session"
	loginCookie   = "muster_login"
)

func (s *Server) usesTLS() bool {
	return s.cfg.Login.TLS || strings.HasPrefix(s.cfg.Login.PublicURL, "https://")
}

// cookieName adds the prefix that makes browsers accept a cookie only over TLS and from this host.
func (s *Server) cookieName(name string) string {
	if s.usesTLS() {
		return "__Host-" + name
	}

	return name
}

// setCookie sets a cookie for this host that scripts cannot read and that other sites' pages cannot send. A life of 0
// deletes it.
func (c *call) setCookie(name, value string, life time.Duration) {
	seconds := cmp.Or(int(life/time.Second), -1)

	http.SetCookie(c.writer, &http.Cookie{
		Name:     c.srv.cookieName(name),
		Value:    value,
		Path:     "/",
		MaxAge:   seconds,
		HttpOnly: true,
		Secure:   c.srv.usesTLS(),
		SameSite: http.SameSiteLaxMode,
	})
}
