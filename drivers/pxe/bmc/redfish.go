package bmc

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/internal/redact"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	systemsPath = "/redfish/v1/Systems"
	// maxResponse is in bytes. A tenant chooses the address, so what it sends is bounded.
	maxResponse = 256 << 10
)

// redfish is DMTF's Redfish over HTTPS, with basic authentication.
type redfish struct {
	credentials
	host  string
	path  string // of the system; "" for the only one
	tls   *tls.Config
	reach drivers.Reach
}

// newRedfish returns a client for the BMC in the call's settings, without contacting it. The address is a host, with an
// optional port, or the HTTPS URL of one system.
func newRedfish(c drivers.Call, login credentials) (*redfish, error) {
	address := drivers.Text(c.Settings, KeyAddress)
	if !strings.Contains(address, "://") {
		address = "https://" + address
	}

	invalid := drivers.Invalid(KeyAddress, "specify the BMC as HOST, HOST:PORT or https://HOST%s/ID", systemsPath)
	u, err := url.Parse(address)
	if err != nil {
		return nil, invalid
	}

	if u.Scheme != "https" || u.Hostname() == "" || u.User != nil || u.RawQuery != "" {
		return nil, invalid
	}

	// The service root and the list of systems do not select a system, so they mean the same as no path.
	path := strings.TrimSuffix(u.Path, "/")
	if path == "/redfish/v1" || path == systemsPath {
		path = ""
	}

	if path != "" && !strings.HasPrefix(path, systemsPath+"/") {
		return nil, invalid
	}

	p := &redfish{credentials: login, reach: c.Reach, host: u.Host, path: path}
	p.tls, err = newTLSConfig(u.Hostname(), drivers.Text(c.Settings, KeyCertificate))
	return p, err
}

// newTLSConfig returns the TLS configuration for the BMC at host. setting is the value of power.certificate: a SHA-256
// fingerprint, certificates in PEM format, or "" for the system's CAs.
func newTLSConfig(host, setting string) (*tls.Config, error) {
	verifier := certVerifier{setting: setting, options: x509.VerifyOptions{DNSName: host}}
	if digits, ok := strings.CutPrefix(strings.ToLower(setting), "sha256:"); ok {
		pinned, err := hex.DecodeString(strings.ReplaceAll(digits, ":", ""))
		if err != nil || len(pinned) != sha256.Size {
			return nil, drivers.Invalid(KeyCertificate, "a fingerprint has 64 hexadecimal digits")
		}

		verifier.pinned = pinned
	} else if setting != "" {
		verifier.options.Roots = x509.NewCertPool()
		if !verifier.options.Roots.AppendCertsFromPEM([]byte(setting)) {
			return nil, drivers.Invalid(KeyCertificate, "specify sha256:FINGERPRINT, or certificates as PEM")
		}
	}

	// Some controllers support only RSA key exchange. Go offers these suites last, regardless of their position here.
	suites := []uint16{tls.TLS_RSA_WITH_AES_128_GCM_SHA256, tls.TLS_RSA_WITH_AES_256_GCM_SHA384}
	for _, suite := range tls.CipherSuites() {
		suites = append(suites, suite.ID)
	}

	return &tls.Config{
		InsecureSkipVerify: true, // VerifyConnection replaces the default check
		VerifyConnection:   verifier.verify,
		MinVersion:         tls.VersionTLS12,
		CipherSuites:       suites,
	}, nil
}

// certVerifier decides whether to trust the certificate of a BMC.
type certVerifier struct {
	setting string // value of power.certificate
	pinned  []byte // SHA-256 fingerprint from the setting, or nil
	options x509.VerifyOptions
}

