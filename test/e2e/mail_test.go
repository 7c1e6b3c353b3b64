//go:build lab

package e2e

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"net/mail"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/site"
)

const mailPassword = "only-for-this-mail-server"

// mailDir has the files of the mail server, in its guest.
const mailDir = "/srv/mail"

// mailHost is a guest with the mail server Exim. It accepts mail only after STARTTLS and a login, and stores it in a
// directory.
type mailHost struct {
	t     *testing.T
	guest *guest.Guest
	dir   string // mailDir as a path on the host
}

// newMailHost boots a guest, installs Exim, and writes its configuration and certificate.
func newMailHost(t *testing.T, n *guest.Network) *mailHost {
	t.Helper()
	debs := guest.NewRepo(t)
	g := guest.Boot(t, guest.Options{Network: n})
	debs.Fetch(t, "exim4-daemon-light")
	debs.Use(t, g)
	g.MustRun(t, "sh", "-ec", `systemctl mask exim4; mkdir `+mailDir+`; apt-get -q update
		DEBIAN_FRONTEND=noninteractive apt-get -qy --no-install-recommends install exim4-daemon-light`)
	m := &mailHost{t: t, guest: g, dir: g.Root + mailDir}
	writeCertificate(t, m.dir, g.Address)
	g.MustRun(t, "chown", "-R", "Debian-exim:", mailDir)
	conf := fmt.Sprintf(`
spool_directory = %[1]s/spool
log_file_path = %[1]s/%%slog
pid_file_path = %[1]s/pid
primary_hostname = mail.example.org
local_interfaces = %[2]s
tls_advertise_hosts = *
tls_certificate = %[1]s/cert.pem
tls_privatekey = %[1]s/key.pem
auth_advertise_hosts = ${if def:tls_in_cipher{*}}
acl_smtp_rcpt = rcpt
keep_environment =
begin acl
rcpt:
  deny !encrypted = *
       message = STARTTLS first
  deny !authenticated = *
       message = log in first
  deny local_parts = nobody
       message = no such user
  accept
begin routers
all:
  driver = accept
  transport = keep
begin transports
keep:
  driver = appendfile
  directory = %[1]s/messages
  maildir_format
  user = Debian-exim
  envelope_to_add
begin authenticators
plain:
  driver = plaintext
  public_name = PLAIN
  server_prompts = :
  server_condition = ${if and{{eq{$auth2}{muster}}{eq{$auth3}{%[3]s}}}}
  server_set_id = $auth2
`, mailDir, g.Address, mailPassword)
	if err := os.WriteFile(filepath.Join(m.dir, "exim.conf"), []byte(conf), 0o644); err != nil {
		t.Fatal(err)
	}

	return m
}

