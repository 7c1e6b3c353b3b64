package bus

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"strings"
	"syscall"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// PropertyTime is the server property in which a hub states its time, in RFC 3339. It only serves to explain a
// refused login.
const PropertyTime = "time"

// The results of a Check.
const (
	CheckOK      = "ok"
	CheckFailed  = "failed"
	CheckSkipped = "skipped"
)

// Check is the outcome of one stage of a connection. It contains no secret.
type Check struct {
	Bus    string `json:"bus,omitempty"` // address of the broker
	Name   string `json:"name"`
	Result string `json:"result"`
	Detail string `json:"detail,omitempty"`
	Advice string `json:"advice,omitempty"` // what to do about a failure
}

// Passed returns a successful check.
func Passed(detail string) Check { return Check{Result: CheckOK, Detail: detail} }

// Failed returns a failed check.
func Failed(err error, advice string) Check {
	return Check{Result: CheckFailed, Detail: err.Error(), Advice: advice}
}

// Diagnosis has the parts of Diagnose that depend on who logs in.
type Diagnosis struct {
	Now        func() time.Time // the clock by which Config.Login signs
	Unknown    string           // advice if the broker does not know the user, or there is no login
	Permission func(ctx context.Context, s *Session) Check
}

// Diagnose connects to each endpoint stage by stage: name, TCP, proxy, TLS, login and permission. Stages after a
// failure are skipped. It tests fallbacks only until an endpoint works. It logs in by Config.Login only, and ignores
// Config.NetDial.
func (c *Conn) Diagnose(ctx context.Context, d Diagnosis) []Check {
	var all []Check
	anyWorks := false
	for i, e := range c.allEndpoints() {
		if anyWorks && i >= len(c.endpoints) {
			break
		}

		all = append(all, (&probe{Diagnosis: d, c: c, e: e}).run(ctx)...)
		anyWorks = anyWorks || all[len(all)-1].Result == CheckOK
	}

	return all
}

// probe is one connection of Diagnose. Each stage sets what the next one needs.
type probe struct {
	Diagnosis
	c *Conn
	e endpoint

	via     *url.URL // the proxy, or nil
	peer    string   // "bus" or "proxy"
	addr    string   // of the peer
	conn    net.Conn
	session *Session
}

// run tests the stages of a connection to one endpoint in order, and returns one Check per stage. After the first
// failure, the remaining stages are reported as skipped. Each stage has its own timeout, and the connection is closed
// at the end.
func (p *probe) run(ctx context.Context) (all []Check) {
	failed := false
	for _, stage := range []struct {
		name string
		run  func(context.Context) Check
	}{
		{"name", p.resolve},
		{"TCP", p.connect},
		{"proxy", p.tunnel},
		{"TLS", p.secure},
		{"login", p.login},
		{"permission", p.permission},
	} {
		check := Check{Result: CheckSkipped}
		if !failed {
			ctx, cancel := context.WithTimeout(ctx, p.c.cfg.Timeout)
			check = stage.run(ctx)
			cancel()
			failed = check.Result == CheckFailed
		}

		check.Bus = p.e.addr
		check.Name = stage.name
		all = append(all, check)
	}

	if p.session != nil {
		_ = p.session.Close() // the checks are complete
	} else if p.conn != nil {
		_ = p.conn.Close()
	}

	return all
}

// resolve decides whether a proxy is used, and looks up the name of the first hop: the proxy or the broker.
func (p *probe) resolve(ctx context.Context) Check {
	choose, err := proxyFunc(p.c.cfg.Proxy, proxyEnvironment())
	if err != nil {
		return Failed(err, "Correct the setting proxy, or HTTPS_PROXY.")
	}

	p.via, err = choose(p.e.addr)
	if err != nil {
		return Failed(err, "Correct the setting proxy, or HTTPS_PROXY.")
	}

	p.peer = "bus"
	p.addr = p.e.addr
	if p.via != nil { // the proxy resolves the name of the bus
		p.peer = "proxy"
		p.addr = proxyAddress(p.via)
	}

	host, _, _ := net.SplitHostPort(p.addr)
	addresses, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil {
		return Failed(err, "Check the spelling of the "+p.peer+" address, and the name servers in /etc/resolv.conf.")
	}

	return Passed(fmt.Sprintf("the %s %s is at %s", p.peer, host, strings.Join(addresses, ", ")))
}

func (p *probe) connect(ctx context.Context) Check {
	var err error
	p.conn, err = new(net.Dialer).DialContext(ctx, "tcp", p.addr)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return Failed(err, "Check the port, and that the "+p.peer+" runs and listens on "+p.addr+".")
	case err != nil:
		return Failed(err, "Check the route, and allow outgoing connections to "+p.addr+
			" in the firewalls. If this network needs a proxy, name it in the setting proxy.")
	}

	return Passed("connected to " + p.conn.RemoteAddr().String())
}

