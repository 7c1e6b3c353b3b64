//go:build lab

package main

import (
	"context"
	"image/png"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/muster-hq/muster/test/lab/hypervisor"
)

func TestAnyNodeRelaysConsoleScreenAndVNCOfABootingMachine(t *testing.T) {
	t.Parallel()
	r := newRig(t, 3)
	r.must(r.site.WaitVoters(t.Context(), 3))
	leader, err := r.site.Leader(t.Context())
	r.must(err)
	r.node = r.site.Nodes[(leader+1)%3]
	r.must(hypervisor.WriteInstaller(t.Context(), r.Pool))
	r.write("script", `while :; do echo "tick $((++n)) pw=${pw} token=${_agent.token} $installer"; sleep 1; done`)
	r.write("linux.yaml", `
name: linux
files: [{name: script}]
settings:
- {key: kernel, value: `+hypervisor.PoolPath+`/vmlinuz}
- {key: initrd, value: `+hypervisor.PoolPath+`/initrd}
- {key: cmdline, value: "console=ttyS0 quiet cryptomgr.notests no_timer_check installer=${_urls.script}"}
- {key: pw, value: s3cret, schema: {secret: true}}`)
	r.sh(`muster platform create lab --driver libvirt --setting libvirt.type=qemu --setting vm_memory=256
		muster distribution create -f linux.yaml
		muster distribution edit linux --upload script=script --detach
		muster host create web1 --platform lab --distribution linux
		muster machine provision web1 --detach`)
	follow := r.shell(t.Context(), "exec muster machine console web1 --follow >followed 2>&1")
	r.must(follow.Start())
	t.Cleanup(func() { _ = follow.Wait() })
	r.until("cat followed", " pw=******** token=******** http://", "/api/boot/********/files/script\n")

	r.sh("muster machine console web1 --screenshot screen.png")
	if _, err := png.Decode(strings.NewReader(r.sh("cat screen.png"))); err != nil {
		t.Errorf("the screenshot: %v", err)
	}

	if name := r.desktopName(); !strings.Contains(name, "web1") {
		t.Errorf("the VNC server is called %q", name)
	}

	r.site.Nodes[leader].Kill()
	r.sh("wc -l <followed >before")
	r.until(`tail followed; [ $(wc -l <followed) -gt $(($(cat before) + 2)) ]`)
}

// desktopName does the handshake of VNC through the node.
func (r *rig) desktopName() string {
	ctx, cancel := context.WithTimeout(r.t.Context(), timeout)
	defer cancel()

	password, err := os.ReadFile(r.site.AdminPasswordFile())
	r.must(err)
	address := url.URL{
		Scheme: "ws",
		User:   url.UserPassword("admin", strings.TrimSpace(string(password))),
		Host:   r.node.HTTP,
		Path:   "/api/organizations/acme/environments/Dev/hosts/web1/machine/vnc/ws",
	}

	socket, _, err := websocket.Dial(ctx, address.String(),
		&websocket.DialOptions{HTTPClient: &http.Client{Transport: &http.Transport{DialContext: r.Dial}}})
	r.must(err)
	conn := websocket.NetConn(ctx, socket, websocket.MessageBinary)
	defer conn.Close()

	exchange := func(send string, receive int) string {
		_, err := io.WriteString(conn, send)
		r.must(err)
		got := make([]byte, receive)
		_, err = io.ReadFull(conn, got)
		r.must(err)
		return string(got)
	}

	version := exchange("", 12)
	exchange(version, 2)           // the kinds of security
	exchange("\x01", 4)            // none
	server := exchange("\x01", 24) // a shared session
	return exchange("", int(server[23]))
}