// verify accepts the exact certificate that the setting names or contains, whatever host it was issued for, because
// controllers often have certificates without a usable name. Unless a fingerprint is pinned, it also accepts a
// certificate that a trusted CA issued for the host. The error includes the fingerprint, for the user to pin.
func (v certVerifier) verify(state tls.ConnectionState) error {
	leaf := state.PeerCertificates[0]
	sum := sha256.Sum256(leaf.Raw)
	if bytes.Equal(v.pinned, sum[:]) || containsCertificate(v.setting, leaf) {
		return nil
	}

	options := v.options
	options.Intermediates = x509.NewCertPool()
	for _, c := range state.PeerCertificates[1:] {
		options.Intermediates.AddCert(c)
	}

	reason := "it has another fingerprint"
	if v.pinned == nil {
		_, err := leaf.Verify(options)
		if err == nil {
			return nil
		}

		reason = err.Error()
	}

	return untrustedError{drivers.Invalid(KeyCertificate,
		"the BMC's certificate is not trusted (%.200s); if it is the right one, set sha256:%x", reason, sum)}
}

// containsCertificate reports whether c is one of the PEM blocks in text.
func containsCertificate(text string, c *x509.Certificate) bool {
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		if bytes.Equal(block.Bytes, c.Raw) {
			return true
		}
	}

	return false
}

// untrustedError carries a finding through the HTTP transport.
type untrustedError struct{ error }

// link refers to a resource.
type link struct {
	Path string `json:"@odata.id"`
}

// system has the properties of a ComputerSystem that are used here.
type system struct {
	ETag       string `json:"@odata.etag"`
	UUID       string
	PowerState string
	Boot       struct {
		Mode   string `json:"BootSourceOverrideMode"`
		Target string `json:"BootSourceOverrideTarget"`
	}
	Settings struct{ SettingsObject link } `json:"@Redfish.Settings"`
	Actions  struct {
		Reset struct {
			Target  string   `json:"target"`
			Allowed []string `json:"ResetType@Redfish.AllowableValues"`
			Info    string   `json:"@Redfish.ActionInfo"` // path of a resource that lists the allowed values instead
		} `json:"#ComputerSystem.Reset"`
	}
}

// redfishSession is a connection to a Redfish BMC. It holds the system's state as it was read at the start of the
// session.
type redfishSession struct {
	redfish
	http   http.RoundTripper // follows no redirect and uses no proxy
	system system
	status int      // of the last response
	peer   net.Addr // of the last connection
	etag   string   // for the next PATCH
	alone  bool     // the BMC is known to have only this system
}

func (p *redfish) with(ctx context.Context, do func(session) error) error {
	transport := &http.Transport{
		DialContext:            p.reach.DialContext,
		TLSClientConfig:        p.tls,
		TLSHandshakeTimeout:    callTimeout,
		DisableCompression:     true,
		MaxResponseHeaderBytes: 32 << 10,
	}
	defer transport.CloseIdleConnections()

	s := &redfishSession{redfish: *p, http: transport}
	if err := s.readSystem(ctx); err != nil {
		return err
	}

	return do(s)
}

func (s *redfishSession) readSystem(ctx context.Context) error {
	if s.path == "" {
		var systems struct{ Members []link }
		if _, err := s.send(ctx, http.MethodGet, systemsPath, nil, &systems); err != nil {
			return err
		}

		switch n := len(systems.Members); {
		case n == 0:
			return drivers.Invalid(KeyAddress, "the BMC lists no system")
		case n > 1:
			return drivers.Invalid(KeyAddress, "the BMC has %d systems: specify the URL of one, such as %.200q",
				n, "https://"+s.host+systems.Members[0].Path)
		}

		s.path = systems.Members[0].Path
		s.alone = true
	}

	header, err := s.send(ctx, http.MethodGet, s.path, nil, &s.system)
	s.system.ETag = cmp.Or(header.Get("ETag"), s.system.ETag)
	return err
}

