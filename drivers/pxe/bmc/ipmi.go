package bmc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/bougou/go-ipmi/pkg/client"
	"github.com/bougou/go-ipmi/pkg/command/chassis"
	"github.com/bougou/go-ipmi/pkg/types"

	"github.com/muster-hq/muster/drivers"
)

const (
	ipmiPort = "623"
	// Limits of IPMI 2.0, in bytes.
	maxUser, maxPassword = 16, 20
	// resendAfter is the time after which a request without a response is sent again, up to four times.
	resendAfter = 2 * time.Second
)

// ipmi is IPMI 2.0 over LAN, with encryption.
type ipmi struct {
	credentials
	address string
	reach   drivers.Reach
}

func newIPMI(c drivers.Call, login credentials) (*ipmi, error) {
	var errs [3]error
	address, ok := hostAndPort(drivers.Text(c.Settings, KeyAddress))
	if !ok {
		errs[0] = drivers.Invalid(KeyAddress, "specify the BMC as HOST or HOST:PORT, with an IPv6 address in brackets")
	}

	if len(login.user) > maxUser {
		errs[1] = drivers.Invalid(KeyUser, "IPMI allows at most %d bytes", maxUser)
	}

	if len(login.password) > maxPassword {
		errs[2] = drivers.Invalid(KeyPassword, "IPMI allows at most %d bytes", maxPassword)
	}

	return &ipmi{credentials: login, address: address, reach: c.Reach}, errors.Join(errs[:]...)
}

// hostAndPort completes an address with IPMI's port, and reports whether it is valid.
func hostAndPort(address string) (string, bool) {
	u, err := url.Parse("//" + address)
	if err != nil || u.Host != address || u.Hostname() == "" {
		return "", false
	}

	if u.Port() == "" {
		return net.JoinHostPort(u.Hostname(), ipmiPort), true
	}

	port, err := strconv.ParseUint(u.Port(), 10, 16)
	return net.JoinHostPort(u.Hostname(), u.Port()), err == nil && port > 0
}

func (p *ipmi) with(ctx context.Context, do func(session) error) error {
	conn, err := p.reach.DialContext(ctx, "udp", p.address)
	if err != nil {
		return unreachable(err)
	}

	defer conn.Close()

	s, err := newIPMISession(conn, p.credentials)
	if err != nil {
		return err
	}

	return s.run(ctx, do)
}

// ipmiSession is an IPMI session. It also serves as the library's connection, so that it can filter datagrams.
type ipmiSession struct {
	net.Conn
	client *client.Client
	active atomic.Bool // the login has succeeded
}

func newIPMISession(conn net.Conn, login credentials) (*ipmiSession, error) {
	c, err := client.NewClient("", 0, login.user, login.password)
	if err != nil {
		return nil, drivers.Invalid(KeyUser, "%v", err)
	}

	s := &ipmiSession{Conn: conn, client: c}
	c.WithUDPProxy(s).WithTimeout(resendAfter).WithMaxPrivilegeLevel(types.PrivilegeLevelOperator)
	return s, nil
}

// run logs in, calls do and logs out.
func (s *ipmiSession) run(ctx context.Context, do func(session) error) (err error) {
	defer func() {
		if recover() != nil { // the library indexes responses without checking their length
			err = drivers.Unavailable(KeyAddress, "the response is not valid IPMI")
		}
	}()

	if err := s.login(ctx); err != nil {
		return err
	}

	defer func() { _ = s.client.WithRetry(0).Close(ctx) }() // a BMC also ends idle sessions itself
	if _, err := s.client.SetSessionPrivilegeLevel(ctx, types.PrivilegeLevelOperator); err != nil {
		if _, refused := types.IsResponseError(err); refused {
			return missingRole()
		}

		return ipmiError(err)
	}

	return do(s)
}

// login opens an encrypted IPMI session with cipher suite 17, or else suite 3, and authenticates with the RAKP
// handshake. It replaces the library's Connect, which also accepts unencrypted suites and does not say why a login
// failed.
func (s *ipmiSession) login(ctx context.Context) error {
	opened, err := s.client.WithCipherSuiteID(types.CipherSuiteID17).OpenSession(ctx)
	if err != nil && ctx.Err() == nil { // some controllers ignore a suite that they lack
		opened, err = s.client.WithCipherSuiteID(types.CipherSuiteID3).OpenSession(ctx)
	}

	status, refused := errors.AsType[*types.RmcpStatusError](err)

	// A BMC that has run out of sessions also refuses, but that is temporary.
	suitesRefused := refused && status.StatusCode() != types.RmcpStatusCodeNoResToCreateSess

	// Algorithm 0 means none.
	unprotected := err == nil &&
		(opened.AuthAlg == 0 || opened.IntegrityAlg == 0 || types.CryptAlg(opened.CryptAlg) != types.CryptAlg_AES_CBC_128)
	if suitesRefused || unprotected {
		return drivers.Invalid(KeyAddress, "the BMC offers no encrypted session: enable its cipher suite 17 or 3")
	}

	if err != nil {
		return ipmiError(err)
	}

	_, err = s.client.RAKPMessage1(ctx)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return drivers.Unavailable(KeyUser, "the BMC ignores the login: check that it has this user")
	}

	if err != nil {
		return ipmiError(err)
	}

	if _, err := s.client.RAKPMessage3(ctx); err != nil {
		return ipmiError(err)
	}

	// From now on, Read drops datagrams that are not encrypted or would make the library panic.
	s.active.Store(true)
	return nil
}

