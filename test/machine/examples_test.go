//go:build lab

package machine

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
)

// The site in examples leaves a proxy that forwards requests, a limited journal, and email that follows its alias.
func TestExamplesSiteWorksOnDebian(t *testing.T) {
	r := start(t)
	r.must(os.CopyFS(filepath.Join(r.dir, "examples"), os.DirFS("../../examples")))
	r.offer("nginx", "curl", "dma")
	r.sh("apt-get -qy --no-install-recommends install curl dma; sysctl net.ipv4.tcp_syncookies=0")
	r.sh("mkdir -p /etc/muster-agent/collections")
	r.guest.Put(t, "../../examples/plugins/alias", "/etc/muster-agent/collections/alias", 0o755)

	backend, err := r.net.Listen(3000)
	r.must(err)
	defer backend.Close()
	go func() {
		_ = http.Serve(backend, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			_, _ = fmt.Fprint(w, "the backend has ", req.URL.Path)
		}))
	}()

	r.muster("host", "label", host, "role=example")
	r.muster("apply", "examples", "--yes")

	// nginx reloads in the background.
	r.muster("setting", "set", `upstreams=["`+r.net.Address+`:3000"]`, "--host", host)
	r.waitSh("curl -fsS http://localhost:8080/cart | grep -x 'the backend has /cart'")
	r.muster("setting", "set", "maintenance=true", "--host", host)
	r.waitSh("curl -sI http://localhost:8080/cart | grep '^HTTP/1.1 503'")

	r.expect("sysctl -n net.ipv4.tcp_syncookies", "1")
	r.contains(r.sh("journalctl --sync; journalctl -u systemd-journald -o cat | grep 'System Journal' | tail -n 1"),
		"max 500.0M")

	// With -bq, the email is only queued.
	r.contains(r.sh("echo hello | sendmail -bq root; mailq"), "ops@example.org")

	r.write("/etc/motd", "edited by hand")
	r.waitSh("grep -x 'web1 (" + r.site.Env + ") is managed by Muster.' /etc/motd")
}