// send makes one authenticated request to the BMC and returns the response header. It encodes body as JSON and decodes
// the response into result; both may be nil. It stores the HTTP status in s.status, or 0 if there was no response. path
// may come from the BMC, so any host in it is ignored.
func (s *redfishSession) send(ctx context.Context, method, path string, body, result any) (http.Header, error) {
	var content []byte
	if body != nil {
		content, _ = json.Marshal(body) // maps of strings
	}

	ref, err := url.Parse(path)
	if err != nil {
		return nil, drivers.Invalid(KeyAddress, "the BMC refers to %.100q, which is not a path", path)
	}

	target := url.URL{Scheme: "https", Host: s.host, Path: ref.Path} // the credentials go to no other host
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(info httptrace.GotConnInfo) { s.peer = info.Conn.RemoteAddr() },
	})

	req, err := http.NewRequestWithContext(ctx, method, target.String(), bytes.NewReader(content))
	if err != nil {
		return nil, drivers.Invalid(KeyAddress, "%.300s", err.Error())
	}

	req.SetBasicAuth(s.user, s.password)
	req.Header.Set("Accept", "application/json")
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}

	// Strict controllers require the ETag that was read with the resource.
	if method == http.MethodPatch && s.etag != "" {
		req.Header.Set("If-Match", s.etag)
	}

	s.status = 0
	resp, err := s.http.RoundTrip(req)

	// Return the certificate error as it is, because it names the fingerprint to trust.
	if untrusted, ok := errors.AsType[untrustedError](err); ok {
		return nil, untrusted.error
	} else if err != nil {
		return nil, unreachable(err)
	}

	defer resp.Body.Close()

	s.status = resp.StatusCode
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse+1))
	switch {
	case err != nil:
		return nil, unreachable(err)
	case resp.StatusCode/100 != 2:
		return nil, s.refusal(fmt.Sprintf("%s %.100s", method, target.EscapedPath()), resp.StatusCode, data)
	case len(data) > maxResponse || (result != nil && json.Unmarshal(data, result) != nil):
		return nil, drivers.Invalid(KeyAddress, "the response is not from a Redfish service")
	}

	return resp.Header, nil
}

// refusal converts a response with an error status to a driver error, which quotes the BMC's message with the password
// masked. Server errors other than 501, timeouts, conflicts and rate limits are temporary. All other statuses are
// final.
func (s *redfishSession) refusal(request string, status int, data []byte) error {
	var r struct {
		Error struct {
			Message string
			Details []struct{ Message string } `json:"@Message.ExtendedInfo"`
		}
	}

	_ = json.Unmarshal(data, &r) // the message is optional
	message := r.Error.Message
	if len(r.Error.Details) > 0 {
		message = cmp.Or(r.Error.Details[0].Message, message)
	}

	text := fmt.Sprintf("the BMC responds to %s with status %d", request, status)
	if message != "" {
		text += fmt.Sprintf(": %.200q", redact.Text(message, s.password))
	}

	switch {
	case status == http.StatusUnauthorized:
		return wrongPassword()
	case status == http.StatusForbidden:
		return missingRole()
	case status >= 500 && status != http.StatusNotImplemented,
		slices.Contains([]int{http.StatusRequestTimeout, http.StatusConflict,
			http.StatusPreconditionFailed, http.StatusTooManyRequests}, status):
		return drivers.Unavailable(KeyAddress, "%s", text)
	}

	return drivers.Invalid(KeyAddress, "%s", text)
}

// identify returns the BMC's IP address, followed by the system's path if the BMC has several, and the system's UUID.
// The UUID recognizes a BMC that has several addresses.
func (s *redfishSession) identify(ctx context.Context) ([]string, error) {
	endpoint := endpointID(s.peer, "443")
	if !s.alone {
		var systems struct{ Members []link }
		if _, err := s.send(ctx, http.MethodGet, systemsPath, nil, &systems); err != nil {
			return nil, err
		}

		if len(systems.Members) > 1 {
			endpoint += fmt.Sprintf("%.200s", s.path)
		}
	}

	return machineIDs(endpoint, s.system.UUID), nil
}

func (s *redfishSession) isOn(context.Context) (bool, error) {
	switch s.system.PowerState {
	case "On", "PoweringOn", "PoweringOff", "Paused":
		return true, nil
	case "Off":
		return false, nil
	}

	return false, drivers.Unavailable(KeyAddress, "the BMC reports no power state")
}

