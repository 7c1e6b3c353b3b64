package libvirt

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"image"
	"image/png"
	"io"
	"net"
	"strconv"

	"github.com/muster-hq/muster/drivers"
)

const maxScreenshot = 32 << 20

var errOff = drivers.Final(errors.New("the machine is not running"))

// vnc returns the address on which the domain's VNC server listens; port is "" if there is none.
func (d *domain) vnc() (host, port string) {
	for _, g := range d.doc.Devices.Graphics {
		if g.VNC != nil && g.VNC.Port > 0 && d.active() {
			return cmp.Or(g.VNC.Listen, "127.0.0.1"), strconv.Itoa(g.VNC.Port)
		}
	}

	return "", ""
}

// Console implements drivers.Consoler.
func (*Driver) Console(ctx context.Context, c drivers.Call) (console drivers.Console, err error) {
	err = withDomain(ctx, c, func(s *session, d *domain) error {
		console.Host, console.Port = d.vnc()
		if ip := net.ParseIP(console.Host); ip.IsUnspecified() || ip.IsLoopback() {
			console.Host = cmp.Or(s.endpoint.host, "127.0.0.1")
		}

		return nil
	})
	if errors.Is(err, errNoDomain) {
		err = nil
	}

	return console, err
}

// Output implements drivers.Outputter. It does not take the console away from a person who uses it.
func (*Driver) Output(ctx context.Context, c drivers.Call, w io.Writer) error {
	return withDomain(ctx, c, func(s *session, d *domain) error {
		if len(d.doc.Devices.Consoles) == 0 || s.endpoint.driver == driverTest {
			return drivers.Final(errors.New("the machine has no serial console"))
		}

		return wrap("read the console", s.receive(w, func(w io.Writer) error {
			return s.rpc.DomainOpenConsole(d.ref, nil, w, 0)
		}))
	})
}

// Screen implements drivers.Screener. It returns a screenshot of the machine as a PNG. It returns a final error if the
// machine is off or has no video device, or if the screenshot exceeds maxScreenshot bytes.
func (*Driver) Screen(ctx context.Context, c drivers.Call) (picture []byte, err error) {
	collect := writerFunc(func(p []byte) (int, error) {
		picture = append(picture, p...)
		if len(picture) > maxScreenshot {
			return 0, drivers.Final(errors.New("the screenshot is too large"))
		}

		return len(p), nil
	})

	err = withDomain(ctx, c, func(s *session, d *domain) error {
		if !d.active() {
			return errOff
		}

		if len(d.doc.Devices.Videos) == 0 {
			return drivers.Final(errors.New("the machine has no screen: read its console"))
		}

		return s.receive(collect, func(w io.Writer) error {
			_, err := s.rpc.DomainScreenshot(d.ref, w, 0, 0)
			return wrap("take a screenshot", err)
		})
	})

	// go-libvirt reports a decoding error even after a complete picture.
	if complete := toPNG(picture); complete != nil {
		return complete, nil
	}

	if err != nil {
		return nil, err
	}

	return nil, errors.New("the screenshot has an unknown format")
}

// toPNG returns a screenshot as a PNG. It passes a complete PNG through, and converts the PPM format that libvirt sends
// before version 9. It returns nil for truncated data and other formats.
func toPNG(data []byte) []byte {
	if bytes.HasPrefix(data, []byte("\x89PNG")) && bytes.HasSuffix(data, []byte("IEND\xaeB`\x82")) {
		return data
	}

	var width, height uint16
	pixels := bytes.NewBuffer(data)
	if _, err := fmt.Fscanf(pixels, "P6\n%d %d\n255\n", &width, &height); err != nil ||
		int64(pixels.Len()) != 3*int64(width)*int64(height) {
		return nil
	}

	picture := image.NewRGBA(image.Rect(0, 0, int(width), int(height)))

	// PPM has three bytes for each pixel, and RGBA adds an opaque alpha byte.
	for i := 0; i < len(picture.Pix); i += 4 {
		copy(picture.Pix[i:], pixels.Next(3))
		picture.Pix[i+3] = 0xff
	}

	var out bytes.Buffer
	if png.Encode(&out, picture) != nil {
		return nil
	}

	return out.Bytes()
}

// Dial implements drivers.Dialer.
func (*Driver) Dial(ctx context.Context, c drivers.Call) (io.ReadWriteCloser, error) {
	ctx, cancel := context.WithCancel(ctx)
	conn, err := dialVNC(ctx, c)
	if err != nil {
		cancel()
		return nil, err
	}

	context.AfterFunc(ctx, func() { conn.Close() })
	return vncStream{conn, cancel}, nil
}

// dialVNC connects to the VNC server of the call's machine. If the transport has a tunnel (ssh, an agent or the local
// socket), it connects from the hypervisor's side. TLS has no tunnel, so the server must then listen on an address that
// this node can reach.
//
// The libvirt session stays open until ctx ends, because the VNC connection may run through it.
func dialVNC(ctx context.Context, c drivers.Call) (net.Conn, error) {
	hypervisor, err := connect(ctx, c)
	if err != nil {
		return nil, err
	}

	dom, err := hypervisor.ownDomain()
	if err != nil {
		return nil, err
	}

	host, port := dom.vnc()
	dial := hypervisor.tunnel
	ip := net.ParseIP(host)
	switch {
	case !dom.active():
		return nil, errOff
	case port == "" || hypervisor.endpoint.driver != driverQEMU:
		return nil, drivers.Final(errors.New("the machine has no VNC server: read its console"))
	case dial == nil && ip.IsLoopback():
		return nil, drivers.Invalid(keyURL,
			"VNC listens on %s of the hypervisor, and TLS cannot forward it: use qemu+ssh, or another address in %s",
			host, domainFile)
	// VNC listens on all addresses, so use the hypervisor's own.
	case dial == nil && ip.IsUnspecified():
		dial = c.Reach.DialContext
		host = hypervisor.endpoint.host
	case dial == nil:
		dial = c.Reach.DialContext
	case ip.IsUnspecified():
		host = "127.0.0.1"
	}

	conn, err := dial(ctx, "tcp", net.JoinHostPort(host, port))
	return conn, wrap("connect to VNC", err)
}

type vncStream struct {
	io.ReadWriter
	cancel context.CancelFunc
}

// Close ends the stream and its session.
func (v vncStream) Close() error {
	v.cancel()
	return nil
}
