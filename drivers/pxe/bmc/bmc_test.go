package bmc

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io"
	"maps"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/pxe/bmc/bmctest"
)

// callWith returns a call that may reach the loopback address. Pairs of key and value override the settings.
func callWith(settings map[string]string, pairs ...string) drivers.Call {
	settings = maps.Clone(settings)
	for ; len(pairs) > 1; pairs = pairs[2:] {
		settings[pairs[0]] = pairs[1]
	}

	c := drivers.Call{
		Settings: map[string]json.RawMessage{},
		Reach:    drivers.Reach{Networks: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}},
	}

	for key, value := range settings {
		c.Settings[key], _ = json.Marshal(value)
	}

	return c
}

func open(t *testing.T, settings map[string]string, pairs ...string) *BMC {
	t.Helper()
	b, err := New(callWith(settings, pairs...))
	must(t, err)
	return b
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantFinding checks that an error is about one setting, and has no password.
func wantFinding(t *testing.T, err error, setting string, final bool, text string) {
	t.Helper()
	all := drivers.Findings(err)
	if len(all) != 1 || all[0].Setting != setting || drivers.IsFinal(err) != final ||
		!strings.Contains(err.Error(), text) || strings.Contains(err.Error(), "s3cret") {
		t.Errorf("got %v (final: %t), want %q about %s (final: %t)", err, drivers.IsFinal(err), text, setting, final)
	}
}

func query(t *testing.T, b *BMC) error {
	_, err := b.IsOn(t.Context())
	return err
}

func ipmiSettings(address string) map[string]string {
	return map[string]string{KeyType: "ipmi", KeyAddress: address, KeyUser: bmctest.User, KeyPassword: bmctest.Password}
}

func TestWrongSettingIsNamed(t *testing.T) {
	t.Parallel()
	if b, err := New(drivers.Call{}); b != nil || err != nil {
		t.Errorf("without settings: %v, %v", b, err)
	}

	for _, pairs := range [][]string{
		{KeyType, "wake-on-lan"}, {KeyType, "none"}, {KeyUser, ""}, {KeyPassword, ""},
		{KeyUser, strings.Repeat("u", 17)}, {KeyPassword, strings.Repeat("s3cret", 4)},
		{KeyAddress, ""}, {KeyAddress, "bmc1:70000"}, {KeyAddress, "https://bmc1"}, {KeyAddress, "a:s3cret@bmc1"},
		{KeyAddress, "", KeyType, "redfish"}, {KeyAddress, "http://bmc1", KeyType, "redfish"},
		{KeyAddress, "https://a:s3cret@bmc1", KeyType, "redfish"}, {KeyAddress, "https://bmc1/login", KeyType, "redfish"},
		{KeyCertificate, "sha256:ab", KeyType, "redfish"}, {KeyCertificate, "insecure", KeyType, "redfish"},
	} {
		_, err := New(callWith(ipmiSettings("bmc1"), pairs...))
		wantFinding(t, err, pairs[0], true, "")
	}
}

func TestPrivateAddressNeedsTheSitesPermission(t *testing.T) {
	t.Parallel()
	f := bmctest.NewFakeRedfish(t)
	for _, kind := range []string{"ipmi", "redfish"} {
		c := callWith(f.Settings(), KeyType, kind)
		c.Reach = drivers.Reach{}
		b, err := New(c)
		must(t, err)
		wantFinding(t, query(t, b), KeyAddress, true, "platform-allow")
	}

	if n := f.Machine().Requests; n != 0 {
		t.Errorf("the BMC got %d requests", n)
	}
}

func TestSilentBMCGivesTemporaryErrorAtTheDeadline(t *testing.T) {
	t.Parallel()
	udp, err := net.ListenPacket("udp", "127.0.0.1:0")
	must(t, err)
	defer udp.Close()

	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer tcp.Close()
	for kind, address := range map[string]net.Addr{"ipmi": udp.LocalAddr(), "redfish": tcp.Addr()} {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		start := time.Now()
		_, err := open(t, ipmiSettings(address.String()), KeyType, kind).IsOn(ctx)
		cancel()
		wantFinding(t, err, KeyAddress, false, "does not respond")
		if time.Since(start) > 4*resendAfter {
			t.Errorf("%s ignores the deadline", kind)
		}
	}
}

func TestPowerAndBootDeviceWithFakeRedfish(t *testing.T) {
	t.Parallel()
	f := bmctest.NewFakeRedfish(t)
	ctx := t.Context()
	b := open(t, f.Settings())
	must(t, b.SetBoot(ctx, Network, "uefi"))
	for _, a := range []drivers.Action{
		drivers.Off, drivers.Reboot, drivers.Start, drivers.Reboot, drivers.Stop, drivers.Stop,
	} {
		must(t, b.Power(ctx, a))
		if on, err := b.IsOn(ctx); err != nil || on != (a == drivers.Start || a == drivers.Reboot) {
			t.Errorf("after %s: on is %t, %v", a, on, err)
		}
	}

	must(t, b.SetBoot(ctx, Disk, "auto"))
	for _, a := range []drivers.Action{drivers.Start, drivers.Reboot, drivers.Off} {
		must(t, b.Power(ctx, a))
	}

	m := f.Machine()
	if strings.Join(m.Resets, " ") != "On PowerCycle GracefulShutdown On PowerCycle ForceOff" ||
		strings.Join(m.Boots, " ") != "Pxe None Hdd Hdd" || m.Mode != "UEFI" {
		t.Errorf("the BMC has %+v", m)
	}

	if err := b.Power(ctx, drivers.Pause); !drivers.IsFinal(err) {
		t.Errorf("pause: %v", err)
	}
}

func TestRefusalsOfFakeRedfishNameTheSetting(t *testing.T) {
	t.Parallel()
	f := bmctest.NewFakeRedfish(t)
	wantFinding(t, query(t, open(t, f.Settings(), KeyPassword, "old-s3cret")), KeyPassword, true, "refuses this password")
	wantFinding(t, query(t, open(t, f.Settings(), KeyAddress, f.URL+systemsPath+"/2")), KeyAddress, true, "status 404")
	must(t, query(t, open(t, f.Settings(), KeyAddress, f.URL+systemsPath+"/1/")))
	f.Update(func(m *bmctest.Machine) { m.Status = http.StatusForbidden })
	wantFinding(t, query(t, open(t, f.Settings())), KeyUser, true, "operator")
	f.Update(func(m *bmctest.Machine) { m.Status = http.StatusServiceUnavailable })
	wantFinding(t, query(t, open(t, f.Settings())), KeyAddress, false, "the BMC is busy")
}

func TestFakeRedfishGetsNoPasswordUntilItsCertificateIsTrusted(t *testing.T) {
	t.Parallel()
	f := bmctest.NewFakeRedfish(t)
	for _, certificate := range []string{"", "sha256:" + strings.Repeat("0", 64)} {
		wantFinding(t, query(t, open(t, f.Settings(), KeyCertificate, certificate)),
			KeyCertificate, true, f.Settings()[KeyCertificate])
	}

	if n := f.Machine().Requests; n != 0 {
		t.Errorf("the BMC got %d requests", n)
	}

	must(t, query(t, open(t, f.Settings(), KeyCertificate,
		string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: f.Certificate().Raw})))))
}