func (s *redfishSession) power(ctx context.Context, a drivers.Action) error {
	reset := s.system.Actions.Reset
	kinds := map[drivers.Action][]string{
		drivers.Start:  {"On", "ForceOn"},
		drivers.Stop:   {"GracefulShutdown", "PushPowerButton"},
		drivers.Off:    {"ForceOff"},
		drivers.Reboot: {"ForceRestart", "PowerCycle"},
	}[a]

	allowed, err := s.resetTypes(ctx)
	if err != nil {
		return err
	}

	i := slices.IndexFunc(kinds, func(kind string) bool { return len(allowed) == 0 || slices.Contains(allowed, kind) })
	if i < 0 && a == drivers.Reboot && slices.Contains(allowed, "ForceOff") {
		return s.turnOffAndOn(ctx)
	}

	if i < 0 || reset.Target == "" {
		return drivers.Invalid(KeyType, "the BMC does not offer the reset %s", strings.Join(kinds, " or "))
	}

	_, err = s.send(ctx, http.MethodPost, reset.Target, map[string]string{"ResetType": kinds[i]}, nil)
	return err
}

// turnOffAndOn resets a machine whose BMC has no action for that. If it is interrupted, the machine is off, and the
// repeated call to BMC.Power starts it.
func (s *redfishSession) turnOffAndOn(ctx context.Context) error {
	if err := s.power(ctx, drivers.Off); err != nil {
		return err
	}

	// A BMC refuses or ignores the start until the power is off.
	for {
		if err := s.readSystem(ctx); err != nil {
			return err
		}

		if s.system.PowerState == "Off" {
			return s.power(ctx, drivers.Start)
		}

		if !sleep.For(ctx, time.Second) {
			return drivers.Unavailable(KeyAddress, "the BMC has not turned the machine off yet")
		}
	}
}

// resetTypes returns the types of reset that the BMC advertises, or nil if it doesn't say.
func (s *redfishSession) resetTypes(ctx context.Context) ([]string, error) {
	reset := s.system.Actions.Reset
	if len(reset.Allowed) > 0 || reset.Info == "" {
		return reset.Allowed, nil
	}

	var info struct {
		Parameters []struct {
			Name            string
			AllowableValues []string
		}
	}

	if _, err := s.send(ctx, http.MethodGet, reset.Info, nil, &info); err != nil && s.status != http.StatusNotFound {
		return nil, err
	}

	for _, parameter := range info.Parameters {
		if parameter.Name == "ResetType" {
			return parameter.AllowableValues, nil
		}
	}

	return nil, nil
}

// resource is a resource that can be patched.
type resource struct{ path, etag string }

// bootResources returns the resources that may accept a boot override, the most likely one first. Some BMCs accept it
// only at the system's settings resource, and others have such a resource only for other properties.
func (s *redfishSession) bootResources(ctx context.Context) ([]resource, error) {
	own := resource{s.path, s.system.ETag}
	path := s.system.Settings.SettingsObject.Path
	if path == "" {
		return []resource{own}, nil
	}

	var pending system
	header, err := s.send(ctx, http.MethodGet, path, nil, &pending)
	settings := resource{path, cmp.Or(header.Get("ETag"), pending.ETag)}
	switch {
	case s.status == http.StatusNotFound:
		return []resource{own}, nil
	case pending.Boot.Target == "":
		return []resource{own, settings}, err
	}

	return []resource{settings, own}, err
}

