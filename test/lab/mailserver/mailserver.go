// Package mailserver runs Exim on a guest, for tests of the email that nodes send.
package mailserver

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/mail"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/lab/guest"
)

// Password belongs to the server's only login, muster.
const Password = "only-for-this-mail-server"

// mailDir has the files of the mail server, in its guest.
const mailDir = "/srv/mail"

// limit is how long a test waits for the server or for a message.
const limit = 2 * time.Minute

// Server is a guest with the mail server Exim. It accepts mail only after STARTTLS and a login, and stores it in a
// directory.
type Server struct {
	t     *testing.T
	guest *guest.Guest
	dir   string // mailDir as a path on the host
}

// New boots a guest, installs Exim, and writes its configuration and certificate.
func New(t *testing.T, n *guest.Network) *Server {
	t.Helper()
	debs := guest.NewRepo(t)
	g := guest.Boot(t, guest.Options{Network: n})
	debs.Fetch(t, "exim4-daemon-light")
	debs.Use(t, g)
	g.MustRun(t, "sh", "-ec", `systemctl mask exim4; mkdir `+mailDir+`; apt-get -q update
		DEBIAN_FRONTEND=noninteractive apt-get -qy --no-install-recommends install exim4-daemon-light`)
	m := &Server{t: t, guest: g, dir: g.Root + mailDir}
	WriteCertificate(t, m.dir, g.Address)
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
`, mailDir, g.Address, Password)
	if err := os.WriteFile(filepath.Join(m.dir, "exim.conf"), []byte(conf), 0o644); err != nil {
		t.Fatal(err)
	}

	return m
}

// WriteCertificate writes cert.pem, a certificate for an address that is its own CA, and key.pem into a directory.
func WriteCertificate(t *testing.T, dir, address string) {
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

// CertificateFile returns the file with the server's certificate, which a node must trust.
func (m *Server) CertificateFile() string { return filepath.Join(m.dir, "cert.pem") }

// NodeArgs returns the arguments with which a node sends its email through the server.
func (m *Server) NodeArgs() []string {
	passwordFile := filepath.Join(m.t.TempDir(), "smtp-password")
	if err := os.WriteFile(passwordFile, []byte(Password+"\n"), 0o600); err != nil {
		m.t.Fatal(err)
	}

	return []string{
		"--smtp", "smtp://muster@" + m.guest.Address + ":25",
		"--smtp-from", "Muster <muster@example.org>",
		"--smtp-password-file", passwordFile,
	}
}

// Start starts the server and waits for its greeting.
func (m *Server) Start() {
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

// Stop stops the server. Start starts it again.
func (m *Server) Stop() { m.guest.MustRun(m.t, "systemctl", "stop", "mail") }

// Message is a delivered email.
type Message struct {
	Header mail.Header
	Text   string
}

// Messages returns the delivered messages whose text contains words.
func (m *Server) Messages(words string) (out []Message) {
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
			out = append(out, Message{l.Header, string(body)})
		}
	}

	return out
}

// WaitForMessage returns a message to an address whose text contains words, as soon as there is one.
func (m *Server) WaitForMessage(to, words string) Message {
	m.t.Helper()
	var got []Message
	err := poll.Wait(m.t.Context(), "a message with "+words, limit, func(context.Context) (bool, error) {
		got = slices.DeleteFunc(m.Messages(words), func(l Message) bool { return l.Header.Get("Envelope-To") != to })
		return len(got) > 0, nil
	})
	if err != nil {
		log, _ := os.ReadFile(filepath.Join(m.dir, "mainlog"))
		m.t.Fatalf("%v\n%s", err, log)
	}

	return got[0]
}
