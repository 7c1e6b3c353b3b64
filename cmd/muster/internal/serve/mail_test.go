package serve

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/wneessen/go-mail/smtp"
)

// fakeSMTP is a mail server that accepts one mail and records the dialog.
type fakeSMTP struct {
	t      *testing.T
	tls    *tls.Config
	direct bool   // it speaks TLS from the beginning
	auth   string // the mechanisms that it offers, once there is TLS
	login  string // the user and password that it wants, with a slash between
	ends   string // behavior after the message: "" accepts it and quits, "dies", "refuses", "mute"
	ln     net.Listener
	heard  chan string
}

// newFakeSMTP starts a server with a certificate for 127.0.0.1.
func newFakeSMTP(t *testing.T, p fakeSMTP) (*fakeSMTP, *tls.Config) {
	t.Helper()
	web := httptest.NewUnstartedServer(nil)
	web.StartTLS()
	defer web.Close()

	roots := x509.NewCertPool()
	roots.AddCert(web.Certificate())
	p.t = t
	p.heard = make(chan string, 1)
	p.tls = &tls.Config{Certificates: web.TLS.Certificates}
	var err error
	if p.ln, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { p.ln.Close() })
	go p.serve()
	return &p, &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots}
}

func (p *fakeSMTP) serve() {
	conn, err := p.ln.Accept()
	if err != nil {
		return
	}

	defer func() { conn.Close() }()

	if p.direct {
		conn = tls.Server(conn, p.tls)
	}

	lines := bufio.NewScanner(conn)
	say := func(line string) { fmt.Fprint(conn, line+"\r\n") }
	var all strings.Builder
	defer func() { p.heard <- all.String() }()

	hear := func() (string, bool) {
		if !lines.Scan() {
			return "", false
		}

		all.WriteString(lines.Text() + "\n")
		return lines.Text(), true
	}

	hidden := p.direct
	say("220 mail")
	for {
		line, ok := hear()
		if !ok {
			return
		}

		switch word, _, _ := strings.Cut(line, " "); word {
		case "EHLO":
			if !hidden {
				say("250-post")
				say("250 STARTTLS")
				continue
			}

			say("250-post")
			say("250 AUTH " + p.auth)
		case "STARTTLS":
			say("220 go on")
			conn = tls.Server(conn, p.tls)
			hidden = true
			lines = bufio.NewScanner(conn)
		case "AUTH":
			if !p.takes(line, say, hear) {
				return
			}
		case "DATA":
			say("354 go on")
			for line != "." {
				if line, ok = hear(); !ok {
					return
				}
			}

			switch p.ends {
			case "refuses":
				say("554 no")
			case "dies":
				say("250 taken")
				return
			default:
				say("250 taken")
			}
		case "QUIT":
			if p.ends == "mute" {
				say("421 too busy to say good-bye")
			} else {
				say("221 bye")
			}

			return
		default:
			say("250 ok")
		}
	}
}

// takes handles a line of the login. It returns false when the dialog ends there.
func (p *fakeSMTP) takes(line string, say func(string), hear func() (string, bool)) bool {
	var got string
	switch words := strings.Fields(line); words[1] {
	case "PLAIN":
		b, _ := base64.StdEncoding.DecodeString(words[2])
		got = strings.ReplaceAll(strings.TrimPrefix(string(b), "\x00"), "\x00", "/")
	case "LOGIN":
		for i, question := range []string{"User Name\x00", "Password:"} {
			say("334 " + base64.StdEncoding.EncodeToString([]byte(question)))
			answer, ok := hear()
			if !ok {
				return false
			}

			b, _ := base64.StdEncoding.DecodeString(answer)
			got += strings.Repeat("/", i) + string(b)
		}
	}

	if got != p.login {
		say("535 no")
		return true
	}

	say("235 welcome")
	return true
}

// Mail is sent by TLS from the start and by STARTTLS, with the login that the server offers. Errors after its
// acceptance are ignored.
func TestMail(t *testing.T) {
	for name, c := range map[string]struct {
		server    fakeSMTP
		password  string
		want      string // in the error; "" for none
		mechanism string
	}{
		"STARTTLS, PLAIN":        {fakeSMTP{auth: "PLAIN LOGIN"}, "word", "", "AUTH PLAIN"},
		"STARTTLS, only LOGIN":   {fakeSMTP{auth: "login cram-md5"}, "word", "", "AUTH LOGIN"},
		"smtps, PLAIN":           {fakeSMTP{auth: "LOGIN PLAIN", direct: true}, "word", "", "AUTH PLAIN"},
		"smtps, only LOGIN":      {fakeSMTP{auth: "LOGIN", direct: true}, "word", "", "AUTH LOGIN"},
		"LOGIN, a wrong word":    {fakeSMTP{auth: "LOGIN", direct: true}, "other", "AUTH failed: 535", "AUTH LOGIN"},
		"PLAIN, a wrong word":    {fakeSMTP{auth: "PLAIN"}, "other", "AUTH failed: 535", "AUTH PLAIN"},
		"no good-bye":            {fakeSMTP{auth: "PLAIN", ends: "dies"}, "word", "", "AUTH PLAIN"},
		"an error as a good-bye": {fakeSMTP{auth: "PLAIN", ends: "mute", direct: true}, "word", "", "AUTH PLAIN"},
		"message refused":        {fakeSMTP{auth: "PLAIN", ends: "refuses"}, "word", "554", "AUTH PLAIN"},
	} {
		t.Run(name, func(t *testing.T) {
			c.server.login = "muster/word"
			p, trust := newFakeSMTP(t, c.server)
			m := &mailServer{
				addr:     p.ln.Addr().String(),
				user:     "muster",
				password: func() string { return c.password },
				from:     "m@example.org",
				secure:   c.server.direct,
				tls:      trust,
			}

			err := m.Send(t.Context(), "anna@example.org", "Hello", "text")
			if (c.want == "" && err != nil) || (c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want))) {
				t.Errorf("%v, want %q", err, c.want)
			}

			if err != nil && (strings.Contains(err.Error(), "word") || strings.Contains(err.Error(), c.password)) {
				t.Errorf("the error contains the password: %v", err)
			}

			heard := <-p.heard
			if !strings.Contains(heard, c.mechanism) || strings.Contains(heard, "STARTTLS") == c.server.direct {
				t.Errorf("the server heard %s", heard)
			}

			if c.want == "" && !strings.Contains(heard, "\n.\n") {
				t.Errorf("the server got no message: %s", heard)
			}
		})
	}
}