// writeCertificate writes cert.pem, a certificate for an address that is its own CA, and key.pem into a directory.
func writeCertificate(t *testing.T, dir, address string) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	cert := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		NotAfter:              time.Now().Add(time.Hour),
		IsCA:                  true,
		BasicConstraintsValid: true,
		IPAddresses:           []net.IP{net.ParseIP(address)},
		KeyUsage:              x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
	}

	der, err := x509.CreateCertificate(rand.Reader, cert, cert, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}

	priv, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}

	for name, block := range map[string]*pem.Block{
		"cert.pem": {Type: "CERTIFICATE", Bytes: der},
		"key.pem":  {Type: "PRIVATE KEY", Bytes: priv},
	} {
		if err := os.WriteFile(filepath.Join(dir, name), pem.EncodeToMemory(block), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// start starts the server and waits for its greeting.
func (m *mailHost) start() {
	m.t.Helper()
	m.guest.MustRun(m.t, "systemd-run", "--collect", "--unit", "mail", "exim4", "-C", mailDir+"/exim.conf", "-bdf", "-q1h")
	err := poll.Wait(m.t.Context(), "the mail server", limit, func(context.Context) (bool, error) {
		c, err := m.guest.Dial(m.guest.Address + ":25")
		if err != nil {
			return false, err
		}
		defer c.Close()

		var b [4]byte
		_, err = io.ReadFull(c, b[:])
		return string(b[:]) == "220 ", err
	})
	if err != nil {
		m.t.Fatalf("%v\n%s", err, m.guest.MustRun(m.t, "journalctl", "-o", "cat", "-u", "mail"))
	}
}

func (m *mailHost) stop() { m.guest.MustRun(m.t, "systemctl", "stop", "mail") }

// message is a delivered e-mail.
type message struct {
	header mail.Header
	text   string
}

// messages returns the delivered messages whose text contains words.
func (m *mailHost) messages(words string) (out []message) {
	m.t.Helper()
	files, _ := filepath.Glob(filepath.Join(m.dir, "messages", "new", "*"))
	for _, f := range files {
		b, err := os.ReadFile(f)
		if err != nil {
			m.t.Fatal(err)
		}

		l, err := mail.ReadMessage(bytes.NewReader(b))
		if err != nil {
			m.t.Fatalf("%v\n%s", err, b)
		}

		body, err := io.ReadAll(base64.NewDecoder(base64.StdEncoding, l.Body))
		if err != nil {
			m.t.Fatalf("%v\n%s", err, b)
		}

		if strings.Contains(string(body), words) {
			out = append(out, message{l.Header, string(body)})
		}
	}

	return out
}

func (m *mailHost) waitForMessage(to, words string) message {
	m.t.Helper()
	var got []message
	err := poll.Wait(m.t.Context(), "a message with "+words, 2*limit, func(context.Context) (bool, error) {
		got = slices.DeleteFunc(m.messages(words), func(l message) bool { return l.header.Get("Envelope-To") != to })
		return len(got) > 0, nil
	})
	if err != nil {
		log, _ := os.ReadFile(filepath.Join(m.dir, "mainlog"))
		m.t.Fatalf("%v\n%s", err, log)
	}

	return got[0]
}

// TestMail lets a node send e-mail through a real mail server with STARTTLS and a login. It checks that
// registrations and notifications are delivered, that names and addresses cannot inject headers, that no
// message is lost while the mail server is down, and that the log contains no secrets.
func TestMail(t *testing.T) {
	t.Parallel()
	n := guest.NewNetwork(t)
	m := newMailHost(t, n)
	m.start()
	pw := filepath.Join(t.TempDir(), "smtp-password")
	if err := os.WriteFile(pw, []byte(mailPassword+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	dial := func(_ context.Context, _, address string) (net.Conn, error) { return n.Dial(address) }
	r := mailRig{
		http: &http.Client{Transport: &http.Transport{DialContext: dial}},
		rig: startSite(t, site.Config{
			Nodes:  1,
			Debug:  true,
			Host:   n.Address,
			Dial:   dial,
			Prefix: []string{"ip", "netns", "exec", n.Name, "env", "SSL_CERT_FILE=" + filepath.Join(m.dir, "cert.pem")},
			Args: []string{
				"--open-registration", "--smtp", "smtp://muster@" + m.guest.Address + ":25", "--smtp-from",
				"Muster <muster@example.org>", "--smtp-password-file", pw,
			},
		}),
	}

	for _, bad := range [][2]string{
		{"anna", "anna@example.org\r\nBcc: eve@example.org"}, {"anna", "anna@example.org, eve@example.org"},
		{"anna", "Anna <anna@example.org>"},
		{"anna", "anna@example.org>\r\nRCPT TO:<eve@example.org"}, {"anna\r\nBcc: eve@example.org", "anna@example.org"},
		{"anna", "anna\u0000@example.org"},
	} {
		if status, text := r.register(bad[0], bad[1]); status != http.StatusBadRequest {
			t.Errorf("registering %q with %q: %d %s", bad[0], bad[1], status, text)
		}
	}

	if status, text := r.register("Zoë <x>, \"eve@example.org\"", "zoe@example.org"); status != http.StatusOK {
		t.Fatalf("register: %d %s", status, text)
	}

	got := m.waitForMessage("zoe@example.org", "muster account confirm")
	r.checkHeader(got, "zoe@example.org")
	r.confirm(got, "Zoë <x>, \"eve@example.org\"")

	channel := map[string]any{
		"name":            "ops",
		"channel":         "mail",
		"value":           `{"to": "ops@example.org"}`,
		"notifiableViews": []any{map[string]any{"actionType": "compError", "active": true}},
	}

	r.call(client.Op{Name: "notifications.create", Params: r.params(), Body: channel}, nil)
	m.stop()
	r.call(client.Op{Name: "notifications.run", Params: r.params("chan", "ops")}, nil)
	if status, text := r.register("ben", "ben@example.org"); status != http.StatusServiceUnavailable ||
		!strings.Contains(text, "try again") {
		t.Errorf("register without the mail server: %d %s", status, text)
	}

	r.waitForFailedDelivery("ops")
	m.start()
	asked := m.waitForMessage("ops@example.org", "this code")
	r.checkHeader(asked, "ops@example.org")
	channel["value"] = `{"to": "ops@example.org", "codes": ["` + tokenOf(asked) + `"]}`
	r.call(client.Op{Name: "notifications.update", Params: r.params("chan", "ops"), Body: channel}, nil)
	r.call(client.Op{Name: "notifications.run", Params: r.params("chan", "ops")}, nil)
	r.checkHeader(m.waitForMessage("ops@example.org", "id msg_"), "ops@example.org")
	if status, text := r.register("ben", "ben@example.org"); status != http.StatusOK {
		t.Fatalf("register again: %d %s", status, text)
	}

	last := m.waitForMessage("ben@example.org", "muster account confirm")
	r.confirm(last, "ben")
	if n := len(m.messages("Somebody")) + len(m.messages("this code")); n != 3 || len(m.messages("Zoë")) > 0 {
		t.Errorf("%d messages, expected one for each registration and one that asks for consent, without the name of the account", n)
	}

	if status, _ := r.register("carl", "nobody@example.org"); status != http.StatusServiceUnavailable {
		t.Errorf("an address that the mail server refuses: %d", status)
	}

	r.site.Nodes[0].DumpGoroutines()
	log, err := os.ReadFile(r.site.Nodes[0].Log)
	if err != nil {
		t.Fatal(err)
	}

	for _, secret := range []string{
		mailPassword, base64.StdEncoding.EncodeToString([]byte("\x00muster\x00" + mailPassword)),
		tokenOf(got), tokenOf(last), accountPassword,
	} {
		if secret == "" || bytes.Contains(log, []byte(secret)) {
			t.Errorf("the log contains the secret %q", secret)
		}
	}
}

// accountPassword is the password of the registered accounts.
const accountPassword = "a-password-of-their-own"

// mailRig is a site in the network of the mail server.
type mailRig struct {
	*rig
	http *http.Client
}

func (r mailRig) register(name, address string) (status int, text string) {
	r.t.Helper()
	body, err := json.Marshal(map[string]string{"username": name, "email": address, "password": accountPassword})
	if err != nil {
		r.t.Fatal(err)
	}

	err = poll.Wait(r.ctx, "the rate limit to allow a registration", limit, func(ctx context.Context) (bool, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost,
			r.site.Nodes[0].API()+"/account/_register", bytes.NewReader(body))
		if err != nil {
			return false, err
		}

		req.Header.Set("Content-Type", "application/json")
		resp, err := r.http.Do(req)
		if err != nil {
			return false, err
		}
		defer resp.Body.Close()

		b, err := io.ReadAll(resp.Body)
		status = resp.StatusCode
		text = string(b)
		return status != http.StatusTooManyRequests, err
	})
	if err != nil {
		r.t.Fatal(err)
	}

	return status, text
}

var tokenLine = regexp.MustCompile(`(?m)^  ([A-Z2-7]+)$`)

func tokenOf(l message) string {
	if found := tokenLine.FindStringSubmatch(l.text); found != nil {
		return found[1]
	}

	return ""
}

// confirm creates the account with the token in a message.
func (r *rig) confirm(l message, name string) {
	r.t.Helper()
	var made struct{ Username string }
	r.call(client.Op{Name: "account.confirm", Body: map[string]string{"token": tokenOf(l)}}, &made)
	if made.Username != name {
		r.t.Errorf("the account is %q, expected %q", made.Username, name)
	}
}

// checkHeader checks that a message has no unexpected header fields, and was sent to the right address over
// TLS.
func (r *rig) checkHeader(l message, to string) {
	r.t.Helper()
	known := []string{
		"From", "To", "Subject", "Date", "Mime-Version", "Content-Type",
		"Content-Transfer-Encoding", "Auto-Submitted", "Message-Id",
		"Return-Path", "Envelope-To", "Received",
	}

	for name := range l.header {
		if !slices.Contains(known, name) {
			r.t.Errorf("the message has the header field %s: %q", name, l.header[name])
		}
	}

	if l.header.Get("To") != "<"+to+">" || l.header.Get("Envelope-To") != to ||
		!strings.Contains(l.header.Get("Received"), "TLS") || !strings.Contains(l.header.Get("Received"), "esmtpsa") {
		r.t.Errorf("the message to %s has the header %q", to, l.header)
	}
}

// waitForFailedDelivery waits until a delivery to the channel has failed.
func (r *rig) waitForFailedDelivery(channel string) {
	r.t.Helper()
	err := poll.Wait(r.ctx, "a delivery that fails", limit, func(context.Context) (bool, error) {
		var l struct{ Items []struct{ Error string } }
		r.call(client.Op{Name: "notifications.deliveries.list", Params: r.params("chan", channel)}, &l)
		return slices.ContainsFunc(l.Items, func(d struct{ Error string }) bool { return d.Error != "" }), nil
	})
	if err != nil {
		r.t.Fatal(err)
	}
}
