//go:build lab

package system

import (
	"fmt"
	"testing"

	"github.com/muster-hq/muster/agent/resource/resourcetest"
)

func testLines(t *testing.T, h host) {
	sh(t, `echo other >/run/f; chown app /run/f; chmod 640 /run/f`)
	resourcetest.Run(t, h.Get("lines"), resourcetest.Case{
		ID:       "/run/f#x",
		Want:     `{"path":"/run/f","line":"a"}`,
		Other:    `{"path":"/run/f","line":"b"}`,
		Absent:   `{"path":"/run/f","line":"a","ensure":"absent"}`,
		Snapshot: contents("/run/f"),
		Invalid: map[string]string{
			`{"path":"/run/f","line":"a\nb"}`:                  "line break",
			`{"path":"/run/f","line":"a","match":"("}`:         "regular expression",
			`{"path":"/run/f","line":"a","match":"a|"}`:        "every line",
			`{"path":"/run/f","line":"a","validate":["true"]}`: "%s",
		},
	})

	sh(t, `touch /run/bound; mount --bind /run/f /run/bound`)
	h.Install(t, "lines", "x", `{"path":"/run/bound","match":"^o","line":"o"}`)
	expect(t, `cat /run/f; stat -c %U:%a /run/f`, "o\napp:640")
}

func testINI(t *testing.T, h host) {
	const key = `{"path":"/run/i","section":"s","key":"k",`
	sh(t, `echo other=1 >/run/i`)
	resourcetest.Run(t, h.Get("ini"), resourcetest.Case{
		ID:       "/run/i#s#k",
		Want:     key + `"value":"1"}`,
		Other:    key + `"value":"2"}`,
		Absent:   key + `"ensure":"absent"}`,
		Snapshot: contents("/run/i"),
		Invalid:  map[string]string{key + `"value":"1\n[t]"}`: "line break", key + `"value":null}`: "value is missing"},
	})

	h.Refuse(t, "ini", `{"path":"/run/new","key":"k","value":"1","mode":"4755"}`, "mode must")
	h.Refuse(t, "ini", `{"path":"/run/new","key":"k","value":"1","owner":"gone"}`, "does not exist")
	h.Install(t, "ini", "x", `{"path":"/run/new","key":"k","value":"1","owner":"app","mode":"600"}`)
	expect(t, `stat -c %U:%G:%a /run/new`, "app:app:600")
}

func testHosts(t *testing.T, h host) {
	const want = `{"name":"db","addresses":["10.0.0.2"],"aliases":["sql"]}`
	sh(t, `echo 127.0.0.1 localhost $(hostname) >/etc/hosts`)
	resourcetest.Run(t, h.Get("hosts"), resourcetest.Case{
		ID:       "db",
		Want:     want,
		Other:    `{"name":"db","addresses":["10.0.0.3","FD00:0::1"]}`,
		Absent:   `{"name":"db","ensure":"absent"}`,
		Snapshot: contents("/etc/hosts"),
		Invalid:  map[string]string{`{"name":"db","addresses":["10.0.0"]}`: "not an IP address"},
	})

	sh(t, `echo 10.0.0.1 web db >>/etc/hosts`)
	h.Install(t, "hosts", "x", want)
	expect(t, `echo $(getent -s files hosts db web)`, "10.0.0.2 db sql 10.0.0.1 web")
}

func testSSHKeys(t *testing.T, h host) {
	const tools = `export LD_LIBRARY_PATH=$(echo /opt/usr/lib/*-linux-*) PATH=$PATH:/opt/usr/bin; `
	const login = tools + `ssh -q -i /run/a -o BatchMode=yes -o StrictHostKeyChecking=no -o KexAlgorithms=curve25519-sha256 \
		-o ProxyCommand='/opt/usr/sbin/sshd -i -f /dev/null -h /run/b' app@guest true || echo refused`
	a := sh(t, tools+`ssh-keygen -q -t ed25519 -N '' -f /run/a; cat /run/a.pub`)
	b := sh(t, tools+`ssh-keygen -q -t ecdsa -N '' -f /run/b; cat /run/b.pub`)
	want := func(key string) string { return fmt.Sprintf(`{"user":"app","keys":[%q]}`, key) }
	installed := h.Install(t, "sshkeys", "x", want(`restrict,command="echo \"a, b\"" `+a))
	t.Run("sshd reads a line that is declared before its blocks", func(t *testing.T) {
		sh(t, `printf '#PasswordAuthentication yes\nMatch User backup\nPasswordAuthentication no\n' >/run/sshd_config`)
		h.Install(t, "lines", "x",
			`{"path":"/run/sshd_config","match":"^#?PasswordAuthentication ","line":"PasswordAuthentication no","before":"^Match "}`)
		expect(t, tools+`/opt/usr/sbin/sshd -T -f /run/sshd_config -h /run/b | grep ^passwordauth`,
			"passwordauthentication no")
	})

	sh(t, `chmod 777 /home/app`)
	installed.Repair(t, "present")
	expect(t, login, "a, b")
	sh(t, `chmod -R a+w /home/app/.ssh`)
	installed.Repair(t, "present")
	expect(t, login, "a, b")
	for _, owner := range []string{"root", "sshd"} {
		expect(t, `chown `+owner+` /home/app/.ssh/authorized_keys; chmod 600 /home/app/.ssh/authorized_keys; `+login,
			"refused")
		h.Refuse(t, "sshkeys", want(a), "chown app")
	}

	sh(t, `chown app /home/app/.ssh/authorized_keys`)
	installed.Release(t)
	expect(t, login, "refused")
	resourcetest.Run(t, h.Get("sshkeys"), resourcetest.Case{
		ID:       "app#x",
		Want:     want(a),
		Other:    want(b),
		Absent:   `{"ensure":"absent",` + want(a)[1:],
		Snapshot: contents("/home/app/.ssh/authorized_keys"),
		Slow:     true,
		Invalid: map[string]string{
			want(a[:60]):              "not a complete",
			want(a + "\n" + b):        "line break",
			want("from=x " + a):       "double quotes",
			want(sh(t, "cat /run/a")): "private key",
		},
	})

	h.Refuse(t, "sshkeys", fmt.Sprintf(`{"user":"gone","keys":[%q]}`, a), "does not exist")
	sh(t, `touch /root/.ssh/authorized_keys`)
	for _, attack := range []string{"ln -sf /root/.ssh/authorized_keys .ssh/", "rm -r .ssh; ln -s /root/.ssh .ssh"} {
		sh(t, `cd /home/app; setpriv --reuid app sh -ec '`+attack+`'`)
		h.Refuse(t, "sshkeys", want(a), "unsafe path")
	}

	expect(t, `cat /root/.ssh/authorized_keys`, "")
}
