package libvirt

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"io/fs"
	"net"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"github.com/muster-hq/muster/drivers"
)

// The drivers of libvirt, and the transports to it.
const (
	driverQEMU = "qemu"
	driverLXC  = "lxc"
	driverTest = "test"

	viaUnix  = "unix"
	viaTLS   = "tls"
	viaSSH   = "ssh"
	viaAgent = "agent" // no URL names it
)

// endpoint is a parsed connection URL.
type endpoint struct{ driver, transport, user, host, port, path, socket string }

// parseEndpoint parses a libvirt connection URL of the form DRIVER[+TRANSPORT]://[USER@HOST]/PATH. The default
// transport is the local socket if there is no host, and TLS otherwise. It returns a final error for anything that the
// driver does not support, including passwords and parameters other than socket.
func parseEndpoint(text string) (endpoint, error) {
	const examples = "write qemu:///system, lxc:///system, qemu+ssh://USER@HOST/system or qemu://HOST/system"
	u, err := url.Parse(text)
	if err != nil || u.Opaque != "" || len(text) > 512 {
		return endpoint{}, drivers.Invalid(keyURL, "this is not a URL of libvirt: %s", examples)
	}

	query := u.Query()
	e := endpoint{user: u.User.Username(), host: u.Hostname(), port: u.Port(), path: u.Path, socket: query.Get("socket")}
	e.driver, e.transport, _ = strings.Cut(u.Scheme, "+")
	switch {
	case e.transport == "libssh" || e.transport == "libssh2":
		e.transport = viaSSH
	case e.transport == "" && e.host == "":
		e.transport = viaUnix
	case e.transport == "":
		e.transport = viaTLS
	}

	// Any parameter that is left after this one is unsupported.
	query.Del("socket")
	switch _, hasPassword := u.User.Password(); {
	case !slices.Contains([]string{driverQEMU, driverLXC, driverTest}, e.driver):
		return e, drivers.Invalid(keyURL, "only qemu, lxc and test are supported: %s", examples)
	case !slices.Contains([]string{viaUnix, viaTLS, viaSSH}, e.transport):
		return e, drivers.Invalid(keyURL, "only the transports unix, tls and ssh are supported: %s", examples)
	case (e.host == "") != (e.transport == viaUnix):
		return e, drivers.Invalid(keyURL, "tls and ssh need a host, and unix has none: %s", examples)
	case e.driver == driverQEMU && e.path != "/system" && e.path != "/session":
		return e, drivers.Invalid(keyURL, "the path is not /system: %s", examples)
	case hasPassword || len(query) > 0:
		return e, drivers.Invalid(keyURL, "it takes no password and no parameter but socket: keys belong in %s or %s",
			keySSHKey, keyClientKey)
	case e.path == "/session" && e.socket == "":
		return e, drivers.Invalid(keyURL, "a session needs its socket: add ?socket=/run/user/UID/libvirt/libvirt-sock")
	}

	return e, nil
}

type dialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// dial connects to libvirt's daemon over the endpoint's transport. The connection is closed when ctx ends. tunnel opens
// more connections from the hypervisor's side, such as to a VNC server on its loopback address. It is nil for TLS,
// which cannot forward connections.
func (e endpoint) dial(ctx context.Context, c drivers.Call) (conn net.Conn, tunnel dialFunc, err error) {
	switch e.transport {
	case viaAgent:
		return dialAgent(ctx, c.Agent)
	case viaTLS:
		conn, err = e.dialTLS(ctx, c)
		return conn, nil, err
	case viaSSH:
		if tunnel, err = e.dialSSH(ctx, c); err != nil {
			return nil, nil, err
		}
	default:
		if err := c.Reach.CheckLocal("the libvirt socket"); err != nil {
			return nil, nil, drivers.Invalid(keyURL, "%v", err)
		}

		tunnel = c.Reach.DialContext
	}

	// Both ssh and the local transport now reach libvirt's Unix socket through tunnel.
	path := cmp.Or(e.socket, "/var/run/libvirt/libvirt-sock")
	conn, err = tunnel(ctx, "unix", path)
	if errors.Is(err, fs.ErrPermission) {
		return nil, nil, drivers.Invalid(keyURL,
			"the server may not open %s: add its user to the group libvirt and restart it", path)
	}

	if err != nil && e.socket == "" { // newer systems have one daemon for each driver
		if modular, modularErr := tunnel(ctx, "unix", "/var/run/libvirt/virt"+e.driver+"d-sock"); modularErr == nil {
			conn = modular
			err = nil
		}
	}

	if err != nil {
		return nil, nil, drivers.Unavailable(keyURL, "%v: check that libvirtd runs and that the user may open %s", err, path)
	}

	context.AfterFunc(ctx, func() { conn.Close() })
	return conn, tunnel, nil
}

