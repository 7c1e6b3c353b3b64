//go:build lab

package e2e

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	virt "github.com/digitalocean/go-libvirt"
	"github.com/digitalocean/go-libvirt/socket/dialers"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/hypervisor"
	"github.com/muster-hq/muster/test/site"
)

// platformRig is a site that runs on a hypervisor.
type platformRig struct {
	*rig
	hv    *hypervisor.Hypervisor
	login []string // environment of commands for another user than the administrator
}

// startHypervisor starts libvirtd, and holds a connection: test:///default forgets everything without one.
func startHypervisor(t *testing.T, config ...string) *hypervisor.Hypervisor {
	t.Helper()
	hv := hypervisor.New(t, config...)
	holder := virt.NewWithDialer(dialers.NewLocal(dialers.WithSocket(hv.Socket)))
	if err := holder.ConnectToURI(virt.TestDefault); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = holder.Disconnect() })
	return hv
}

// startOn starts a site with the platform "lab" on test:///default.
func startOn(t *testing.T, hv *hypervisor.Hypervisor, nodes int) *platformRig {
	t.Helper()
	r := &platformRig{
		hv: hv,
		rig: startSite(t, site.Config{
			Nodes:  nodes,
			Host:   hypervisor.Address,
			Prefix: hv.Prefix(),
			Dial:   hv.Dial,
			Args:   []string{"--platform-allow", "demo=local,neighbor=local"},
		}),
	}

	r.run("platform create lab --driver libvirt --test --setting libvirt.connectUrl=test:///default")
	return r
}

// try runs muster with the words of line and further arguments.
func (r *platformRig) try(line string, more ...string) (string, error) {
	cmd := r.hv.Command(r.ctx,
		slices.Concat([]string{filepath.Join(testenv.Programs(r.t), "muster")}, strings.Fields(line), more)...)
	cmd.Env = append(os.Environ(), "XDG_CONFIG_HOME="+r.dir, "MUSTER_SERVER="+r.site.Nodes[0].API(), "MUSTER_USER=admin",
		"MUSTER_PASSWORD_FILE="+r.site.AdminPasswordFile(),
		"MUSTER_ORG="+r.site.Org)
	cmd.Env = append(cmd.Env, r.login...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (r *platformRig) run(line string, more ...string) string {
	r.t.Helper()
	out, err := r.try(line, more...)
	if err != nil {
		r.t.Fatalf("muster %s: %v\n%s", line, err, out)
	}

	return out
}

// refused runs a command that has to fail and to print all parts.
func (r *platformRig) refused(line string, parts ...string) {
	r.t.Helper()
	out, err := r.try(line)
	r.t.Logf("muster %s\n%s", line, out)
	if err == nil || slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(out, part) }) {
		r.t.Fatalf("it ended with %v; want a failure with %q", err, parts)
	}
}

func (r *platformRig) virsh(driver, line string) string {
	r.t.Helper()
	out, err := r.hv.Virsh(r.ctx, driver, strings.Fields(line)...)
	if err != nil {
		r.t.Fatalf("virsh %s: %v\n%s", line, err, out)
	}

	return out
}

// uuid returns the UUID of an instance's domain.
func uuid(id string) string {
	return strings.ToLower(id[:8] + "-" + id[8:12] + "-" + id[12:16] + "-" + id[16:20] + "-" + id[20:])
}

// domains returns the sorted UUIDs of the domains as instance ids, without the one that the test driver starts with.
func (r *platformRig) domains(driver string) []string {
	r.t.Helper()
	ids := strings.Fields(strings.ToUpper(strings.ReplaceAll(r.virsh(driver, "list --all --uuid"), "-", "")))
	slices.Sort(ids)
	return slices.DeleteFunc(ids, func(id string) bool { return id == "6695EB01F6A4830479AA97F2502E193F" })
}

// wantOnly checks that the hypervisor has the domains of these instances, and no domain or volume of another.
func (r *platformRig) wantOnly(driver string, ids ...string) {
	r.t.Helper()
	if got := r.domains(driver); !slices.Equal(got, slices.Sorted(slices.Values(ids))) {
		r.t.Fatalf("the hypervisor has the domains %v, want %v", got, ids)
	}

	volumes := r.virsh(driver, "vol-list "+map[string]string{"test": "default-pool", "qemu": "default"}[driver])
	for _, v := range regexp.MustCompile(`muster-([0-9A-F]{32})\.(\S+)`).FindAllStringSubmatch(volumes, -1) {
		if v[2] != "gone" && !slices.Contains(ids, v[1]) {
			r.t.Fatalf("the volume %s is left", v[0])
		}
	}
}

