package libvirt

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"image/png"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	virt "github.com/digitalocean/go-libvirt"
	"github.com/digitalocean/go-libvirt/socket"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
)

// Tests with a real libvirtd are in test/provisioning.

func callWith(key, value string) drivers.Call {
	return drivers.Call{Settings: settings{key: json.RawMessage(strconv.Quote(value))}}
}

func TestDriverHasTheOptionalInterfaces(t *testing.T) {
	_, ok := any(New()).(interface {
		drivers.Tester
		drivers.Checker
		drivers.Cleaner
		drivers.Defaulter
		drivers.Power
		drivers.Watcher
		drivers.Consoler
		drivers.Outputter
		drivers.Screener
		drivers.Dialer
		drivers.Imager
		drivers.Discoverer
		drivers.Deleter
	})
	if !ok {
		t.Error("an interface is missing")
	}
}

func TestWrongSettingIsNamed(t *testing.T) {
	for _, c := range []struct{ key, value, want string }{
		{keyURL, "qemu:///system", "libvirt.connectUrl: the libvirt socket belongs to the server"},
		{keyURL, "test:///etc/passwd", "--platform-allow"},
		{keyURL, "hypervisor", "only qemu, lxc and test"},
		{keyURL, "qemu+tcp://h/system", "only the transports"},
		{keyURL, "qemu+ssh:///system", "need a host"},
		{keyURL, "qemu://system", "the path is not /system"},
		{keyURL, "qemu://h/system?no_verify=1", "no parameter but socket"},
		{keyURL, "qemu+ssh://root:hunter2@h/system", "no password"},
		{keyURL, "qemu:///session", "?socket="},
		{keyURL, "qemu://h/system", "libvirt.caCert: "},
		{keyURL, "qemu+ssh://h/system", "libvirt.sshKey: "},
		{keyMemory, "2G", "vm_memory: specify a positive"},
		{keyCPUs, "0", "vm_nvirtcpus: specify a positive"},
		{keyType, "xen", "libvirt.type: specify one of template, kvm, qemu"},
		{keyMAC, "01:00:00:00:00:01", "vm_mac: specify a unicast"},
		{keyBridge, "br0'/><disk", "vm_bridge: specify a name"},
	} {
		if got := fmt.Sprint(New().Test(t.Context(), callWith(c.key, c.value))); !strings.Contains(got, c.want) ||
			strings.Contains(got, "hunter2") {
			t.Errorf("%s = %s: %s", c.key, c.value, got)
		}
	}
}

func TestDownloadsAreLimitedPerOrganizationAndNode(t *testing.T) {
	d := New()
	if got := fmt.Sprint(d.beginCopy("a"), d.beginCopy("a"), d.beginCopy("b"),
		d.beginCopy("c")); got != "true false true false" {
		t.Error(got)
	}

	d.endCopy("a")
	if !d.beginCopy("c") {
		t.Error("a finished download keeps its place")
	}

	d.now = func() time.Time { return time.Now().Add(maxCopySlotTime) }
	if d.beginCopy("b") || !d.beginCopy("a") {
		t.Error("endless downloads block other organizations, or not their own")
	}
}

// fakeDaemon returns a call to a peer that answers the first request with what answer returns, and then waits.
func fakeDaemon(t *testing.T, answer func() []byte) drivers.Call {
	path := t.TempDir() + "/s"
	listener, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { listener.Close() })
	go func() {
		if conn, err := listener.Accept(); err == nil {
			defer conn.Close()

			readPacket(conn)
			conn.Write(answer())
			readPacket(conn)
		}
	}()

	c := callWith(keyURL, "test:///default?socket="+path)
	c.Reach.Local = true
	return c
}

func words(all ...uint32) []byte {
	data, _ := binary.Append(nil, binary.BigEndian, all)
	return data
}

func authReply(methods uint32) []byte {
	return words(32, remoteProgram, 1, procAuthList, socket.Reply, 1, socket.StatusOK, methods)
}

func TestHostileFakeDaemonOnlyFailsTheCall(t *testing.T) {
	for name, answer := range map[string][]byte{
		"short packet": words(4, 0, 0, 0, 0, 0, 0),
		"huge packet":  words(1<<32-1, 0, 0, 0, 0, 0, 0),
		"huge list":    authReply(1<<31 - 1),
		"many replies": bytes.Repeat(authReply(0), 100),
	} {
		if found := New().Test(t.Context(), fakeDaemon(t, func() []byte { return answer })); len(found) != 1 ||
			!found[0].Temporary {
			t.Errorf("%s: %v", name, found)
		}
	}
}

