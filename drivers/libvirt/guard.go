package libvirt

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"sync"

	"github.com/digitalocean/go-libvirt/socket"
)

// Numbers of libvirt's remote protocol.
const (
	headerSize    = 28
	maxPacket     = 8 << 20
	remoteProgram = 0x20008086

	procCreateDomain       = 10
	procDefineDomain       = 11
	procDomainXML          = 14
	procFindNetwork        = 46
	procAuthList           = 66
	procCreatePool         = 76
	procFindPool           = 84
	procPoolXML            = 88
	procCreateVolume       = 93
	procFindVolume         = 95
	procVolumeXML          = 99
	procCloneVolume        = 125
	procFindInterface      = 128
	procOpenConsole        = 201
	procUpload             = 208
	procDownload           = 209
	procScreenshot         = 211
	procListDomains        = 273
	procListPools          = 281
	procListVolumes        = 282
	procLifecycleEvent     = 318
	procCapabilities       = 342
	procInterfaceAddresses = 353
	procFindPoolByPath     = 391
)

// maxReceived bounds the bytes of all replies and events of a connection, which callers may collect. Streams do not
// count.
const maxReceived = 64 << 20

// guard is a connection to libvirtd that passes on only well-formed packets which the running request expects. A tenant
// chooses the peer, but go-libvirt trusts it: it panics on a short packet, allocates lists and strings of any announced
// length, and deadlocks on a second reply.
type guard struct {
	net.Conn
	unread   []byte
	received int
	memory   *budget
	passing  int // bytes of the last packet, if nothing keeps it

	mu       sync.Mutex
	unsent   int           // bytes that remain of the packet being written
	expected socket.Header // zero when no call runs
	replied  bool          // the reply of the running stream has arrived
	drained  bool          // all data of the running stream has arrived
}

// Dial implements socket.Dialer.
func (g *guard) Dial() (net.Conn, error) { return g, nil }

func parseHeader(packet []byte) (h socket.Header) {
	_, _ = binary.Decode(packet[4:], binary.BigEndian, &h) // callers have checked the length
	return h
}

// Write sends data to libvirtd, and records which reply to expect. It relies on go-libvirt starting a new write for
// each packet.
func (g *guard) Write(p []byte) (int, error) {
	g.mu.Lock()
	if g.unsent == 0 && len(p) >= headerSize {
		g.unsent = int(binary.BigEndian.Uint32(p))
		if h := parseHeader(p); h.Type == socket.Call {
			h.Type = socket.Reply
			g.expected = h
			g.replied = false
			g.drained = false
		}
	}

	g.unsent -= len(p)
	g.mu.Unlock()
	if _, err := g.Conn.Write(p); err != nil {
		// Let Read report the failure. If Write returned the error, a reply that has already arrived would block forever.
		g.Close()
	}

	return len(p), nil
}

// Read returns expected packets, and io.EOF after a malformed one or any error.
func (g *guard) Read(p []byte) (int, error) {
	for len(g.unread) == 0 {
		packet := g.next()
		if packet == nil || g.received > maxReceived || !isWellFormed(parseHeader(packet), packet[headerSize:]) {
			g.Close()
			return 0, io.EOF
		}

		g.unread = g.admit(packet)
		if h := parseHeader(packet); h.Type != socket.Stream || h.Status == socket.StatusError {
			g.received += len(packet)
		}
	}

	n := copy(p, g.unread)
	g.unread = g.unread[n:]
	return n, nil
}

// next reads the next packet, and returns nil after any error. It charges the packet to the memory budget before
// allocating it. Replies stay charged until the connection ends, because callers may keep them.
func (g *guard) next() []byte {
	g.memory.release(g.passing)
	g.passing = 0
	var size [4]byte
	if _, err := io.ReadFull(g.Conn, size[:]); err != nil ||
		!g.memory.reserve(int(min(binary.BigEndian.Uint32(size[:]), maxPacket))) {
		return nil
	}

	packet := readPacket(io.MultiReader(bytes.NewReader(size[:]), g.Conn))
	if packet != nil && parseHeader(packet).Type != socket.Reply {
		g.passing = len(packet)
	}

	return packet
}

// readPacket returns the next packet, or nil.
func readPacket(r io.Reader) []byte {
	var size uint32
	if binary.Read(r, binary.BigEndian, &size) != nil || size < headerSize || size > maxPacket {
		return nil
	}

	packet := make([]byte, size)
	binary.BigEndian.PutUint32(packet, size)
	if _, err := io.ReadFull(r, packet[4:]); err != nil {
		return nil
	}

	return packet
}

// admit decides what go-libvirt receives for an incoming packet. It passes lifecycle events and packets that answer the
// running request, and returns nil to drop all others. After a request's last packet it expects nothing, so a second
// reply is dropped.
func (g *guard) admit(packet []byte) []byte {
	g.mu.Lock()
	defer g.mu.Unlock()

	h := parseHeader(packet)
	want := g.expected
	switch {
	case h.Program != remoteProgram:
		return nil
	case h.Type == socket.Message && h.Procedure == procLifecycleEvent:
		return packet
	// want.Program is 0 if no request is running.
	case h.Type == socket.Message || want.Program == 0 || h.Serial != want.Serial || h.Procedure != want.Procedure:
		return nil
	case h.Status == socket.StatusError: // ends any call
	case slices.Contains([]uint32{procOpenConsole, procUpload, procDownload, procScreenshot}, h.Procedure):
		return g.admitStream(h, packet)
	case h.Type != socket.Reply:
		return nil
	}

	g.expected = socket.Header{}
	return packet
}

