//go:build lab

package firewall

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/test/lab/guest"
)

func sh(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}

	return string(out)
}

func apply(t *testing.T, c *Type, id, want string) {
	t.Helper()
	if _, err := c.Apply(t.Context(), id, json.RawMessage(want)); err != nil {
		t.Fatal(err)
	}

	if d, err := c.Check(t.Context(), id, json.RawMessage(want)); err != nil || !d.Empty() {
		t.Fatalf("Check after Apply(%s) = %v, %v", want, d, err)
	}
}

func TestFirewallInGuest(t *testing.T) {
	if !guest.Inside() {
		guest.Boot(t, guest.Options{Network: guest.NewNetwork(t)}).RunInside(t)
		return
	}

	m, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}

	c := New(m)
	other := sh(t,
		"nft 'add table inet other; add chain inet other c; add rule inet other c drop'; nft list table inet other")
	resourcetest.Run(t, c, resourcetest.Case{
		ID:     "web",
		Slow:   true,
		Want:   `{"rules":[{"action":"accept","ports":[80,"8000-8100"]}],"policy":{"input":"drop"}}`,
		Other:  `{"order":1,"rules":[{"action":"reject","protocol":"icmp","direction":"forward"}]}`,
		Absent: `{"ensure":"absent"}`,
		Invalid: map[string]string{
			`{}`:                          "rules and policy are missing",
			`{"policy":{"input":"deny"}}`: "accept, drop, reject",
			`{"rules":[{"ports":[1]}]}`:   "action",
			`{"rules":[{"action":"drop","ports":["9-1"]}]}`:                                "entry 1 of ports",
			`{"rules":[{"action":"drop","ports":[1],"protocol":"icmp"}]}`:                  "need the protocol",
			`{"rules":[{"action":"drop","interface":"a\"\nflush"}]}`:                       "interface must",
			`{"rules":[{"action":"drop","sources":["example.com"]}]}`:                      "entry 1 must be an address",
			`{"rules":[{"action":"drop","sources":["::1"],"destinations":["192.0.2.1"]}]}`: "no IP version in common",
		},
		BadIDs:  map[string]string{"a\"; flush ruleset": "the name", "": "the name"},
		Disturb: func(t *testing.T) { sh(t, "nft insert rule inet muster input accept") },
		Snapshot: func(t *testing.T) string {
			return sh(t,
				"nft list ruleset; cat "+scriptFile+" /etc/systemd/system/sysinit.target.wants/muster-* 2>/dev/null || true")
		},
	})

	t.Run("edits are drift", func(t *testing.T) { testEdits(t, c) })
	t.Run("loaded once after a boot", func(t *testing.T) {
		apply(t, c, "base", `{"policy":{"input":"drop"}}`)
		sh(t, "echo earlier > "+bootFile)
		for _, want := range []bool{true, false} {
			sh(t, "nft delete "+table)
			err := c.LoadAfterBoot(t.Context())
			if loaded := strings.Contains(sh(t, "nft list tables"), table); err != nil || loaded != want {
				t.Errorf("loaded = %v, %v; want %v", loaded, err, want)
			}
		}
	})

	t.Run("correcting a lost file keeps the other sets", func(t *testing.T) {
		const base = `{"policy":{"input":"drop"}}`
		apply(t, c, "base", base)
		apply(t, c, "ssh", `{"rules":[{"action":"accept","ports":[22]}]}`)
		const show = "nft list " + table + "; cat " + scriptFile
		before := sh(t, show)
		for _, damage := range []string{"rm -r " + dir, "echo > " + scriptFile} {
			sh(t, damage)
			apply(t, c, "base", base)
			if sh(t, show) != before {
				t.Errorf("after %s, the rules became %s", damage, sh(t, show))
			}
		}
	})

	t.Run("traffic", func(t *testing.T) { testTraffic(t, c) })
	if now := sh(t, "nft list table inet other"); now != other {
		t.Errorf("another table became %s", now)
	}
}

func testEdits(t *testing.T, c *Type) {
	const want = `{"rules":[{"action":"drop","ports":[1,1,"1-5","4-9"],"sources":["10.0.0.0/8","10.1.2.3/16","10.0.0.1"],"interface":"eth*"}]}`
	for edit, shown := range map[string]string{
		"nft flush chain inet muster input":                  "dport",
		"nft add rule inet muster input udp dport 53 drop":   "udp dport 53",
		"nft 'add chain inet muster input { policy drop; }'": "policy drop",
		"nft 'add table inet muster { flags dormant; }'":     "dormant",
		"nft delete table inet muster":                       "present",
		"systemctl disable --no-reload muster-firewall":      "loadedAtBoot",
		"echo flush ruleset >> " + scriptFile:                "loadedAtBoot",
	} {
		apply(t, c, "edited", want)
		sh(t, edit)
		if d, err := c.Check(t.Context(), "edited", json.RawMessage(want)); err != nil ||
			!strings.Contains(fmt.Sprint(d), shown) {
			t.Errorf("after %s: Check = %v, %v; want %q", edit, d, err, shown)
		}
	}
}

func testTraffic(t *testing.T, c *Type) {
	sh(t, `ip netns add peer; ip link add near type veth peer name far netns peer
		ip addr add 192.0.2.1/24 dev near; ip addr add 2001:db8::1/64 dev near nodad; ip link set near up
		ip -n peer addr add 192.0.2.2/24 dev far; ip -n peer addr add 2001:db8::2/64 dev far nodad; ip -n peer link set far up`)
	for port := 81; port <= 85; port++ {
		l, err := net.Listen("tcp", fmt.Sprint(":", port))
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
	}

	apply(t, c, "base", `{"policy":{"input":"reject","output":"drop"}}`)
	apply(t, c, "open", `{"rules":[{"action":"accept","ports":["81-82"],"interface":"ne*"},{"action":"accept","ports":[84],"interface":"eth0"},
		{"action":"accept","ports":[83],"sources":["2001:db8::/64","198.51.100.0/24"]}]}`)
	apply(t, c, "urgent", `{"order":1,"rules":[{"action":"drop","ports":[82],"destinations":["192.0.2.1"]}]}`)
	for address, want := range map[string]string{
		"192.0.2.1:81":     "accept",
		"192.0.2.1:82":     "drop",
		"192.0.2.1:83":     "reject",
		"192.0.2.1:84":     "reject",
		"[2001:db8::1]:82": "accept",
		"[2001:db8::1]:83": "accept",
		"[2001:db8::1]:85": "reject",
	} {
		timeout := time.Minute
		got := "drop"
		if want == "drop" {
			timeout = 300 * time.Millisecond
		}

		conn, err := guest.InNamespace("/run/netns/peer", func() (net.Conn, error) {
			return net.DialTimeout("tcp", address, timeout)
		})
		if err == nil {
			got = "accept"
			conn.Close()
		} else if errors.Is(err, syscall.ECONNREFUSED) {
			got = "reject"
		}

		if got != want {
			t.Errorf("%s: %s (%v), want %s", address, got, err, want)
		}
	}

	conn, err := net.DialTimeout("tcp", "127.0.0.1:85", time.Minute)
	if err != nil {
		t.Fatalf("loopback: %v", err)
	}

	conn.Close()
}