func (s *redfishSession) setBoot(ctx context.Context, d Device, firmware string) error {
	boot := map[string]string{"BootSourceOverrideTarget": "Hdd", "BootSourceOverrideEnabled": "Continuous"}
	if d == Network {
		boot = map[string]string{"BootSourceOverrideTarget": "Pxe", "BootSourceOverrideEnabled": "Once"}
	}

	if mode := map[string]string{"bios": "Legacy", "uefi": "UEFI"}[firmware]; mode != "" &&
		s.system.Boot.Mode != "" && mode != s.system.Boot.Mode {
		boot["BootSourceOverrideMode"] = mode // many controllers have it read-only
	}

	resources, err := s.bootResources(ctx)
	if err != nil {
		return err
	}

	err = s.patchInAnyForm(ctx, resources, boot)
	if d == Disk && drivers.IsFinal(err) { // some controllers have no lasting override
		boot["BootSourceOverrideEnabled"] = "Once"
		err = s.patchInAnyForm(ctx, resources, boot)
	}

	if err != nil || s.system.Boot.Mode == "" || boot["BootSourceOverrideMode"] != "" {
		return err
	}

	return s.keepBootMode(ctx, resources, boot)
}

// keepBootMode reads back an override that was written without a mode, and restores the system's mode if it has
// changed. Some controllers then fall back to legacy boot.
func (s *redfishSession) keepBootMode(ctx context.Context, resources []resource, boot map[string]string) error {
	mode, err := s.readBootMode(ctx, resources)
	if err != nil || mode == s.system.Boot.Mode {
		return err
	}

	boot["BootSourceOverrideMode"] = s.system.Boot.Mode
	if err := s.patchAny(ctx, resources, boot); err != nil {
		return err
	}

	mode, err = s.readBootMode(ctx, resources)
	if err != nil || mode == s.system.Boot.Mode {
		return err
	}

	return drivers.Final(fmt.Errorf("the BMC has switched from %.20s to %.20s boot, and doesn't switch back: "+
		"correct the boot mode in the BMC", s.system.Boot.Mode, mode))
}

// readBootMode returns the mode in the first resource that has one, or else the mode from the start of the session. It
// updates the ETags in resources.
func (s *redfishSession) readBootMode(ctx context.Context, resources []resource) (mode string, _ error) {
	for i, target := range resources {
		var current system
		header, err := s.send(ctx, http.MethodGet, target.path, nil, &current)
		if err != nil {
			return "", err
		}

		resources[i].etag = cmp.Or(header.Get("ETag"), current.ETag)
		mode = cmp.Or(mode, current.Boot.Mode)
	}

	return cmp.Or(mode, s.system.Boot.Mode), nil
}

// patchInAnyForm is like patchAny, but repeats a refused request with the current mode. Some controllers require the
// mode in every request, while others refuse any request that has it.
func (s *redfishSession) patchInAnyForm(ctx context.Context, resources []resource, boot map[string]string) error {
	refusal := s.patchAny(ctx, resources, boot)
	if !drivers.IsFinal(refusal) || boot["BootSourceOverrideMode"] != "" || s.system.Boot.Mode == "" {
		return refusal
	}

	withMode := maps.Clone(boot)
	withMode["BootSourceOverrideMode"] = s.system.Boot.Mode
	if err := s.patchAny(ctx, resources, withMode); !drivers.IsFinal(err) {
		return err
	}

	return refusal
}

// patchAny writes the boot override to the first resource that accepts it. If all refuse, it returns the first refusal.
func (s *redfishSession) patchAny(ctx context.Context, resources []resource, boot map[string]string) (refusal error) {
	for _, target := range resources {
		err := s.patchBoot(ctx, target, boot)
		if !drivers.IsFinal(err) {
			return err
		}

		if refusal == nil {
			refusal = err
		}
	}

	return refusal
}

// patchBoot writes the boot override. Some controllers reject their own ETag in the form in which they sent it, so
// after status 412 it tries other forms, and finally "*". That is safe because the new values do not depend on the old
// ones.
func (s *redfishSession) patchBoot(ctx context.Context, target resource, boot map[string]string) (err error) {
	strong := strings.TrimPrefix(target.etag, "W/")
	for _, s.etag = range slices.Compact([]string{target.etag, strong, strings.Trim(strong, `"`), "*"}) {
		_, err = s.send(ctx, http.MethodPatch, target.path, map[string]any{"Boot": boot}, nil)
		if s.status != http.StatusPreconditionFailed {
			break
		}
	}

	return err
}