func TestCertificateOfACAMustHaveTheName(t *testing.T) {
	t.Parallel()
	public, key, err := ed25519.GenerateKey(nil)
	must(t, err)
	sign := func(c, parent *x509.Certificate) *x509.Certificate {
		c.NotAfter = time.Now().Add(time.Hour)
		der, err := x509.CreateCertificate(nil, c, cmp.Or(parent, c), public, key)
		must(t, err)
		c, err = x509.ParseCertificate(der)
		must(t, err)
		return c
	}

	ca := sign(&x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: "CA"},
		IsCA:                  true,
		BasicConstraintsValid: true,
	}, nil)

	leaf := sign(&x509.Certificate{SerialNumber: big.NewInt(2), DNSNames: []string{"bmc1"}}, ca)
	for _, host := range []string{"bmc1", "bmc2"} {
		config, err := newTLSConfig(host, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Raw})))
		must(t, err)
		if err := config.VerifyConnection(tls.ConnectionState{PeerCertificates: []*x509.Certificate{leaf}}); (err == nil) !=
			(host == "bmc1") {
			t.Errorf("%s: %v", host, err)
		}
	}
}

func TestCutConnectionToFakeRedfishIsTemporary(t *testing.T) {
	t.Parallel()
	for n := 1; n <= 6; n++ {
		f := bmctest.NewFakeRedfish(t)
		f.Update(func(m *bmctest.Machine) { m.CutAfter = n })
		b := open(t, f.Settings())
		for _, call := range []func() error{
			func() error {
				return b.SetBoot(t.Context(), Network, "")
			}, func() error { return b.Power(t.Context(), drivers.Start) },
		} {
			if err := call(); err != nil {
				wantFinding(t, err, KeyAddress, false, "")
				must(t, call())
			}
		}

		if m := f.Machine(); m.CutAfter != 0 || !slices.Equal(m.Boots, []string{"Pxe"}) {
			t.Errorf("cut after request %d: the BMC has %+v", n, m)
		}
	}
}