func TestAnnouncedTextsMustBeInTheirPacket(t *testing.T) {
	const huge = 1<<31 - 4
	for h, payload := range map[socket.Header][]byte{
		{Procedure: procDomainXML}:   words(huge),
		{Procedure: procFindVolume}:  words(0, 0, huge),
		{Procedure: procListDomains}: words(2, 0, 0, 0, 0, 0, 0, huge),
		{Procedure: procLifecycleEvent, Type: socket.Message, Status: socket.StatusError}: words(1, huge, 0, 0),
	} {
		if isWellFormed(h, payload) {
			t.Errorf("%+v passes", h)
		}
	}
}

func TestFloodOfEventsEndsTheConnection(t *testing.T) {
	ours, theirs := net.Pipe()
	event := make([]byte, 1<<20)
	copy(event, words(1<<20, remoteProgram, 1, procLifecycleEvent, socket.Message))
	go func() {
		defer theirs.Close()
		for range 2 * maxReceived >> 20 {
			theirs.Write(event)
		}
	}()

	if n, _ := io.Copy(io.Discard, struct{ io.Reader }{&guard{Conn: ours}}); n != maxReceived+1<<20 {
		t.Errorf("%d bytes pass", n)
	}
}

func TestStreamOfFakeDaemonMayOvertakeItsReply(t *testing.T) {
	for _, c := range []struct {
		name      string
		procedure uint32
		receive   func(*virt.Libvirt, io.Writer) error
	}{
		{"console", procOpenConsole, func(l *virt.Libvirt, w io.Writer) error {
			return l.DomainOpenConsole(virt.Domain{}, nil, w, 0)
		}},
		{"volume", procDownload, func(l *virt.Libvirt, w io.Writer) error {
			return l.StorageVolDownload(virt.StorageVol{}, w, 0, 0, 0)
		}},
		{"screenshot", procScreenshot, func(l *virt.Libvirt, w io.Writer) error {
			_, _ = l.DomainScreenshot(virt.Domain{}, w, 0, 0) // always fails to decode its result
			return nil
		}},
	} {
		for before := range 4 {
			t.Run(fmt.Sprintf("%s with %d packets before the reply", c.name, before), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					ours, theirs := net.Pipe()
					defer theirs.Close()

					var finished atomic.Int32
					go streamingDaemon(theirs, c.procedure, before, &finished)
					l := virt.NewWithDialer(&guard{Conn: ours})
					if err := l.Connect(); err != nil {
						t.Fatal(err)
					}

					defer time.AfterFunc(time.Minute, func() { theirs.Close() }).Stop()
					for range 2 { // a late reply must not disturb the next call
						var got strings.Builder
						if err := c.receive(l, &got); err != nil || got.String() != "one two " {
							t.Errorf("received %q, %v", &got, err)
						}
					}

					if c.procedure != procOpenConsole && finished.Load() != 2 {
						t.Errorf("%d of 2 streams were finished", finished.Load())
					}
				})
			})
		}
	}
}

// streamingDaemon answers each call. A call of procedure also gets a stream of three packets, some of them before the
// reply. It counts the streams that the client finishes; one that does so before the reply blocks both sides.
func streamingDaemon(conn net.Conn, procedure uint32, before int, finished *atomic.Int32) {
	for call := readPacket(conn); call != nil; call = readPacket(conn) {
		h := parseHeader(call)
		packet := func(kind, status uint32, payload string) []byte {
			return append(words(headerSize+uint32(len(payload)), remoteProgram, 1, h.Procedure, kind, uint32(h.Serial), status),
				payload...)
		}

		packets := [][]byte{packet(socket.Reply, socket.StatusOK, string(words(0)))}
		if h.Type == socket.Stream && h.Status == socket.StatusOK {
			finished.Add(1)
			packets = [][]byte{call}
		} else if h.Procedure == procedure {
			data := func(text string) []byte { return packet(socket.Stream, socket.StatusContinue, text) }
			packets = slices.Insert([][]byte{data("one "), data("two "), data("")}, before, packets[0])
		}

		conn.Write(slices.Concat(packets...))
	}
}

func TestHugeXMLIsRefused(t *testing.T) {
	for _, devices := range []string{
		"<disk>" + strings.Repeat("<backingStore>", 1000),
		strings.Repeat("<disk/>", maxXMLElements),
		strings.Repeat(" ", maxXMLBytes),
	} {
		if _, err := parseDomain("<domain><devices>" + devices); err == nil || !strings.Contains(err.Error(), "too large") {
			t.Errorf("%.30q: %v", devices, err)
		}
	}
}

func TestInstallerSettingsReachNeitherXMLNorOtherMachines(t *testing.T) {
	key := strings.Repeat("A", 32)
	other := "/pool/" + volumeName{key, ownerTag(drivers.Owner{}), ""}.String()
	for _, c := range []struct {
		key, value string
		valid      bool
	}{
		{keyArgs, `ks=http://node/ks?a&b c="d e"`, true},
		{keyKernel, "http://mirror/linux?a&b", true},
		{keyArgs, "</cmdline></os><devices><disk/></devices><os><cmdline>", false},
		{keyInitrd, other + partDisk, false},
		{keyInitrd, other + "credentials.d/muster.token", false},
		{keyInitrd, "/pool/&#109;uster-", false},
	} {
		_, err := newPlan(drivers.Call{Key: key},
			drivers.Spec{Distribution: &drivers.Distribution{Settings: callWith(c.key, c.value).Settings}})
		if (err == nil) != c.valid {
			t.Errorf("%s = %s: %v", c.key, c.value, err)
		}
	}
}

