//go:build lab

package e2e

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/lab/mailserver"
	"github.com/muster-hq/muster/test/site"
)

// TestMail lets a node send e-mail through a real mail server with STARTTLS and a login. It checks that
// registrations and notifications are delivered, that names and addresses cannot inject headers, that no
// message is lost while the mail server is down, and that the log contains no secrets.
func TestMail(t *testing.T) {
	t.Parallel()
	n := guest.NewNetwork(t)
	m := mailserver.New(t, n)
	m.Start()

	dial := func(_ context.Context, _, address string) (net.Conn, error) { return n.Dial(address) }
	r := mailRig{
		http: &http.Client{Transport: &http.Transport{DialContext: dial}},
		rig: startSite(t, site.Config{
			Nodes:  1,
			Debug:  true,
			Host:   n.Address,
			Dial:   dial,
			Prefix: []string{"ip", "netns", "exec", n.Name, "env", "SSL_CERT_FILE=" + m.CertificateFile()},
			Args:   append(m.NodeArgs(), "--open-registration"),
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

	got := m.WaitForMessage("zoe@example.org", "muster account confirm")
	r.checkHeader(got, "zoe@example.org")
	r.confirm(got, "Zoë <x>, \"eve@example.org\"")

	channel := map[string]any{
		"name":            "ops",
		"channel":         "mail",
		"value":           `{"to": "ops@example.org"}`,
		"notifiableViews": []any{map[string]any{"actionType": "compError", "active": true}},
	}

	r.call(client.Op{Name: "notifications.create", Params: r.params(), Body: channel}, nil)
	m.Stop()
	r.call(client.Op{Name: "notifications.run", Params: r.params("chan", "ops")}, nil)
	if status, text := r.register("ben", "ben@example.org"); status != http.StatusServiceUnavailable ||
		!strings.Contains(text, "try again") {
		t.Errorf("register without the mail server: %d %s", status, text)
	}

	r.waitForFailedDelivery("ops")
	m.Start()
	asked := m.WaitForMessage("ops@example.org", "this code")
	r.checkHeader(asked, "ops@example.org")
	channel["value"] = `{"to": "ops@example.org", "codes": ["` + tokenOf(asked) + `"]}`
	r.call(client.Op{Name: "notifications.update", Params: r.params("chan", "ops"), Body: channel}, nil)
	r.call(client.Op{Name: "notifications.run", Params: r.params("chan", "ops")}, nil)
	r.checkHeader(m.WaitForMessage("ops@example.org", "id msg_"), "ops@example.org")
	if status, text := r.register("ben", "ben@example.org"); status != http.StatusOK {
		t.Fatalf("register again: %d %s", status, text)
	}

	last := m.WaitForMessage("ben@example.org", "muster account confirm")
	r.confirm(last, "ben")
	if n := len(m.Messages("Somebody")) + len(m.Messages("this code")); n != 3 || len(m.Messages("Zoë")) > 0 {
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
		mailserver.Password, base64.StdEncoding.EncodeToString([]byte("\x00muster\x00" + mailserver.Password)),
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

func tokenOf(l mailserver.Message) string {
	if found := tokenLine.FindStringSubmatch(l.Text); found != nil {
		return found[1]
	}

	return ""
}

// confirm creates the account with the token in a message.
func (r *rig) confirm(l mailserver.Message, name string) {
	r.t.Helper()
	var made struct{ Username string }
	r.call(client.Op{Name: "account.confirm", Body: map[string]string{"token": tokenOf(l)}}, &made)
	if made.Username != name {
		r.t.Errorf("the account is %q, expected %q", made.Username, name)
	}
}

// checkHeader checks that a message has no unexpected header fields, and was sent to the right address over
// TLS.
func (r *rig) checkHeader(l mailserver.Message, to string) {
	r.t.Helper()
	known := []string{
		"From", "To", "Subject", "Date", "Mime-Version", "Content-Type",
		"Content-Transfer-Encoding", "Auto-Submitted", "Message-Id",
		"Return-Path", "Envelope-To", "Received",
	}

	for name := range l.Header {
		if !slices.Contains(known, name) {
			r.t.Errorf("the message has the header field %s: %q", name, l.Header[name])
		}
	}

	if l.Header.Get("To") != "<"+to+">" || l.Header.Get("Envelope-To") != to ||
		!strings.Contains(l.Header.Get("Received"), "TLS") || !strings.Contains(l.Header.Get("Received"), "esmtpsa") {
		r.t.Errorf("the message to %s has the header %q", to, l.Header)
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