func TestRedfishLinksAndRedirectsDoNotLeaveTheBMC(t *testing.T) {
	t.Parallel()
	other := bmctest.NewFakeRedfish(t) // it has the same certificate
	var members atomic.Value
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != systemsPath {
			http.Redirect(w, r, other.URL+r.URL.Path, http.StatusTemporaryRedirect)
			return
		}

		_, _ = io.WriteString(w, `{"Members": [`+members.Load().(string)+`]}`)
	}))
	defer server.Close()

	member := `{"@odata.id": "` + other.URL + systemsPath + `/1"}`
	for list, want := range map[string]string{
		member:                "status 307",
		member + "," + member: "has 2 systems",
		"":                    "no system",
		member + strings.Repeat(" ", maxResponse): "not from a Redfish service",
	} {
		members.Store(list)
		wantFinding(t, query(t, open(t, other.Settings(), KeyAddress, server.URL)), KeyAddress, true, want)
	}

	if n := other.Machine().Requests; n != 0 {
		t.Errorf("another host got %d requests", n)
	}
}

func TestFakeRedfishThatRefusesItsOwnETagGetsTheBootDevice(t *testing.T) {
	t.Parallel()
	for _, accepted := range []string{`W/"7"`, `"7"`, "7", "*"} {
		written := 0
		s := &redfishSession{redfish: redfish{host: "bmc1", path: systemsPath + "/1"}, system: system{ETag: `W/"7"`}}
		s.http = roundTripper(func(r *http.Request) (*http.Response, error) {
			if r.Header.Get("If-Match") != accepted {
				return &http.Response{StatusCode: http.StatusPreconditionFailed, Body: http.NoBody}, nil
			}

			written++
			return &http.Response{StatusCode: http.StatusNoContent, Body: http.NoBody}, nil
		})

		if err := s.setBoot(t.Context(), Network, ""); err != nil || written != 1 {
			t.Errorf("%s: %d writes, %v", accepted, written, err)
		}
	}
}

func TestFakeRedfishGetsTheBootModeOnlyIfItRequiresIt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		current   string
		needsMode bool
	}{"required": {"UEFI", true}, "read-only": {"UEFI", false}, "missing": {"", false}} {
		s := &redfishSession{redfish: redfish{host: "bmc1", path: systemsPath + "/1"}}
		s.system.Boot.Mode = c.current
		s.http = roundTripper(func(r *http.Request) (*http.Response, error) {
			if r.Method == http.MethodGet {
				return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader("{}"))}, nil
			}

			body, err := io.ReadAll(r.Body)
			if strings.Contains(string(body), "BootSourceOverrideMode") != c.needsMode {
				return &http.Response{StatusCode: http.StatusBadRequest, Body: http.NoBody}, err
			}

			return &http.Response{StatusCode: http.StatusNoContent, Body: http.NoBody}, err
		})

		if err := errors.Join(s.setBoot(t.Context(), Network, "uefi"), s.setBoot(t.Context(), Disk, "")); err != nil {
			t.Errorf("the mode is %s: %v", name, err)
		}
	}
}

func TestFakeRedfishThatFallsBackToLegacyBootKeepsUEFI(t *testing.T) {
	t.Parallel()
	for firmware, isIndirect := range map[string]bool{"": false, "uefi": true} {
		fake := bmctest.NewFakeRedfish(t)
		fake.Update(func(m *bmctest.Machine) {
			m.Mode = "UEFI"
			m.DefaultMode = "Legacy"
			m.Indirect = isIndirect
		})

		b := open(t, fake.Settings())
		for device, target := range map[Device]string{Network: "Pxe", Disk: "Hdd"} {
			must(t, b.SetBoot(t.Context(), device, firmware))
			if m := fake.Machine(); m.Mode != "UEFI" || m.Target != target {
				t.Fatalf("the override is %s in mode %s, want %s in mode UEFI", m.Target, m.Mode, target)
			}
		}

		fake.Update(func(m *bmctest.Machine) { m.ForcedMode = "Legacy" })
		if err := b.SetBoot(t.Context(), Network, firmware); !drivers.IsFinal(err) {
			t.Errorf("got %v from a BMC that stays in legacy mode, want a final error", err)
		}
	}
}