func TestHungFakeDaemonIsLeftWithTheContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	c := fakeDaemon(t, func() []byte {
		cancel()
		return nil
	})

	if _, err := New().Status(ctx, c); err == nil || drivers.IsFinal(err) {
		t.Errorf("got %v", err)
	}
}

func TestScreenshotOfOlderLibvirtIsConverted(t *testing.T) {
	data := toPNG([]byte("P6\n2 1\n255\n\n \t\x01\x02\x03"))
	if picture, err := png.Decode(bytes.NewReader(data)); err != nil || fmt.Sprint(picture.At(0, 0)) != "{10 32 9 255}" {
		t.Fatalf("%v, %v", picture, err)
	}

	if toPNG(data[:len(data)-1]) != nil {
		t.Error("a partial picture is accepted")
	}
}

func FuzzPackets(f *testing.F) {
	f.Add(authReply(0))
	f.Add(words(44, remoteProgram, 1, procInterfaceAddresses, socket.Reply, 1, socket.StatusOK, 1, 0, 0, 0))
	f.Fuzz(func(t *testing.T, data []byte) {
		ours, theirs := net.Pipe()
		go func() {
			theirs.Write(data)
			theirs.Close()
		}()

		if passed, _ := io.ReadAll(&guard{Conn: ours}); len(passed) > 0 && parseHeader(passed).Type != socket.Message {
			t.Errorf("passed a response without a call: %x", passed)
		}
	})
}

// FuzzStream checks that go-libvirt gets one reply, then data, and nothing after the end. Any further packet would
// block it for ever.
func FuzzStream(f *testing.F) {
	packet := func(kind, status uint32, payload ...uint32) []byte {
		return append(words(headerSize+4*uint32(len(payload)), remoteProgram, 1, procDownload, kind, 1, status),
			words(payload...)...)
	}

	reply := packet(socket.Reply, socket.StatusOK)
	finished := packet(socket.Stream, socket.StatusOK)
	data := packet(socket.Stream, socket.StatusContinue, 7)
	end := packet(socket.Stream, socket.StatusContinue)
	f.Add(slices.Concat(reply, data, reply, end, end, finished, data))
	f.Add(slices.Concat(data, end, reply, finished, finished))
	f.Add(slices.Concat(packet(socket.Reply, socket.StatusError, 1, 0, 1, 0, 0), data))
	f.Fuzz(func(t *testing.T, sent []byte) {
		ours, theirs := net.Pipe()
		go io.Copy(io.Discard, theirs)
		g := &guard{Conn: ours}
		g.Write(packet(socket.Call, socket.StatusOK))
		go func() {
			theirs.Write(sent)
			theirs.Close()
		}()

		want := uint32(socket.Reply)
		ended := false
		for p := readPacket(g); p != nil; p = readPacket(g) {
			h := parseHeader(p)
			if h.Type == socket.Message && h.Procedure == procLifecycleEvent {
				continue
			}

			if ended || (h.Type != want && h.Status != socket.StatusError) {
				t.Fatalf("passed %+v; the call has ended: %t", h, ended)
			}

			want = socket.Stream
			ended = h.Status == socket.StatusError || (h.Type == socket.Stream && len(p) == headerSize)
		}
	})
}

func FuzzTexts(f *testing.F) {
	f.Add("qemu+ssh://root@h:22/system?socket=/s")
	f.Add("<domain><devices><disk type='file'/><interface/></devices></domain>")
	f.Add("P6\n1 1\n255\nabc")
	f.Add(volumeName{imageKey, ownerTag(drivers.Owner{}), "a.ok.b"}.String())
	f.Fuzz(func(t *testing.T, text string) {
		if e, err := parseEndpoint(text); err == nil && e.host == "" && e.transport != viaUnix {
			t.Errorf("remote without a host: %+v", e)
		}

		if n, ours := parseVolumeName(text); ours && n.String() != text {
			t.Errorf("parsed as %s", n)
		}

		if doc, err := parseDomain(text); err == nil {
			storagePaths(doc)
		}

		toPNG([]byte(text))
	})
}

func TestDriverSecretsAreListed(t *testing.T) {
	for _, p := range New().Defaults().Parameters {
		if model.ParseSecrecy(p.Schema) != nil && !slices.Contains(lookup.DriverSecrets(), p.Key) {
			t.Errorf("add %s to lookup.DriverSecrets", p.Key)
		}
	}
}