func (e endpoint) dialTCP(ctx context.Context, reach drivers.Reach, defaultPort string) (net.Conn, error) {
	conn, err := reach.DialContext(ctx, "tcp", net.JoinHostPort(e.host, cmp.Or(e.port, defaultPort)))
	if drivers.IsFinal(err) {
		return nil, drivers.Invalid(keyURL, "%v", err)
	}

	if err != nil {
		return nil, drivers.Unavailable(keyURL, "the hypervisor cannot be reached: %v", err)
	}

	context.AfterFunc(ctx, func() { conn.Close() })
	return conn, nil
}

// dialTLS connects to libvirtd with mutual TLS, using the certificates in the call's settings. Certificate problems are
// final errors that name the setting to change, and network failures are temporary.
func (e endpoint) dialTLS(ctx context.Context, c drivers.Call) (net.Conn, error) {
	s := settings(c.Settings)
	authorities := x509.NewCertPool()
	if !authorities.AppendCertsFromPEM([]byte(s.text(keyCACert))) {
		return nil, drivers.Invalid(keyCACert,
			"%s uses TLS: specify the certificate of the hypervisor's authority as PEM text", keyURL)
	}

	pair, err := tls.X509KeyPair([]byte(s.text(keyClientCert)), []byte(s.text(keyClientKey)))
	if err != nil {
		return nil, drivers.Invalid(keyClientKey,
			"specify a private key, and its certificate in %s, as PEM texts: %v", keyClientCert, err)
	}

	raw, err := e.dialTCP(ctx, c.Reach, "16514")
	if err != nil {
		return nil, err
	}

	conn := tls.Client(raw, &tls.Config{ServerName: e.host, RootCAs: authorities, Certificates: []tls.Certificate{pair}})
	err = conn.HandshakeContext(ctx)
	if _, untrusted := errors.AsType[*tls.CertificateVerificationError](err); untrusted {
		return nil, drivers.Invalid(keyCACert, "%v", err)
	}

	if err != nil {
		return nil, drivers.Unavailable(keyURL, "the TLS handshake failed: %v", err)
	}

	var accepted [1]byte // libvirt confirms the client's certificate with one byte
	if _, err := io.ReadFull(conn, accepted[:]); err != nil || accepted[0] != 1 {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}

		return nil, drivers.Invalid(keyClientCert, "the hypervisor does not accept this certificate")
	}

	return conn, nil
}

// dialSSH logs in to the hypervisor with the private key in the call's settings, and returns a function that opens
// connections from there. It accepts only the configured host key. Key problems are final errors that name the setting
// to change. The SSH connection is closed when ctx ends.
func (e endpoint) dialSSH(ctx context.Context, c drivers.Call) (dialFunc, error) {
	s := settings(c.Settings)
	signer, err := ssh.ParsePrivateKey([]byte(s.text(keySSHKey)))
	if err != nil {
		return nil, drivers.Invalid(keySSHKey, "%s uses ssh: specify the text of a private key without a passphrase", keyURL)
	}

	hostKey, _, _, _, err := ssh.ParseAuthorizedKey([]byte(s.text(keySSHHostKey))) // also reads lines of ssh-keyscan
	if err != nil {
		return nil, drivers.Invalid(keySSHHostKey, "specify the text of the hypervisor's /etc/ssh/ssh_host_ed25519_key.pub")
	}

	config := &ssh.ClientConfig{
		User:              cmp.Or(e.user, "root"),
		Auth:              []ssh.AuthMethod{ssh.PublicKeys(signer)},
		HostKeyAlgorithms: []string{hostKey.Type()},
		HostKeyCallback: func(_ string, _ net.Addr, key ssh.PublicKey) error {
			if !bytes.Equal(key.Marshal(), hostKey.Marshal()) {
				return drivers.Invalid(keySSHHostKey, "the hypervisor has another key, %s", ssh.FingerprintSHA256(key))
			}

			return nil
		},
	}

	// As an algorithm, the key type "ssh-rsa" means SHA-1 signatures, so ask for SHA-2 instead.
	if hostKey.Type() == ssh.KeyAlgoRSA {
		config.HostKeyAlgorithms = []string{ssh.KeyAlgoRSASHA512, ssh.KeyAlgoRSASHA256}
	}

	raw, err := e.dialTCP(ctx, c.Reach, "22")
	if err != nil {
		return nil, err
	}

	conn, channels, requests, err := ssh.NewClientConn(raw, e.host, config)
	switch {
	case err == nil:
		return ssh.NewClient(conn, channels, requests).DialContext, nil
	case drivers.IsFinal(err):
		return nil, err
	case strings.Contains(err.Error(), "no common algorithm for host key"):
		return nil, drivers.Invalid(keySSHHostKey, "the hypervisor has no key of type %s", hostKey.Type())
	case strings.Contains(err.Error(), "unable to authenticate"):
		return nil, drivers.Invalid(keySSHKey, "the hypervisor does not accept this key for the user %s", config.User)
	}

	return nil, drivers.Unavailable(keyURL, "%v", err)
}