func TestFakeRedfishWithOnlyRSAKeyExchangeIsReached(t *testing.T) {
	t.Parallel()
	f := bmctest.NewFakeRedfish(t)
	old := httptest.NewUnstartedServer(f.Config.Handler) // it has the same certificate
	old.TLS = &tls.Config{MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{tls.TLS_RSA_WITH_AES_256_GCM_SHA384}}
	old.StartTLS()
	defer old.Close()
	must(t, query(t, open(t, f.Settings(), KeyAddress, old.URL)))
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func FuzzRedfish(f *testing.F) {
	f.Add(200, `{"Members": [{"@odata.id": "//evil/x"}], "PowerState": "On", "Actions": {"#ComputerSystem.Reset": {"target": "@evil"}}}`)
	f.Add(400, `{"error": {"@Message.ExtendedInfo": [{"Message": "bmc-s3cret is wrong"}]}}`)
	f.Fuzz(func(t *testing.T, status int, body string) {
		s := &redfishSession{redfish: redfish{host: "bmc1", credentials: credentials{bmctest.User, bmctest.Password}}}
		s.http = roundTripper(func(r *http.Request) (*http.Response, error) {
			if r.URL.Host != "bmc1" || r.URL.Scheme != "https" {
				t.Errorf("a request goes to %s", r.URL)
			}

			return &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader(body))}, nil
		})

		for _, err := range []error{
			s.readSystem(t.Context()),
			s.power(t.Context(), drivers.Off),
			s.setBoot(t.Context(), Disk, "uefi"),
		} {
			if err != nil && (len(err.Error()) > 4096 || (status >= 300 && strings.Contains(err.Error(), bmctest.Password))) {
				t.Errorf("the error is too long, or has the password: %v", err)
			}
		}
	})
}

// replay is a connection that returns datagrams, and then fails.
type replay struct {
	net.Conn
	datagrams [][]byte
}

func (r *replay) Read(p []byte) (int, error) {
	if len(r.datagrams) == 0 {
		return 0, os.ErrClosed
	}

	n := copy(p, r.datagrams[0])
	r.datagrams = r.datagrams[1:]
	return n, nil
}

func (*replay) Write(p []byte) (int, error)     { return len(p), nil }
func (*replay) SetReadDeadline(time.Time) error { return nil }
func (*replay) Close() error                    { return nil }

// datagram returns a packet of RMCP+ outside of a session.
func datagram(kind byte, payload string) []byte {
	return append([]byte{6, 0, 0xff, 7, 6, kind, 0, 0, 0, 0, 0, 0, 0, 0, byte(len(payload)), 0}, payload...)
}

// sessionOpened is the response that opens a session with SHA-1 and an algorithm of encryption.
func sessionOpened(encryption string) []byte {
	return datagram(0x11, "\x00\x00\x04\x00\xa3\xa2\xa1\xa0\x01\x00\x00\x00"+"\x00\x00\x00\x08\x01\x00\x00\x00"+
		"\x01\x00\x00\x08\x01\x00\x00\x00"+"\x02\x00\x00\x08"+encryption+"\x00\x00\x00")
}

func TestIPMIRefusesSessionWithoutEncryption(t *testing.T) {
	t.Parallel()
	s, err := newIPMISession(&replay{datagrams: [][]byte{sessionOpened("\x00")}},
		credentials{bmctest.User, bmctest.Password})
	must(t, err)
	wantFinding(t, s.login(t.Context()), KeyAddress, true, "no encrypted session")
}

func FuzzIPMI(f *testing.F) {
	f.Add(datagram(0x13, "\x00\x0d\x00\x00\xa3\xa2\xa1\xa0"), datagram(0x80, "short"))
	f.Add(datagram(0x13, ""), datagram(0x80, strings.Repeat("x", 16)))
	f.Fuzz(func(t *testing.T, duringLogin, afterLogin []byte) {
		conn := &replay{datagrams: [][]byte{sessionOpened("\x01"), duringLogin}}
		s, err := newIPMISession(conn, credentials{bmctest.User, bmctest.Password})
		must(t, err)
		if s.run(t.Context(), func(session) error { return nil }) == nil {
			t.Error("a BMC without the password completed the login")
		}

		s.active.Store(true)
		conn.datagrams = [][]byte{afterLogin}
		if _, err := s.isOn(t.Context()); err == nil {
			t.Error("a BMC without the key reported a state")
		}
	})
}
