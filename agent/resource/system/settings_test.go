//go:build lab

package system

import (
	"bytes"
	"encoding/pem"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/agent/sys"
)

func testSudoers(t *testing.T, h host) {
	const allowed = `sudo -l -U app /usr/bin/id 2>/dev/null || echo no`
	resourcetest.Run(t, h.Get("sudoers"), resourcetest.Case{
		ID:       "x",
		Want:     `{"content":"app ALL=/bin/ls"}`,
		Other:    `{"content":"app ALL=/bin/df\n"}`,
		Absent:   absent,
		Snapshot: contents(sudoersDir + "/x"),
		Disturb:  running("chmod 666 /etc/sudoers.d/x"),
		Slow:     true,
	})

	installed := h.Install(t, "sudoers", "a.b", `{"content":"Cmnd_Alias ID=/bin/ls"}`)
	h.Install(t, "sudoers", "a.b", `{"content":"Cmnd_Alias ID=/usr/bin/id"}`)
	rule := h.Install(t, "sudoers", "b", `{"content":"app ALL=ID"}`)
	h.Refuse(t, "sudoers", `{"content":"app ALL"}`, "syntax error")
	h.Refuse(t, "sudoers", `{"content":"Cmnd_Alias ID=/bin/df"}`, "already defined")
	const include = `{"content":"@include /etc/shadow"}`
	if err := h.Get("sudoers").(resource.Previewer).Preview(t.Context(), "x", []byte(include)); err != nil {
		t.Errorf("the dry run read the included file: %v", err)
	}

	h.Refuse(t, "sudoers", include, "syntax error")
	expect(t, `visudo -cq; `+allowed, "/usr/bin/id")
	rule.Release(t)
	installed.Release(t)
	expect(t, allowed+`; ls -A /etc/sudoers.d`, "no\nREADME")
	sh(t, `sed -i /includedir/d /etc/sudoers`)
	h.Refuse(t, "sudoers", `{"content":"app ALL=ALL"}`, "lacks the line")
}

func testSysctl(t *testing.T, h host) {
	const key, ports = `{"key":"net.ipv4.ip_default_ttl",`, `{"key":"net/ipv4/ip_local_port_range",`
	sh(t, `rm /usr/lib/sysctl.d/*`) // they have parameters that the guest shares with its host
	resourcetest.Run(t, h.Get("sysctl"), resourcetest.Case{
		ID:       "net.ipv4.ip_default_ttl",
		Want:     key + `"value":"70"}`,
		Other:    key + `"value":"0x50"}`,
		Absent:   key + `"ensure":"absent"}`,
		Snapshot: contents("/etc/sysctl.d/zz-muster.conf", "/proc/sys/net/ipv4/ip_default_ttl"),
		Disturb:  running("sysctl net.ipv4.ip_default_ttl=9"),
		Invalid: map[string]string{
			key + `"value":"1\na=b"}`:           "line break",
			`{"key":"net/../../x","value":"1"}`: "key must be",
		},
	})

	h.Refuse(t, "sysctl", key+`"value":"999"}`, "refuses")
	h.Refuse(t, "sysctl", `{"key":"net.none","value":"1"}`, "no parameter")
	h.Install(t, "sysctl", "x", `{"key":"net.none","value":"1","optional":true}`)
	h.Refuse(t, "sysctl", `{"key":"net.ipv4.ip_local_reserved_ports","value":"1,2,3"}`, `"1-3"`)
	expect(t, `sysctl -n net.ipv4.ip_local_reserved_ports; find /etc/sysctl.d -name '*muster*'`, "")

	sh(t, `echo 'net.ipv4.ip_local_port_range=3000 4000' >/etc/sysctl.conf; sysctl -p; ip link add v.1 type veth peer name w`)
	installed := h.Install(t, "sysctl", "x", ports+`"value":" 2000  5000"}`)
	h.Install(t, "sysctl", "x", `{"key":"net.ipv4.conf.v.1.arp_ignore","value":"2"}`)
	for _, boot := range []string{"sysctl -q --system", "/lib/systemd/systemd-sysctl --prefix /net/ipv4"} {
		expect(t, `cd /proc/sys/net/ipv4; echo 0 >conf/v.1/arp_ignore; `+boot+`; cat conf/v.1/arp_ignore ip_local_port_range`,
			"2\n2000\t5000")
	}

	sh(t, `rm /etc/sysctl.d/zz-muster.conf`)
	installed.Repair(t, "persist")
	installed.Release(t)
	expect(t, `sysctl -n net.ipv4.ip_local_port_range; cut -d= -f2 /etc/sysctl.conf`, "3000\t4000\n3000 4000")
}

func testHostname(t *testing.T, h host) {
	resourcetest.Run(t, h.Get("hostname"), resourcetest.Case{
		ID:       "hostname",
		Exists:   true,
		Want:     `{"name":"web-1.example.com"}`,
		Other:    `{"name":"b"}`,
		Disturb:  running("hostname c"),
		Snapshot: contents("/etc/hostname", kernelHostname),
		Invalid:  map[string]string{`{"name":"-a"}`: "name must"},
	})

	h.Install(t, "hostname", "x", `{"name":"b"}`).Purge(t)
	expect(t, `hostname; hostnamectl --static`, "web-1.example.com\nweb-1.example.com")
}

