package stream

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/dispatch/wire/framed"
)

// firstVNCPort is the lowest port that libvirt gives to VNC.
const firstVNCPort = 5900

// Hypervisor is the libvirt of this machine. It implements flag.Value. The zero value is none, and refuses streams.
type Hypervisor struct {
	uri     string
	sockets []string // tried in order
}

// String returns the URI, or "".
func (h *Hypervisor) String() string { return h.uri }

// Set implements flag.Value. It accepts the URI of a local libvirt, such as qemu:///system, optionally with
// ?socket=PATH, and works out which Unix sockets to try. Remote URIs are rejected.
func (h *Hypervisor) Set(uri string) error {
	invalid := errors.New("specify qemu:///system or lxc:///system, optionally with ?socket=PATH")
	u, err := url.Parse(uri)
	if err != nil || len(uri) > 200 {
		return invalid
	}

	driver := strings.TrimSuffix(u.Scheme, "+unix")
	query := u.Query()
	socket := query.Get("socket")
	query.Del("socket")
	known := []string{"qemu/system", "lxc/system", "lxc/", "test/default"}

	// A user's session daemon has no fixed socket, so it is accepted only with an explicit one.
	if socket != "" {
		known = append(known, "qemu/session")
	}

	isLocal := u.Host == "" && u.User == nil
	hasValidQuery := len(query) == 0 && (socket == "" || path.IsAbs(socket))
	if !slices.Contains(known, driver+u.Path) || !isLocal || !hasValidQuery {
		return invalid
	}

	h.uri = uri
	h.sockets = []string{socket}
	if socket == "" { // newer systems have one daemon for each driver
		h.sockets = []string{"/var/run/libvirt/libvirt-sock", "/var/run/libvirt/virt" + driver + "d-sock"}
	}

	return nil
}

// Serve is the Handler for wire.PurposeLibvirt, through which the cluster manages virtual machines on this host. It
// connects to the local libvirt, or to a guest's VNC port if the request names one, dials the server node that asked,
// and then relays between the two in the background. It refuses if no hypervisor is configured, and refuses ports below
// the VNC range.
func (h *Hypervisor) Serve(ctx context.Context, call Call) error {
	if h.uri == "" {
		return &Refusal{
			wire.RefusedForbidden,
			"the machine offers no hypervisor: see hypervisor in /etc/muster-agent/agent.yaml",
		}
	}

	var params wire.LibvirtParams
	if err := json.Unmarshal(call.Request.Params, &params); err != nil ||
		(params.VNCPort != 0 && params.VNCPort < firstVNCPort) {
		return &Refusal{wire.RefusedInvalid, "the stream is neither for libvirt nor for VNC"}
	}

	local, err := h.connect(ctx, params.VNCPort)
	if err != nil {
		return err
	}

	node, err := Dial(ctx, call)
	if err != nil {
		_ = local.Close()
		return err
	}

	go framed.Join(node, local)
	return nil
}

func (h *Hypervisor) connect(ctx context.Context, vncPort int) (net.Conn, error) {
	var dialer net.Dialer
	if vncPort != 0 {
		return dialer.DialContext(ctx, "tcp", "127.0.0.1:"+strconv.Itoa(vncPort))
	}

	var first error
	for _, socket := range h.sockets {
		conn, err := dialer.DialContext(ctx, "unix", socket)
		if err == nil {
			return conn, nil
		}

		first = cmp.Or(first, err)
	}

	return nil, fmt.Errorf("%w: check that libvirtd runs", first)
}
