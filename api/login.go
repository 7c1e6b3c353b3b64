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
	// Mail sends the token that confirms a registration; nil writes it to the log.
	Mail Mailer
	// PublicURL is this server's public address without a final slash, like https://muster.example.org; "" if unknown.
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