func testTimezone(t *testing.T, h host) {
	resourcetest.Run(t, h.Get("timezone"), resourcetest.Case{
		ID:       "timezone",
		Exists:   true,
		Want:     `{"zone":"Asia/Tokyo"}`,
		Other:    `{"zone":"UTC"}`,
		Disturb:  running("timedatectl set-timezone Europe/Rome"),
		Snapshot: contents(localtime, zoneName),
		Invalid:  map[string]string{`{"zone":"../../../etc/shadow"}`: "zone must"},
	})

	h.Refuse(t, "timezone", `{"zone":"Europe"}`, "has no zone")
	alias := h.Install(t, "timezone", "x", `{"zone":"UTC"}`)
	sh(t, `dpkg-reconfigure -f noninteractive tzdata`)
	alias.Repair(t)
	alias.Release(t)
	sh(t, `cp --remove-destination /usr/share/zoneinfo/Asia/Tokyo /etc/localtime`)
	installed := h.Install(t, "timezone", "x", `{"zone":"Asia/Kolkata"}`)
	expect(t, `date +%z`, "+0530")
	installed.Release(t)
	expect(t, `date +%z; cat /etc/timezone`, "+0900\nAsia/Tokyo")
}

// newAuthority makes /run/NAME.crt and returns attributes with it.
func newAuthority(t *testing.T, name string) string {
	return fmt.Sprintf(`{"content":%q}`, sh(t, `n=`+name+`
		openssl req -x509 -newkey ed25519 -nodes -keyout /run/$n.key -subj /CN=$n 2>/dev/null | tee /run/$n.crt`))
}

func testCertificates(t *testing.T, h host) {
	const trusted = `for n in a b; do for store in -no-CAfile '-no-CApath -no-CAstore -CAfile /etc/ssl/certs/ca-certificates.crt'; do
		if openssl verify $store /run/$n.crt >/dev/null 2>&1; then printf $n; fi; done; done`

	// It is slow with all authorities.
	sh(t, `sed -i '$!d' /etc/ca-certificates.conf; rm /etc/ssl/certs/*; update-ca-certificates`)
	a := newAuthority(t, "a")
	b := newAuthority(t, "b")
	resourcetest.Run(t, h.Get("certificates"), resourcetest.Case{
		ID:       "x",
		Want:     a,
		Other:    b,
		Absent:   absent,
		Slow:     true,
		Snapshot: contents("/etc/ssl/certs/ca-certificates.crt"),
		Disturb:  running(": >/etc/ssl/certs/ca-certificates.crt"),
		Invalid: map[string]string{
			fmt.Sprintf(`{"content":%q}`, sh(t, "cat /run/a.crt /run/a.key")): "private key",
			fmt.Sprintf(`{"content":%q}`, sh(t, "cat /run/a.crt /run/b.crt")): "several",
		},
	})

	negative := sh(t, `openssl req -x509 -key /run/a.key -subj /CN=negative -set_serial -5 | tee /run/negative.crt`)
	t.Run("an authority with a negative serial number is trusted", func(t *testing.T) {
		defer h.Install(t, "certificates", "negative", fmt.Sprintf(`{"content":%q}`, negative)).Release(t)

		sh(t, `openssl verify /run/negative.crt`)
		block, _ := pem.Decode([]byte(negative))
		block.Bytes[bytes.Index(block.Bytes, []byte{0xa0, 3, 2, 1})] = 4 // the tag of the version
		h.Refuse(t, "certificates", fmt.Sprintf(`{"content":%q}`, pem.EncodeToMemory(block)), "openssl must accept")
	})

	installed := h.Install(t, "certificates", "x", a)
	sh(t, `rm /etc/ssl/certs/muster-x.pem`)
	installed.Repair(t, "present")
	expect(t, trusted, "aa")
	h.Install(t, "certificates", "x", b)
	expect(t, trusted, "bb")
	newHost(t, sys.Options{Before: func(op sys.Op, _ string) error {
		if op == sys.OpExec {
			return errors.New("interrupted")
		}

		return nil
	}}).Refuse(t, "certificates", absent, "interrupted")

	installed.Release(t)
	expect(t, trusted+`; find /etc/ssl/certs -xtype l`, "")
}

// testTrustLayouts tests the choice, and that a tool without effect is noticed. Debian lacks the scripts of the others,
// but has p11-kit, which three of them call.
func testTrustLayouts(t *testing.T, h host) {
	sh(t, `for deb in /debs/*p11-kit*.deb; do dpkg-deb -x $deb /; done`)
	for _, s := range slices.Backward(trustStores()) {
		for _, sign := range s.signs {
			sh(t, `p=`+sign+`; case $p in *bin/*) ln -sf /bin/true $p;; *) test -e $p || mkdir -p $p;; esac`)
		}

		expectProvider(t, h.Get("certificates"), s.name)
		h.Refuse(t, "certificates", newAuthority(t, "c"), "left the certificate out of "+s.bundle)
		expect(t, `ls `+s.anchors, "")
		if path.Base(s.anchors) == "anchors" {
			testExtraction(t, h, s)
		}
	}
}

func testExtraction(t *testing.T, h host, s trustStore) {
	const source = "/etc/ssl/certs/ca-certificates.crt" // compiled into Debian's p11-kit
	tool := "/usr/local/sbin/" + strings.Fields(s.update)[0]
	sh(t, `mkdir -p `+path.Dir(s.bundle)+`; ln -sfn `+path.Dir(s.anchors)+` `+source+`
		printf '#!/bin/sh\ntrust extract --format=pem-bundle --filter=ca-anchors --purpose=server-auth --comment -f `+s.bundle+`' >`+tool+`
		chmod +x `+tool)
	verify := `openssl verify -no-CApath -no-CAstore -CAfile ` + s.bundle + ` /run/c.crt >/dev/null 2>&1 || echo refused`
	installed := h.Install(t, "certificates", "x", newAuthority(t, "c"))
	expect(t, verify, "")
	installed.Release(t)
	expect(t, verify+`; rm `+tool, "refused")
}
