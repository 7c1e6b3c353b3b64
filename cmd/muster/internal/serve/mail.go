package serve

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/wneessen/go-mail"
	"github.com/wneessen/go-mail/smtp"
)

// mailServer sends mails by SMTP, with TLS from the start or by STARTTLS if the server offers it. It is safe for
// concurrent use.
type mailServer struct {
	addr, user, from string
	password         func() string // returns the current one
	secure           bool          // TLS from the start (RFC 8314)
	tls              *tls.Config   // nil: the system's certificate authorities
}

// mailTimeout bounds the sending of one mail.
const mailTimeout = 20 * time.Second

// Send sends a mail. The password is never sent without TLS, except to this machine.
func (m *mailServer) Send(ctx context.Context, to, subject, text string) error {
	return m.SendAll(ctx, "", []string{to}, subject, text)
}

// SendAll sends one mail to several addresses: to all or to none. id identifies the mail when it is sent again; it may
// be "".
func (m *mailServer) SendAll(ctx context.Context, id string, to []string, subject, text string) error {
	ctx, cancel := context.WithTimeout(ctx, mailTimeout)
	defer cancel()

	msg, err := m.message(id, to, subject, text)
	if err != nil {
		return fmt.Errorf("address the mail: %w", err)
	}

	client, err := m.client(ctx)
	if err != nil {
		return fmt.Errorf("mail server %s: %w", m.addr, err)
	}

	// An error after the server has accepted the mail is ignored, so that the mail is not sent twice.
	if err := client.DialAndSendWithContext(ctx, msg); err != nil && !msg.IsDelivered() {
		return fmt.Errorf("send mail through %s: %w", m.addr, err)
	}

	return nil
}

// client returns an SMTP client for one email. It uses TLS from the start if m.secure is set, and otherwise STARTTLS if
// the server offers it. The connection closes when ctx ends; the library's own dialer would watch ctx only until it has
// connected.
func (m *mailServer) client(ctx context.Context) (*mail.Client, error) {
	host, _, err := net.SplitHostPort(m.addr)
	if err != nil {
		return nil, err
	}

	trust := &tls.Config{MinVersion: tls.VersionTLS12}
	if m.tls != nil {
		trust = m.tls.Clone()
	}

	trust.ServerName = host
	dial := new(net.Dialer).DialContext
	policy := mail.TLSOpportunistic
	if m.secure {
		// No STARTTLS inside TLS.
		dial = (&tls.Dialer{Config: trust}).DialContext
		policy = mail.NoTLS
	}

	options := []mail.Option{
		mail.WithTimeout(mailTimeout), mail.WithTLSConfig(trust), mail.WithTLSPolicy(policy), mail.WithoutNoop(),
		mail.WithDialContextFunc(func(context.Context, string, string) (net.Conn, error) {
			conn, err := dial(ctx, "tcp", m.addr)
			if err == nil {
				context.AfterFunc(ctx, func() { conn.Close() })
			}

			return conn, err
		}),
	}

	if m.user != "" {
		options = append(options, mail.WithSMTPAuthCustom(&mailLogin{host: host, user: m.user, password: m.password()}))
	}

	return mail.NewClient(host, options...)
}

// mailLogin logs in with PLAIN, or with LOGIN if the server offers only that. The library's own choice compares the
// names of mechanisms with regard to case, against RFC 4954.
type mailLogin struct {
	smtp.Auth
	host, user, password string
}

// Start implements smtp.Auth.
func (a *mailLogin) Start(server *smtp.ServerInfo) (mechanism string, toServer []byte, err error) {
	offers := func(name string) bool {
		return slices.ContainsFunc(server.Auth, func(m string) bool { return strings.EqualFold(m, name) })
	}
	a.Auth = smtp.PlainAuth("", a.user, a.password, a.host, false)
	if offers("LOGIN") && !offers("PLAIN") {
		a.Auth = smtp.LoginAuth(a.user, a.password, a.host, false)
	}

	return a.Auth.Start(server)
}

// message builds an email. It encodes the body in Base64, so that the text arrives unchanged.
func (m *mailServer) message(id string, to []string, subject, text string) (*mail.Msg, error) {
	msg := mail.NewMsg(mail.WithEncoding(mail.EncodingB64), mail.WithNoDefaultUserAgent())
	if err := msg.From(m.from); err != nil {
		return nil, err
	}

	if err := msg.To(to...); err != nil {
		return nil, err
	}

	if id != "" {
		_, domain, _ := strings.Cut(msg.GetFrom()[0].Address, "@")
		msg.SetMessageIDWithValue(id + "@" + domain)
	}

	msg.Subject(subject)
	msg.SetGenHeader("Auto-Submitted", "auto-generated")
	msg.SetBodyString(mail.TypeTextPlain, text)
	return msg, nil
}
