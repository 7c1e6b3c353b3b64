//go:build lab

package machine

import (
	"bufio"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/test/lab/guest"
)

// One apply of testdata/balanced makes HAProxy serve the pages of three hosts. A fourth joins them by its token, and leaves
// with its label.
func TestBalancerFollowsTheHostsOfARole(t *testing.T) {
	r := startNode(t)
	r.site.Org = "acme"
	r.site.Env = "Prod"
	r.muster("org", "create", "acme")
	r.muster("env", "create", "Prod")
	r.must(os.CopyFS(filepath.Join(r.dir, "shop"), os.DirFS("testdata/balanced")))
	repo := guest.NewRepo(t)
	repo.Fetch(t, "nginx", "haproxy", "sudo")
	enroll := func(name, role string) *rig {
		on := *r
		on.guest = guest.Boot(t, guest.Options{Network: r.net, Hostname: name})
		repo.Use(t, on.guest)
		on.sh("echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/test")
		token, err := r.asAdministrator("muster", "token", "create", "--token-only", "--label", "role="+role).Output()
		r.must(err)
		on.startAgent(r.local("token", string(token)))
		r.waitMuster([]string{"host", "show", name, "-o", "wide"}, "READY")
		return &on
	}

	lb := enroll("lb", "lb")
	for _, name := range []string{"web1", "web2", "web3"} {
		enroll(name, "web")
	}

	r.muster("apply", "shop", "--yes")
	lb.expect("grep -c 'server Prod:web' /etc/haproxy/haproxy.cfg", "3")
	r.wait("the health checks of HAProxy", func() error { return lb.balances("web1", "web2", "web3") })
	lb.expect("su ops -c 'sudo -n id -u' 2>/dev/null", "0")
	if out := r.muster("apply", "shop", "--yes") +
		r.muster("plan", "shop", "--detailed-exitcode"); strings.Contains(out, "updated") {
		t.Errorf("the second apply wrote: %s", out)
	}

	web4 := enroll("web4", "web")
	r.wait("web4 to be a backend", func() error { return lb.balances("web1", "web2", "web3", "web4") })
	r.muster("host", "label", "web4", "role-", "--yes")
	web4.sh("test ! -e /usr/sbin/nginx; id ops")
	lb.waitSh("if grep web4 /etc/haproxy/haproxy.cfg; then exit 1; fi")
	r.wait("the other backends", func() error { return lb.balances("web1", "web2", "web3") })
	r.muster("apply", "shop", "--yes")
}

// balances returns an error unless the guest answers on port 80 with the pages of exactly these hosts.
func (r *rig) balances(hosts ...string) error {
	seen := map[string]bool{}
	for range 3 * len(hosts) {
		page, err := r.page()
		if err != nil {
			return err
		}

		_, name, _ := strings.Cut(page, " on ")
		seen[name] = true
	}

	if got := slices.Sorted(maps.Keys(seen)); !slices.Equal(got, hosts) {
		return fmt.Errorf("the pages came from %q, want %q", got, hosts)
	}

	return nil
}

// page returns what the guest answers on port 80.
func (r *rig) page() (string, error) {
	conn, err := r.net.Dial(r.guest.Address + ":80")
	if err != nil {
		return "", err
	}

	defer conn.Close()

	if _, err := io.WriteString(conn, "GET / HTTP/1.0\r\nHost: shop.example.org\r\n\r\n"); err != nil {
		return "", err
	}

	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return "", err
	}

	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return strings.TrimSpace(string(body)), err
}