// Neither PLAIN nor LOGIN sends the password without TLS or to a server with an invalid certificate.
func TestMailNeverSendsThePasswordInClear(t *testing.T) {
	p, _ := newFakeSMTP(t, fakeSMTP{auth: "LOGIN", direct: true, login: "muster/word"})
	m := &mailServer{
		addr:     p.ln.Addr().String(),
		user:     "muster",
		password: func() string { return "word" },
		from:     "m@example.org",
		secure:   true,
	}

	if err := m.Send(t.Context(), "anna@example.org", "Hello", "text"); err == nil ||
		!strings.Contains(err.Error(), "certificate") {
		t.Errorf("an invalid certificate: %v", err)
	}

	if heard := <-p.heard; heard != "" {
		t.Errorf("the server heard %s", heard)
	}

	for _, c := range []struct {
		name string
		tls  bool
		want string
	}{
		{"mail.example.org", false, "unencrypted"},
		{"other.example.org", true, "wrong host name"},
		{"mail.example.org", true, ""},
	} {
		for _, mechanism := range []string{"PLAIN", "LOGIN"} {
			a := &mailLogin{host: "mail.example.org", user: "muster", password: "word"}
			_, first, err := a.Start(&smtp.ServerInfo{Name: c.name, TLS: c.tls, Auth: []string{mechanism}})
			if (c.want == "" && err != nil) ||
				(c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want) || len(first) > 0)) {
				t.Errorf("%s, %+v: %q, %v", mechanism, c, first, err)
			}
		}
	}
}

func TestMailEndsWithContextIfServerIsSilent(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { ln.Close() })
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		defer cancel()
		if conn, err := ln.Accept(); err == nil {
			context.AfterFunc(t.Context(), func() { conn.Close() })
			fmt.Fprint(conn, "220 test\r\n")
			bufio.NewScanner(conn).Scan()
		}
	}()

	m := &mailServer{addr: ln.Addr().String(), from: "m@example.org"}
	if err := m.Send(ctx, "anna@example.org", "Hello", "text"); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Send = %v, expected a closed connection", err)
	}
}

func TestMailTimesOutDuringTLS(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { ln.Close() })
	m := &mailServer{addr: ln.Addr().String(), from: "m@example.org", secure: true}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := m.Send(ctx, "anna@example.org", "Hello", "text"); err == nil || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("%v", err)
	}
}

func TestMessageEncoding(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { ln.Close() })
	got := make(chan string, 1)
	go func() {
		conn, err := ln.Accept()
		if err != nil {
			return
		}
		defer conn.Close()

		fmt.Fprint(conn, "220 test\r\n")
		var all strings.Builder
		data := false
		for lines := bufio.NewScanner(conn); lines.Scan(); {
			line := lines.Text()
			all.WriteString(line + "\n")
			switch {
			case data && line == ".":
				data = false
				fmt.Fprint(conn, "250 ok\r\n")
			case data:
			case line == "DATA":
				data = true
				fmt.Fprint(conn, "354 go on\r\n")
			case line == "QUIT":
				got <- all.String()
				fmt.Fprint(conn, "221 bye\r\n")
				return
			default:
				fmt.Fprint(conn, "250 ok\r\n")
			}
		}
	}()

	m := &mailServer{addr: ln.Addr().String(), from: "Muster <muster@example.org>"}
	text := "muster account confirm TOKEN\n.\nümläut " + strings.Repeat("x", 300)
	if err := m.SendAll(t.Context(), "msg_1", []string{"anna@example.org", "ben@example.org"},
		"Your account\r\nBcc: eve@example.org", text); err != nil {
		t.Fatal(err)
	}

	letter := <-got
	_, body, _ := strings.Cut(letter, "\n\n")
	body, _, _ = strings.Cut(body, "\n.\n")
	b, err := base64.StdEncoding.DecodeString(strings.ReplaceAll(body, "\n", ""))
	if err != nil || string(b) != text || !strings.Contains(letter, "MAIL FROM:<muster@example.org>") ||
		!strings.Contains(letter, "RCPT TO:<anna@example.org>") ||
		!strings.Contains(letter, "RCPT TO:<ben@example.org>") ||
		!strings.Contains(letter, "Message-ID: <msg_1@example.org>") || strings.Contains(letter, "\nBcc") {
		t.Errorf("%v %s", err, letter)
	}
}
