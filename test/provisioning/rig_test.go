//go:build lab

// Package provisioning tests the libvirt driver against a real libvirtd: by itself, and through nodes with the real
// agent. MUSTER_LONG adds the tests that boot additional virtual machines or need sshd.
package provisioning

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/drivertest"
	"github.com/muster-hq/muster/drivers/libvirt"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/freemarker"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/lab/hypervisor"
)

const limit = 12 * time.Minute // of each wait

type values = map[string]any

// rig is a hypervisor, with a driver for tests that call it directly.
type rig struct {
	*hypervisor.Hypervisor
	t            *testing.T
	kind         string // test, lxc or qemu
	driver       *libvirt.Driver
	settings     values
	distribution values
	files        map[string][]byte
}

func newRig(t *testing.T, kind string, config ...string) *rig {
	t.Helper()
	t.Parallel()
	r := &rig{Hypervisor: hypervisor.New(t, config...), t: t, kind: kind, driver: libvirt.New(), distribution: values{}}
	r.settings = values{"libvirt.connectUrl": r.URL(kind), "libvirt.type": "qemu", "vm_memory": "256"}
	r.files = r.driver.Defaults().Files
	if kind == "test" { // its state lasts as long as a connection is open
		events, err := r.driver.Watch(t.Context(), r.newCall())
		r.must(err)
		go func() {
			for range events {
			}
		}()
	}

	return r
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func encode(v values) map[string]json.RawMessage {
	out := map[string]json.RawMessage{}
	for key, value := range v {
		out[key], _ = json.Marshal(value)
	}

	return out
}

// newCall returns the call for a new machine.
func (r *rig) newCall() drivers.Call {
	return drivers.Call{
		Key:        model.NewID(),
		Settings:   encode(r.settings),
		Reach:      drivers.Reach{Local: true},
		Connection: r.URL(r.kind),
		Owner:      drivers.Owner{Cluster: "cluster", Organization: "ours"},
	}
}

func (r *rig) spec(host string) drivers.Spec {
	return drivers.Spec{
		Host:  host,
		Token: "the-token",
		Bus:   []string{"amqps://192.0.2.1"},
		Distribution: &drivers.Distribution{
			Settings: encode(r.distribution),
			Origins: map[string]model.PathOrigin{
				"image":       model.PathFromAdministrator,
				"vmlinuzPath": model.PathFromAdministrator,
			},
		},
		Render: func(ctx context.Context, _ drivers.FileOf, name string, vars values) ([]byte, error) {
			distribution := maps.Clone(r.distribution)
			for key, path := range vars["_distribution"].(map[string]string) {
				distribution[key] = path
			}

			vars["_host"] = values{"name": host}
			vars["_distribution"] = distribution
			vars["vm_bridge"] = r.settings["vm_bridge"]
			text, _ := json.Marshal(vars)
			data, err := freemarker.DecodeJSON(text)
			r.must(err)
			budget := freemarker.NewBudget(ctx)
			template, err := freemarker.Parse(budget, name, string(r.files[name]), freemarker.Options{})
			r.must(err)
			out, err := template.Render(budget, data)
			return []byte(out), err
		},
	}
}

// tryCreate creates the machine of a call, and sets its handle.
func (r *rig) tryCreate(c *drivers.Call, host string) error {
	handle, findings := r.driver.Check(r.t.Context(), *c, r.spec(host))
	if len(findings) > 0 {
		return drivers.Final(fmt.Errorf("%v", findings))
	}

	c.Handle = handle
	_, err := drivertest.Create(r.t.Context(), r.driver, *c, r.spec(host))
	return err
}

func (r *rig) create(host string) drivers.Call {
	r.t.Helper()
	c := r.newCall()
	r.must(r.tryCreate(&c, host))
	return c
}

// useBlankImage gives the distribution an image from which nothing boots, which costs little.
func (r *rig) useBlankImage() {
	r.must(os.WriteFile(r.Pool+"/blank.img", make([]byte, 2<<20), 0o644))
	r.distribution["image"] = "blank.img"
}

// addDevices adds XML to the domain template.
func (r *rig) addDevices(text string) {
	const name = "libvirt.domain.fmt"
	r.files[name] = []byte(strings.Replace(string(r.files[name]), "</devices>", text+"</devices>", 1))
}

func (r *rig) virsh(args ...string) string {
	r.t.Helper()
	out, err := r.Virsh(r.t.Context(), r.kind, args...)
	r.must(err)
	return out
}

func (r *rig) run(argv ...string) string {
	r.t.Helper()
	out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput()
	if err != nil {
		r.t.Fatalf("%v: %v\n%s", argv, err, out)
	}

	return string(out)
}

func (r *rig) read(path string) string {
	r.t.Helper()
	data, err := os.ReadFile(path)
	r.must(err)
	return string(data)
}

func (r *rig) checksum(path string) string {
	r.t.Helper()
	file, err := os.Open(path)
	r.must(err)
	defer file.Close()

	sum := sha256.New()
	_, err = io.Copy(sum, file)
	r.must(err)
	return fmt.Sprintf("sha256:%x", sum.Sum(nil))
}

// inPool returns the paths of the pool's files that match a pattern.
func (r *rig) inPool(pattern string) []string {
	paths, _ := filepath.Glob(r.Pool + "/" + pattern)
	return paths
}

// leftovers returns an error if there is a domain, a volume of a machine, or a temporary pool.
func (r *rig) leftovers() error {
	volumes := append(r.inPool("muster-[0-9A-F]*.*.*"), r.inPool("*.fs")...)
	domains := r.virsh("list", "--all", "--name")
	pools := r.virsh("pool-list", "--name")
	if len(volumes) > 0 || domains != "" || pools != "default" {
		return fmt.Errorf("there are the volumes %q, domains %q and pools %q", volumes, domains, pools)
	}

	return nil
}

func lacks(text string, parts ...string) error {
	for _, part := range parts {
		if !strings.Contains(text, part) {
			return fmt.Errorf("%q is missing in:\n%s", part, text)
		}
	}

	return nil
}

// final checks that err is final and contains all parts.
func (r *rig) final(err error, parts ...string) {
	r.t.Helper()
	if !drivers.IsFinal(err) || lacks(err.Error(), parts...) != nil {
		r.t.Fatalf("want a final error with %q, got: %v", parts, err)
	}
}

// wait repeats check until it returns nil.
func (r *rig) wait(check func() error) {
	r.t.Helper()
	if err := poll.Wait(context.Background(), "a check to pass", limit,
		func(context.Context) (bool, error) { return true, check() }); err != nil {
		r.t.Fatal(err)
	}
}

// serve serves HTTP to nodes and machines, and returns the URL.
func (r *rig) serve(handler http.Handler) string {
	listener, err := r.Listen()
	r.must(err)
	server := &http.Server{Handler: handler}
	go server.Serve(listener)
	r.t.Cleanup(func() { server.Close() })
	return "http://" + listener.Addr().String()
}

// packet is a message of libvirt's protocol.
type packet []byte

func (p packet) procedure() uint32 { return binary.BigEndian.Uint32(p[12:]) }
func (p packet) isReply() bool     { return binary.BigEndian.Uint32(p[16:]) == 1 }

// proxy returns a URL of the hypervisor that leads through pass. That sees each packet before it is forwarded, with
// the last one of the client, and cuts the connection by returning false.
func (r *rig) proxy(pass func(p, request packet) bool) string {
	listener, err := net.Listen("unix", r.Socket+"-proxy")
	r.must(err)
	r.t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}

			server, err := net.Dial("unix", r.Socket)
			if err != nil {
				client.Close()
				continue
			}

			var request atomic.Value
			go forward(client, server, func(p packet) bool {
				request.Store(p)
				return pass(p, p)
			})

			go forward(server, client, func(p packet) bool { return pass(p, request.Load().(packet)) })
		}
	}()

	return r.URL(r.kind) + "-proxy"
}

func forward(from, to net.Conn, pass func(packet) bool) {
	defer from.Close()
	defer to.Close()
	for size := uint32(0); binary.Read(from, binary.BigEndian, &size) == nil; {
		p := make(packet, size)
		binary.BigEndian.PutUint32(p, size)
		if _, err := io.ReadFull(from, p[4:]); err != nil || !pass(p) {
			return
		}

		if _, err := to.Write(p); err != nil {
			return
		}
	}
}

// Procedures of libvirt's protocol.
const (
	procStart        = 9
	procDefine       = 11
	procRefreshPool  = 83
	procFindVolume   = 95
	procReadVolume   = 99
	procDeleteVolume = 94
	procCloneVolume  = 125
	procUpload       = 208
	procGetState     = 212
)
