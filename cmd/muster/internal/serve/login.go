package serve

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/pires/go-proxyproto"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/internal/limits"
)

// login returns the configuration of logins and registrations.
func (c config) login() (api.Login, error) {
	proxies, err := auth.ParseProxies(strings.Split(c.TrustedProxies, ","))
	if err != nil {
		return api.Login{}, err
	}

	login := api.Login{
		Proxies:   proxies,
		Register:  c.OpenRegistration,
		PublicURL: strings.TrimRight(c.PublicURL, "/"),
		TLS:       c.HTTPCert != "",
	}
	if c.OIDC.Issuer != "" {
		login.OIDC, err = c.OIDC.provider(c.secrets.oidc.get)
		if err != nil {
			return api.Login{}, err
		}

		login.OIDCRegister = c.OIDC.Register
		if issuer, err := url.Parse(c.OIDC.Issuer); err == nil {
			login.OIDCName = issuer.Hostname()
		}
	}

	if c.SMTP == "" {
		return login, nil
	}

	login.Mail, err = c.mail()
	return login, err
}

func (o oidc) provider(secret func() string) (*auth.Provider, error) {
	return auth.NewProvider(auth.ProviderConfig{
		Issuer:       o.Issuer,
		ClientID:     o.ClientID,
		ClientSecret: secret,
		Scopes:       append([]string{}, list(o.Scopes)...),
		GroupsClaim:  o.GroupsClaim,
		MFAMethods:   list(o.MFAMethods),
		MFAClasses:   list(o.MFAClasses),
	})
}

// mail returns the mail server of --smtp.
func (c config) mail() (*mailServer, error) {
	u, err := url.Parse(c.SMTP)
	if err != nil {
		return nil, errors.New("--smtp is not an address") // the parser's error could contain a password
	}

	return &mailServer{
		addr:     u.Host,
		user:     u.User.Username(),
		password: c.secrets.smtp.get,
		from:     c.SMTPFrom,
		secure:   u.Scheme == "smtps",
	}, nil
}

// readSecret reads a secret from a file, without trailing newlines.
func readSecret(path string) (string, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return "", &usageError{fmt.Errorf("reading a secret: %w", err)}
	}

	s := strings.TrimRight(string(b), "\r\n")
	if s == "" {
		return "", usagef("%s is empty: write the secret into this file", path)
	}

	return s, nil
}

// limitConnections wraps ln to limit the total number of API connections, and the number from each client address.
// Trusted proxies are exempt from the second limit.
func (c config) limitConnections(ln net.Listener) (net.Listener, error) {
	proxies, err := auth.ParseProxies(strings.Split(c.TrustedProxies, ","))
	if err != nil {
		return nil, err
	}

	return limits.NewListener(ln, apiConnections(openFilesLimit()), c.Connections.API, proxies.Trusts), nil
}

// withProxyProtocol accepts the PROXY protocol from the trusted proxies. From others its header is an invalid HTTP
// request.
func (c config) withProxyProtocol(ln net.Listener) (net.Listener, error) {
	if !c.ProxyProtocol {
		return ln, nil
	}

	proxies, err := auth.ParseProxies(strings.Split(c.TrustedProxies, ","))
	if err != nil {
		return nil, err
	}

	return &proxyproto.Listener{
		Listener:          ln,
		ReadHeaderTimeout: 5 * time.Second,
		ConnPolicy: func(o proxyproto.ConnPolicyOptions) (proxyproto.Policy, error) {
			if ap, err := netip.ParseAddrPort(o.Upstream.String()); err == nil &&
				proxies.Trusts(ap.Addr().Unmap().WithZone("")) {
				return proxyproto.USE, nil
			}

			return proxyproto.SKIP, nil
		},
	}, nil
}