// Dial implements the library's proxy.
func (s *ipmiSession) Dial(_, _ string) (net.Conn, error) { return s, nil }

// Read returns the next datagram. After the login the library decodes them in a goroutine of its own, where a panic
// would end the process, so Read drops those that it cannot decode.
func (s *ipmiSession) Read(p []byte) (int, error) {
	for {
		n, err := s.Conn.Read(p)
		if err != nil || !s.active.Load() || s.decodes(p[:n:n]) {
			return n, err
		}
	}
}

// decodes reports whether a datagram is encrypted, and the library decodes it without a panic.
func (s *ipmiSession) decodes(datagram []byte) (ok bool) {
	defer func() { _ = recover() }()

	var packet types.Rmcp
	if packet.Unpack(datagram) != nil || packet.Session20 == nil || !packet.Session20.SessionHeader20.PayloadEncrypted {
		return false
	}

	_ = s.client.ParseRmcpResponse(context.Background(), datagram, types.Command{}, &chassis.ChassisControlResponse{})
	return true
}

func (s *ipmiSession) isOn(ctx context.Context) (bool, error) {
	status, err := s.client.GetChassisStatus(ctx)
	return err == nil && status.PowerIsOn, ipmiError(err)
}

func (s *ipmiSession) power(ctx context.Context, a drivers.Action) error {
	_, err := s.client.ChassisControl(ctx, map[drivers.Action]chassis.ChassisControl{
		drivers.Start:  chassis.ChassisControlPowerUp,
		drivers.Stop:   chassis.ChassisControlSoftShutdown,
		drivers.Off:    chassis.ChassisControlPowerDown,
		drivers.Reboot: chassis.ChassisControlPowerCycle,
	}[a])

	if err = ipmiError(err); a == drivers.Reboot && drivers.IsFinal(err) { // the power cycle is optional in IPMI
		_, err = s.client.ChassisControl(ctx, chassis.ChassisControlHardReset)
		return ipmiError(err)
	}

	return err
}

func (s *ipmiSession) setBoot(ctx context.Context, d Device, firmware string) error {
	mode := types.BIOSBootType(firmware == "uefi")
	if firmware != "uefi" && firmware != "bios" {
		var flags types.BootOptionParam_BootFlags
		if err := ipmiError(s.client.GetSystemBootOptionsParamFor(ctx, &flags)); err != nil && !drivers.IsFinal(err) {
			return err
		}

		mode = flags.BIOSBootType
	}

	if d == Network {
		return ipmiError(s.client.SetBootDevice(ctx, types.BootDeviceSelectorForcePXE, mode, false))
	}

	return ipmiError(s.client.SetBootDevice(ctx, types.BootDeviceSelectorForceHardDrive, mode, true))
}

// ipmiError converts an error from the IPMI library to a driver error that names the setting to check. Wrong
// credentials, a missing role and an unsupported command are final, because retrying cannot help and may lock the
// account. A busy or silent BMC is a temporary error. It returns nil if err is nil.
func ipmiError(err error) error {
	if err == nil {
		return nil
	}

	if errors.Is(err, client.ErrRAKPAuthentication) {
		return wrongPassword()
	}

	if status, ok := errors.AsType[*types.RmcpStatusError](err); ok {
		switch status.StatusCode() {
		case types.RmcpStatusCodeInvalidIntegrityCheckValue:
			return wrongPassword()
		case types.RmcpStatusCodeUnauthorizedName, types.RmcpStatusCodeInvalidNameLength:
			return drivers.Invalid(KeyUser, "the BMC has no such user")
		case types.RmcpStatusCodeInvalidRole, types.RmcpStatusCodeUnauthorizedRoleOfPriLevel:
			return missingRole()
		}

		return drivers.Unavailable(KeyAddress, "the BMC opens no session: %v", status)
	}

	if response, ok := types.IsResponseError(err); ok {
		switch response.CompletionCode() {
		case 0xd4: // insufficient privilege
			return missingRole()
		case 0x80, 0xc1, 0xc9, 0xcc, 0xd6: // the BMC lacks the command, or one of its values
			return drivers.Invalid(KeyType, "the BMC does not support the request: %v", response)
		}

		return drivers.Unavailable(KeyAddress, "the BMC refuses the request now: %v", response)
	}

	if op, ok := errors.AsType[*net.OpError](err); ok {
		return unreachable(op.Err)
	}

	return unreachable(err)
}

// identify returns the BMC's IP address, and the system's UUID, which recognizes a BMC that has several addresses.
func (s *ipmiSession) identify(ctx context.Context) ([]string, error) {
	endpoint := endpointID(s.RemoteAddr(), ipmiPort)
	response, err := s.client.GetSystemGUID(ctx)
	if _, refused := types.IsResponseError(err); refused { // the command is optional
		return []string{endpoint}, nil
	} else if err != nil {
		return nil, ipmiError(err)
	}

	// Most BMCs use the byte order of SMBIOS, whatever IPMI specifies. The result then matches the UUID from Redfish.
	guid := response.GUID
	slices.Reverse(guid[:4])
	slices.Reverse(guid[4:6])
	slices.Reverse(guid[6:8])
	return machineIDs(endpoint, fmt.Sprintf("%x-%x-%x-%x-%x", guid[:4], guid[4:6], guid[6:8], guid[8:10], guid[10:])), nil
}