func (p *probe) tunnel(ctx context.Context) Check {
	if p.via == nil {
		return Check{Result: CheckSkipped, Detail: "none is used"}
	}

	conn, err := dialThrough(ctx,
		func(context.Context, string, string) (net.Conn, error) { return p.conn, nil }, p.via, p.e.addr)
	var status proxyStatus
	switch {
	case errors.As(err, &status) && strings.HasPrefix(string(status), "407"):
		return Failed(err, "Give the proxy's user and password in its address: http://USER:PASSWORD@"+p.addr)
	case err != nil:
		return Failed(err, "Check that the proxy "+p.addr+" reaches "+p.e.addr+
			" and allows CONNECT to this port; many allow only 443. To connect directly, set proxy to none.")
	}

	p.conn = conn
	return Passed(p.addr + " opened a tunnel")
}

const setClock = "set the clock: timedatectl set-ntp true"

// secure runs the TLS handshake, unless the URL is amqp://. If the handshake fails, it works out the likely cause from
// the error, and returns advice for the person at the machine.
func (p *probe) secure(ctx context.Context) Check {
	if !p.e.secure {
		return Check{Result: CheckSkipped, Detail: "amqp:// is not encrypted"}
	}

	conn, err := p.c.startTLS(ctx, p.conn, p.e)
	var invalid x509.CertificateInvalidError
	switch {
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return Failed(err, "This machine's time is "+p.Now().UTC().Format(time.RFC3339)+
			". If that is right, renew the certificate of the bus; otherwise "+setClock)
	case errors.Is(err, errBusy):
		return Failed(err,
			"Try again in a minute. If it lasts, the operator finds the limit that is reached in the log of the node.")
	// The peer sent something other than TLS, hung up, or did not respond.
	case errors.As(err, new(tls.RecordHeaderError)), errors.As(err, new(net.Error)), errors.Is(err, io.EOF):
		return Failed(err, "This port does not complete a TLS handshake. Use the TLS port of the bus, usually 5671.")
	case err != nil && p.c.cfg.Login == nil:
		return Failed(err, p.Unknown) // the credentials also name the CA
	case err != nil:
		return Failed(err, "Check that this is the bus of the cluster that made the token, and that no proxy or load "+
			"balancer replaces its certificate. "+
			"If the bus has a new CA, configure the agent with a new enrollment token.")
	}

	p.conn = conn
	return Passed("the certificate is trusted")
}

// login runs the AMQP handshake with the agent's credentials, and returns advice if it fails. A broker does not say why
// it refuses a login. Because logins carry a timestamp, a wrong clock is a common cause, so login compares this
// machine's clock with the time that a hub announces in the handshake.
func (p *probe) login(ctx context.Context) Check {
	if p.c.cfg.Login == nil {
		// p.Unknown is the caller's advice for credentials that are missing or unknown to the broker.
		return Failed(errors.New("there are no credentials"), p.Unknown)
	}

	user, password, err := p.c.cfg.Login(ctx)
	if err != nil {
		return Failed(err, "Check that the agent's state directory can be read and written.")
	}

	if p.session, err = p.c.open(ctx, p.conn, p.e, user, password); err == nil {
		return Passed("as " + user)
	}

	var refused *handshakeError
	if !IsRefused(err) || !errors.As(err, &refused) {
		return Failed(err, "Check that this is the port of the bus: usually 5671 with amqps://, and 5672 with amqp://.")
	}

	if errors.Is(err, amqp.ErrVhost) {
		return Failed(err, "Correct the virtual host, which is the path of the bus address.")
	}

	err = fmt.Errorf("the bus refuses %s", user)
	brokerTime, parseErr := time.Parse(time.RFC3339, refused.time)
	if parseErr != nil { // only embedded hubs announce their time
		return Failed(err, "If the time is not "+p.Now().UTC().Format(time.RFC3339)+", "+setClock+". "+p.Unknown)
	}

	if skew := p.Now().Sub(brokerTime).Abs(); skew > DefaultWindow {
		return Failed(fmt.Errorf("%w: the clocks differ by %s", err, skew.Round(time.Minute)),
			"The time of the bus is "+refused.time+"; "+setClock)
	}

	return Failed(err, p.Unknown)
}

func (p *probe) permission(ctx context.Context) Check { return p.Permission(ctx, p.session) }

// handshakeError is a failed AMQP handshake.
type handshakeError struct {
	error
	time string // the broker's PropertyTime, or ""
}

func (e *handshakeError) Unwrap() error { return e.error }