// admitStream filters a packet from an untrusted hypervisor before the client library go-libvirt sees it. It handles
// the requests that have both a reply and a data stream: a console, an upload, a download or a screenshot. g.expected
// is the header that go-libvirt expects next, and is zero once the request is over. admitStream returns the bytes to
// pass on, which may be zero, one or two packets. The caller holds g.mu.
func (g *guard) admitStream(h socket.Header, packet []byte) (admitted []byte) {
	// Data can overtake the reply, but go-libvirt takes the first packet for the reply. It ignores the content, so an
	// empty one stands in.
	if g.expected.Type == socket.Reply {
		admitted = emptyPacket(g.expected)
		g.expected.Type = socket.Stream
	}

	wasFinished := g.replied && g.drained
	switch {
	case h.Type == socket.Reply:
		g.replied = true
	case h.Type != socket.Stream: // unexpected, so it is dropped
	case len(packet) > headerSize: // data
		return append(admitted, packet...)
	case h.Status == socket.StatusContinue && (h.Procedure == procDownload || h.Procedure == procScreenshot):
		g.drained = true // an empty packet marks the end of the data
	default: // the stream's last packet
		g.expected = socket.Header{}
		return append(admitted, packet...)
	}

	// Once both the reply and all data have arrived, the client should confirm the end of the stream with an empty packet.
	// go-libvirt does not, and libvirtd 9.0 can crash if the connection closes too early. So send that packet here.
	// libvirtd's response is the stream's last packet, which ends the call.
	if !wasFinished && g.replied && g.drained {
		if _, err := g.Conn.Write(emptyPacket(g.expected)); err != nil {
			g.Close()
		}
	}

	return admitted
}

func emptyPacket(h socket.Header) []byte {
	// A header has a fixed size.
	packet, _ := binary.Append(binary.BigEndian.AppendUint32(nil, headerSize), binary.BigEndian, h)
	return packet
}

// isWellFormed reports whether the lists and strings in a packet are as long as they announce.
func isWellFormed(h socket.Header, payload []byte) bool {
	x := xdrScanner{rest: payload}
	switch {
	case h.Procedure == procLifecycleEvent: // go-libvirt decodes it as an event, whatever its status
		x.skip(4)
		x.text()
	case h.Status == socket.StatusError:
		if x.word() == 0 { // go-libvirt would decode the packet as a result
			return false
		}

		x.skip(8)
		x.text()
	case h.Type == socket.Stream:
		return h.Status == socket.StatusContinue || len(payload) == 0
	default:
		x.reply(h.Procedure)
	}

	return !x.short
}

// reply skips over the lists and strings in the XDR-encoded result of a libvirt procedure, and sets x.short if one
// claims to be longer than the packet. go-libvirt would allocate the claimed length. Every procedure that the driver
// calls and that returns a list or a string needs a case here.
func (x *xdrScanner) reply(procedure uint32) {
	// These are sizes in bytes.
	const uuid, number = 16, 4
	nameThenSkip := func(rest uint64) func() {
		return func() {
			x.text()
			x.skip(rest)
		}
	}

	volume := func() {
		for range 3 { // pool, name and key
			x.text()
		}
	}

	switch procedure {
	case procCreateDomain, procDefineDomain, procDomainXML, procFindNetwork,
		procCreatePool, procFindPool, procFindPoolByPath,
		procPoolXML, procVolumeXML, procCapabilities:
		x.text()
	case procCreateVolume, procFindVolume, procCloneVolume:
		volume()
	case procFindInterface:
		x.text()
		x.text()
	case procAuthList:
		x.skip(number * x.word())
	case procListDomains:
		x.list(nameThenSkip(uuid + number))
	case procListPools:
		x.list(nameThenSkip(uuid))
	case procListVolumes:
		x.list(volume)
	// Each interface has a name, an optional MAC address, and addresses with a type, a string and a prefix length.
	case procInterfaceAddresses:
		x.list(func() {
			x.text()
			x.list(x.text)
			x.list(func() {
				x.skip(number)
				x.text()
				x.skip(number)
			})
		})
	}
}

// xdrScanner skips over XDR values.
type xdrScanner struct {
	rest  []byte
	short bool // a value went beyond the end
}

func (x *xdrScanner) skip(n uint64) {
	x.short = x.short || n > uint64(len(x.rest))
	if !x.short {
		x.rest = x.rest[n:]
	}
}

func (x *xdrScanner) word() uint64 {
	start := x.rest
	x.skip(4)
	if x.short {
		return 0
	}

	return uint64(binary.BigEndian.Uint32(start))
}

func (x *xdrScanner) text() { x.skip((x.word() + 3) &^ 3) }

func (x *xdrScanner) list(element func()) {
	for n := x.word(); n > 0 && !x.short; n-- {
		element()
	}
}
