//go:build lab

package provisioning

import (
	"bufio"
	"bytes"
	"fmt"
	"image/png"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
)

// listen calls serve for each connection to the address that it returns.
func (r *rig) listen(serve func(net.Conn)) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	r.must(err)
	r.t.Cleanup(func() { listener.Close() })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go func() {
				defer conn.Close()
				serve(conn)
			}()
		}
	}()

	return listener.Addr().String()
}

// blames checks that with some settings changed, the driver finds one lasting problem in the given setting.
func (r *rig) blames(setting string, changed values) {
	r.t.Helper()
	c := r.newCall()
	for key, value := range encode(changed) {
		c.Settings[key] = value
	}

	if found := r.driver.Test(r.t.Context(), c); len(found) != 1 || found[0].Setting != setting || found[0].Temporary {
		r.t.Errorf("want a problem of %s, got %#v", setting, found)
	}
}

func requireProgram(t *testing.T, name, debianPackage string) {
	t.Helper()
	guest.Require(t)
	if _, err := exec.LookPath(name); err != nil {
		guest.Skip(t, name+" is not installed: run scripts/setup-lab "+debianPackage)
	}
}

func TestSSHVerifiesBothSidesAndCarriesVNC(t *testing.T) {
	testenv.RequireLong(t)

	requireProgram(t, "/usr/sbin/sshd", "openssh-server")
	r := newRig(t, "qemu")
	dir := t.TempDir()
	r.run("sh", "-ec", `for key in host user other; do ssh-keygen -q -t ed25519 -N "" -f "$0/$key"; done`, dir)
	r.must(os.MkdirAll("/run/sshd", 0o755))
	address := r.listen(func(conn net.Conn) {
		sshd := r.Command(t.Context(), "/usr/sbin/sshd", "-i", "-f", "/dev/null", "-h", dir+"/host",
			"-o", "AuthorizedKeysFile="+dir+"/user.pub", "-o", "StrictModes=no")
		sshd.Stdin = conn
		sshd.Stdout = conn
		_ = sshd.Run() // the driver reports what matters
	})

	r.settings["libvirt.connectUrl"] = "qemu+ssh://root@" + address + "/system"
	r.settings["libvirt.sshKey"] = r.read(dir + "/user")
	r.settings["libvirt.sshHostKey"] = "hypervisor " + r.read(dir+"/host.pub")
	r.blames("libvirt.sshKey", values{"libvirt.sshKey": r.read(dir + "/other")})
	r.blames("libvirt.sshHostKey", values{"libvirt.sshHostKey": r.read(dir + "/other.pub")})
	r.blames("libvirt.sshHostKey", values{"libvirt.sshHostKey": ""})

	r.useBlankImage()
	c := r.create("web1")
	vnc, err := r.driver.Dial(t.Context(), c)
	r.must(err)
	defer vnc.Close()

	greeting, _ := bufio.NewReader(vnc).ReadString('\n')
	r.must(lacks(greeting, "RFB 003"))
	picture, err := r.driver.Screen(t.Context(), c)
	r.must(err)
	_, err = png.Decode(bytes.NewReader(picture))
	r.must(err)
}

const certificates = `cd "$0"
new() { name=$1; shift; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$name -keyout $name.key -out $name.crt "$@"; }
new ca
new other
for name in server client; do
	new $name -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1
done`

func TestTLSVerifiesBothSidesAndDownloadsObeyThePolicy(t *testing.T) {
	requireProgram(t, "openssl", "openssl")
	dir := t.TempDir()
	if out, err := exec.Command("sh", "-ec", certificates, dir).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	r := newRig(t, "qemu", "listen_tls = 1", `listen_addr = "127.0.0.1"`,
		`ca_file = "`+dir+`/ca.crt"`, `cert_file = "`+dir+`/server.crt"`, `key_file = "`+dir+`/server.key"`)
	address := r.listen(func(conn net.Conn) {
		if daemon, err := r.Dial(t.Context(), "tcp", "127.0.0.1:16514"); err == nil {
			go func() {
				defer daemon.Close()
				io.Copy(daemon, conn)
			}()

			io.Copy(conn, daemon)
		}
	})

	r.settings["libvirt.caCert"] = r.read(dir + "/ca.crt")
	r.settings["libvirt.connectUrl"] = "qemu://" + address + "/system"
	r.settings["libvirt.clientCert"] = r.read(dir + "/client.crt")
	r.settings["libvirt.clientKey"] = r.read(dir + "/client.key")
	r.blames("libvirt.caCert", values{"libvirt.caCert": r.read(dir + "/other.crt")})
	r.blames("libvirt.clientKey", values{"libvirt.clientKey": r.read(dir + "/other.key")})
	r.blames("libvirt.clientCert", values{
		"libvirt.clientCert": r.read(dir + "/other.crt"),
		"libvirt.clientKey":  r.read(dir + "/other.key"),
	})

	r.useBlankImage()
	_, err := r.driver.Dial(t.Context(), r.create("web1"))
	r.final(err, "qemu+ssh")

	redirect := r.serveLocally(http.RedirectHandler("http://127.0.0.2/internal", http.StatusFound).ServeHTTP)
	r.distribution = values{"image": redirect, "image.checksum": fmt.Sprint("sha256:", strings.Repeat("0", 64))}
	c := r.newCall()
	c.Reach = drivers.Reach{Networks: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}}
	r.final(r.tryCreate(&c, "web2"), "image: ", "platform-allow")
}