// addHost creates a host. distribution is a name or nil.
func (r *platformRig) addHost(name, platform string, distribution any) {
	r.t.Helper()
	r.call(client.Op{
		Name:   "hosts.create",
		Params: r.params(),
		Body:   map[string]any{"name": name, "platform": platform, "distribution": distribution},
	}, nil)
}

// waitMachine waits until the state or a string of a host's instance contains part.
func (r *platformRig) waitMachine(host, part string) (i model.Machine) {
	r.t.Helper()
	err := poll.Wait(r.ctx, host+" to show "+part, limit, func(context.Context) (bool, error) {
		i = model.Machine{}
		r.call(client.Op{Name: "host.instance.show", Params: r.params("host", host)}, &i)
		return strings.Contains(string(i.State)+i.Waiting+i.Error+" agent "+i.SynapseState, part), nil
	})
	if err != nil {
		r.t.Fatalf("%v: %+v\n%s", err, i, r.run("host timeline "+host))
	}

	return i
}

// awaitsAgent is a part of what an instance says once its machine runs.
const awaitsAgent = "is to enroll"

// provision creates a host on "lab" with a running machine, and returns the id of its instance.
func (r *platformRig) provision(host string) string {
	r.t.Helper()
	r.addHost(host, "lab", nil)
	r.run("machine provision " + host + " --detach")
	return r.waitMachine(host, awaitsAgent).UUID
}

// enroll starts an agent with the token of a host's machine, since the machines of the test driver run nothing.
func (r *platformRig) enroll(host string) (agent *site.Agent) {
	r.t.Helper()
	file := filepath.Join(r.dir, host+".token")
	var token spec.EnrollToken
	r.call(client.Op{Name: "host.machine.token", Params: r.params("host", host)}, &token)
	err := os.WriteFile(file, []byte(token.Token), 0o600)
	if err == nil {
		agent, err = r.site.StartAgent(site.AgentConfig{
			Host:      host,
			TokenFile: file,
			Root:      r.t.TempDir(),
			Prefix:    r.hv.Prefix(),
		})
	}

	if err != nil {
		r.t.Fatal(err)
	}

	r.waitState(host, model.HostReady)
	return agent
}

// waitForWork waits until the organization's work on machines satisfies done.
func (r *platformRig) waitForWork(what string, done func([]model.MachineOperation) bool) {
	r.t.Helper()
	var work struct{ Items []model.MachineOperation }
	tick := time.Tick(200 * time.Millisecond) // listing hundreds more often would slow the work down
	err := poll.Wait(r.ctx, what, 3*limit, func(context.Context) (bool, error) {
		<-tick
		work.Items = nil
		r.call(client.Op{Name: "machines.list", Params: r.params()}, &work)
		if n := slices.IndexFunc(work.Items, func(m model.MachineOperation) bool { return m.Failed }); n >= 0 {
			return false, poll.Permanent(errors.New(work.Items[n].Error))
		}

		return done(work.Items), nil
	})
	if err != nil {
		r.t.Fatalf("%v: %+v", err, work.Items)
	}
}

func noWork(work []model.MachineOperation) bool { return len(work) == 0 }

// newCertificates returns as PEM an authority, and a certificate with its key that suits hypervisor and client.
func newCertificates(t *testing.T) (authority, certificate, key string) {
	t.Helper()
	encode := func(kind string, der []byte, err error) string {
		if err != nil {
			t.Fatal(err)
		}

		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}

	caKey, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader) // it does not fail with this source
	leafKey, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	ca := x509.Certificate{
		Subject:               pkix.Name{CommonName: "authority"},
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(time.Hour),
		BasicConstraintsValid: true,
	}

	leaf := ca
	ca.IsCA = true
	ca.KeyUsage = x509.KeyUsageCertSign
	leaf.Subject.CommonName = "lab"
	leaf.IPAddresses = []net.IP{net.ParseIP(hypervisor.Address)}
	der, err := x509.CreateCertificate(rand.Reader, &ca, &ca, caKey.Public(), caKey)
	authority = encode("CERTIFICATE", der, err)
	der, err = x509.CreateCertificate(rand.Reader, &leaf, &ca, leafKey.Public(), caKey)
	certificate = encode("CERTIFICATE", der, err)
	der, err = x509.MarshalECPrivateKey(leafKey)
	return authority, certificate, encode("EC PRIVATE KEY", der, err)
}
