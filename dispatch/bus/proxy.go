package bus

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strings"
	"time"

	"golang.org/x/net/http/httpproxy"
	"golang.org/x/net/proxy"
)

// ProxyNone is the value of Config.Proxy that disables proxies.
const ProxyNone = "none"

type dialFunc func(ctx context.Context, network, addr string) (net.Conn, error)

// DialTCP connects to addr on the route that the bus takes with that value of Config.Proxy.
func DialTCP(ctx context.Context, proxy, addr string) (net.Conn, error) {
	dial, err := proxyDialer(proxy, proxyEnvironment())
	if err != nil {
		return nil, err
	}

	return dial(ctx, "tcp", addr)
}

// proxyDialer returns the default of Config.NetDial.
func proxyDialer(setting string, env httpproxy.Config) (dialFunc, error) {
	direct := (&net.Dialer{KeepAlive: 15 * time.Second}).DialContext
	choose, err := proxyFunc(setting, env)
	if err != nil {
		return nil, err
	}

	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		via, err := choose(addr)
		if err != nil {
			return nil, err
		}

		if via == nil {
			return direct(ctx, network, addr)
		}

		conn, err := dialThrough(ctx, direct, via, addr)
		if err != nil {
			return nil, fmt.Errorf("through proxy %s: %w", via.Host, err)
		}

		return conn, nil
	}, nil
}

// proxyEnvironment reads HTTPS_PROXY, ALL_PROXY and NO_PROXY, in upper or lower case.
func proxyEnvironment() httpproxy.Config {
	env := *httpproxy.FromEnvironment()
	for _, name := range []string{"ALL_PROXY", "all_proxy"} {
		env.HTTPSProxy = cmp.Or(env.HTTPSProxy, os.Getenv(name))
	}

	return env
}

// proxyFunc returns a function that chooses the proxy for an address, or returns nil for a direct connection. setting
// is Config.Proxy: ProxyNone, the URL of a proxy, or "" to use the environment. An invalid proxy is an error, whose
// text never includes a password.
func proxyFunc(setting string, env httpproxy.Config) (func(addr string) (*url.URL, error), error) {
	switch setting {
	case ProxyNone:
		return func(string) (*url.URL, error) { return nil, nil }, nil
	case "":
		// ProxyFunc would ignore an invalid URL and use no proxy.
		text := env.HTTPSProxy
		if text != "" && !strings.Contains(text, "://") {
			text = "http://" + text
		}

		if _, ok := parseProxy(text); !ok {
			return nil, errors.New(
				"bus: invalid proxy in the environment; use one like http://host:3128, with a password percent-encoded")
		}

		find := env.ProxyFunc()
		return func(addr string) (*url.URL, error) { return find(&url.URL{Scheme: "https", Host: addr}) }, nil
	}

	via, ok := parseProxy(setting)
	if !ok || via.Hostname() == "" {
		return nil, errors.New(
			"bus: invalid proxy; use one like http://host:3128 or socks5://host:1080, with a password percent-encoded")
	}

	switch via.Scheme {
	case "http", "https", "socks5", "socks5h":
		return func(string) (*url.URL, error) { return via, nil }, nil
	default:
		return nil, fmt.Errorf("bus: proxy %s: the scheme must be http, https or socks5", via.Redacted())
	}
}

// dialThrough connects to addr through the SOCKS5 or HTTP proxy via, using direct to reach the proxy. The proxy
// resolves the host name in addr.
func dialThrough(ctx context.Context, direct dialFunc, via *url.URL, addr string) (net.Conn, error) {
	switch via.Scheme {
	case "socks5", "socks5h":
		d, err := proxy.FromURL(via, forwarder(direct))
		if err != nil {
			return nil, err
		}

		cd, ok := d.(proxy.ContextDialer)
		if !ok {
			return nil, errors.New("the SOCKS dialer takes no context")
		}

		return cd.DialContext(ctx, "tcp", addr)
	case "http", "https":
		return dialConnect(ctx, direct, via, addr)
	default:
		return nil, fmt.Errorf("unknown scheme %q of a proxy", via.Scheme)
	}
}

// forwarder implements proxy.Dialer and proxy.ContextDialer of x/net.
type forwarder dialFunc

func (f forwarder) Dial(network, addr string) (net.Conn, error) {
	return f(context.Background(), network, addr)
}

func (f forwarder) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	return f(ctx, network, addr)
}

// proxyAddress returns the host and the port of a proxy.
func proxyAddress(via *url.URL) string {
	ports := map[string]string{"http": "80", "https": "443"}
	return net.JoinHostPort(via.Hostname(), cmp.Or(via.Port(), ports[via.Scheme], "1080"))
}

// parseProxy parses the URL of a proxy. It refuses a password with an unescaped "/", "?" or "#", whose beginning
// would be taken for the address and appear in errors.
func parseProxy(text string) (*url.URL, bool) {
	via, err := url.Parse(text)
	return via, err == nil && !strings.Contains(via.Path+via.RawQuery+via.Fragment, "@")
}

// proxyStatus is the status with which an HTTP proxy refuses a tunnel, such as "403 Forbidden".
type proxyStatus string

func (s proxyStatus) Error() string { return fmt.Sprintf("it refused: %.100q", string(s)) }

// dialConnect opens a tunnel to addr through an HTTP or HTTPS proxy with the CONNECT method. It returns ctx's error if
// ctx ends first.
func dialConnect(ctx context.Context, direct dialFunc, via *url.URL, addr string) (net.Conn, error) {
	conn, err := direct(ctx, "tcp", proxyAddress(via))
	if err != nil {
		return nil, err
	}

	if via.Scheme == "https" {
		conn = tls.Client(conn, &tls.Config{ServerName: via.Hostname()})
	}

	// Closing the connection interrupts tunnel, which takes no context.
	stopClosing := context.AfterFunc(ctx, func() { _ = conn.Close() })
	err = tunnel(conn, via, addr)

	// stopClosing returns false if ctx has ended and conn is being closed, even though the tunnel was opened.
	if !stopClosing() && err == nil {
		err = ctx.Err()
	}

	if err != nil {
		_ = conn.Close() // the first error is returned
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}

		return nil, err
	}

	return conn, nil
}

// maxResponseHeader is the maximum size of the header of a proxy's response in bytes.
const maxResponseHeader = 16 << 10

// tunnel asks an HTTP proxy on conn to connect to addr, with the credentials in via. It returns a proxyStatus error if
// the proxy refuses. It reads the response one byte at a time, because a buffered reader could swallow the broker's
// first bytes after the header.
func tunnel(conn net.Conn, via *url.URL, addr string) error {
	request := "CONNECT " + addr + " HTTP/1.1\r\nHost: " + addr + "\r\n"
	if via.User != nil {
		password, _ := via.User.Password()
		secret := base64.StdEncoding.EncodeToString([]byte(via.User.Username() + ":" + password))
		request += "Proxy-Authorization: Basic " + secret + "\r\n"
	}

	if _, err := conn.Write([]byte(request + "\r\n")); err != nil {
		return err
	}

	// The header ends with an empty line.
	var head []byte
	one := make([]byte, 1)
	for !strings.HasSuffix(string(head[max(0, len(head)-4):]), "\r\n\r\n") {
		if len(head) == maxResponseHeader {
			return errors.New("its response is too long")
		}

		if _, err := conn.Read(one); err != nil {
			return fmt.Errorf("its response ended early: %w", err)
		}

		head = append(head, one[0])
	}

	statusLine, _, _ := strings.Cut(string(head), "\r\n")
	version, rest, _ := strings.Cut(statusLine, " ")
	if !strings.HasPrefix(version, "HTTP/1.") {
		return errors.New("it does not speak HTTP")
	}

	if !strings.HasPrefix(rest, "2") {
		return proxyStatus(rest)
	}

	return nil
}
