//go:build lab

package system

import (
	"testing"

	"github.com/muster-hq/muster/agent/sys"
)

func TestEntryWithOctalEscapesIsFound(t *testing.T) {
	if !inNamespace(t) {
		return
	}

	const entry = `tmpfs /run/R\046D\303\251 tmpfs defaults 0 0`
	sh(t, `printf '%s\n' '`+entry+`' >/etc/fstab`)
	newHost(t, sys.Options{}).Install(t, "mounts", "x", `{"path":"/run/R&Dé","device":"tmpfs","fstype":"tmpfs"}`)
	expect(t, `cat /etc/fstab; findmnt -sno TARGET`, entry+"\n/run/R&Dé")
}

func TestEntryThatNamesTheMountPointThroughALinkIsReplaced(t *testing.T) {
	if !inNamespace(t) {
		return
	}

	sh(t, `mkdir -p /run/srv/data /run/user; ln -s srv/data /run/data; ln -s /run/srv/data /run/user/data; chown -hR 70 /run/user`)
	h := newHost(t, sys.Options{})
	for _, paths := range [][2]string{{"/run/data/x", "/run/srv/data/x"}, {"/run/srv/data/y", "/run/data/y"}} {
		entry := "tmpfs " + paths[0] + " tmpfs defaults 0 0"
		sh(t, `echo `+entry+` >/etc/fstab`)
		installed := h.Install(t, "mounts", "x", `{"path":"`+paths[1]+`","device":"tmpfs","fstype":"tmpfs","options":"nodev"}`)
		expect(t, `findmnt -sno OPTIONS`, "nodev")
		installed.Release(t)
		expect(t, `cat /etc/fstab`, entry)
	}

	// The user decides where this link leads.
	h.Install(t, "mounts", "x", `{"path":"/run/user/data/y","ensure":"absent"}`)
	expect(t, `findmnt -sno TARGET`, "/run/srv/data/y")
}

func TestRemovedAuthorityIsNotTrustedEvenIfItWasTheOnlyOne(t *testing.T) {
	if !inNamespace(t) {
		return
	}

	sh(t, `mount -t tmpfs -o mode=755 none /usr/local/share; mkdir -p /usr/local/share/ca-certificates /etc/ssl/certs
		touch /etc/ssl/openssl.cnf; echo '!mozilla/unwanted.crt' >/etc/ca-certificates.conf`)
	const verify = `openssl verify /run/a.crt >/dev/null 2>&1 || echo refused`
	h := newHost(t, sys.Options{})
	a := newAuthority(t, "a")
	installed := h.Install(t, "certificates", "x", a)
	expect(t, verify, "")
	installed.Release(t)
	expect(t, verify+`; cat /etc/ssl/certs/ca-certificates.crt`, "refused")

	h.Install(t, "certificates", "x", a)
	h.Install(t, "certificates", "y", newAuthority(t, "b"))
	sh(t, `mount --bind /bin/true /usr/sbin/update-ca-certificates`)
	h.Refuse(t, "certificates", absent, "still has the certificate")
	h.Refuse(t, "certificates", absent, "still has the certificate")
}

func TestProcIsRemountedWhateverItsSourceAndGetsItsOptionsBack(t *testing.T) {
	if !inNamespace(t) {
		return
	}

	const proc, state = `{"path":"/proc","device":"none","fstype":"proc","options":`, `findmnt -no SOURCE,OPTIONS /proc`
	sh(t, `mount -t proc proc /proc`) // the machine's own instance must not change
	h := newHost(t, sys.Options{})
	found := sh(t, state)
	installed := h.Install(t, "mounts", "x", proc+`"hidepid=2,gid=5,nodiratime"}`)
	sh(t, `mount -o remount,hidepid=1 /proc`)
	installed.Repair(t, "options")
	expect(t, `findmnt -no FS-OPTIONS /proc | tail -1`, "rw,gid=5,hidepid=invisible")
	h.Install(t, "mounts", "x", proc+`"hidepid=1"}`)
	expect(t, `findmnt -no OPTIONS /proc | tail -1`, "rw,relatime,hidepid=noaccess")
	installed.Release(t)
	expect(t, state, found)
}

func TestOptionThatRemountIgnoresOrKeepsIsReported(t *testing.T) {
	if !inNamespace(t) {
		return
	}

	const tmpfs = `{"path":"/run/a","device":"tmpfs","fstype":"tmpfs","options":`
	sh(t, `mkdir /run/a; mount -t tmpfs tmpfs /run/a`)
	h := newHost(t, sys.Options{})
	h.Refuse(t, "mounts", tmpfs+`"mode=0700"}`, "still mounted with mode=1777")
	expect(t, `findmnt -sno OPTIONS /run/a`, "mode=0700")
	found, err := mounts{}.Current(t.Context(), "/run/a")
	h.Install(t, "mounts", "x", tmpfs+`"nr_inodes=99"}`)
	if now, _ := (mounts{}).Current(t.Context(), "/run/a"); err != nil ||
		len(leftoverOptions([]string{sh(t, "cat /etc/fstab")}, found, now)) != 1 {
		t.Errorf("nr_inodes does not count as kept in %q after %q (%v)", now, found, err)
	}
}

func TestMountBelowDirectoryOfUserFollowsNoLink(t *testing.T) {
	if !inNamespace(t) {
		return
	}

	const data = `{"path":"/run/db/15/data","device":"/run/image","fstype":"ext4","options":"loop,`
	sh(t, `mkfs.ext4 -q /run/image 8M; mkdir -p /run/db /run/private; mount -t tmpfs none /run/private; ln -s ../private /run/db/link; chown -hR 70 /run/db`)
	h := newHost(t, sys.Options{})
	installed := h.Install(t, "mounts", "x", data+`noexec"}`)
	h.Install(t, "mounts", "x", data+`nodev"}`)
	expect(t, `findmnt -no VFS-OPTIONS /run/db/15/data; findmnt -lno TARGET -t ext4 | grep ^/run/db`,
		"rw,nodev,relatime\n/run/db/15/data")
	m, err := sys.New(sys.Options{})
	if err == nil {
		err = m.Chown("/run/db/15/data", 70, 70)
	}

	if err != nil {
		t.Errorf("the top of the file system cannot be given to the user: %v", err)
	}

	installed.Release(t)
	h.Install(t, "mounts", "x", `{"path":"/run/db/bound","device":"/run/private","options":"bind,ro"}`).Release(t)
	h.Refuse(t, "mounts", `{"path":"/run/db/link","device":"tmpfs","fstype":"tmpfs","options":"ro"}`, "unsafe path")
	h.Refuse(t, "mounts", `{"path":"/run/db/link/a","device":"tmpfs","fstype":"tmpfs"}`, "unsafe path")
	h.Refuse(t, "mounts", `{"path":"/run/db/link","ensure":"absent"}`, "stays mounted")
	expect(t, `findmnt -lno TARGET | grep ^/run/ | tail -1; touch /run/private/a; ls /run/private`, "/run/private\na")
}

func TestParameterThatAnotherFileSetsAtBootIsReported(t *testing.T) {
	if !inNamespace(t) {
		return
	}

	const key = `{"key":"net.none.a.b","apply":false,`
	sh(t, `mkdir /etc/sysctl.d /run/sysctl.d; cd /etc/sysctl.d; echo net/none/a/b=1 | tee ../sysctl.conf >60-old.conf; ln -s ../sysctl.conf 99-sysctl.conf`)
	h := newHost(t, sys.Options{})
	h.Refuse(t, "sysctl", key+`"ensure":"absent"}`, "/etc/sysctl.d/60-old.conf sets it")
	h.Install(t, "sysctl", "x", key+`"value":"2"}`)
	sh(t, `rm /etc/sysctl.d/60-old.conf; echo '-net.none.*.b = 3' >/run/sysctl.d/a.conf; echo net.none.a.b=3 >/run/sysctl.d/zzz.conf`)
	h.Refuse(t, "sysctl", key+`"value":"2"}`, "/run/sysctl.d/zzz.conf sets another value")
	sh(t, `ln -s /dev/null /etc/sysctl.d/zzz.conf`)
	h.Refuse(t, "sysctl", key+`"ensure":"absent"}`, "/run/sysctl.d/a.conf sets it")
	sh(t, `rm /run/sysctl.d/a.conf`)
	h.Install(t, "sysctl", "x", key+`"ensure":"absent"}`)
}

func TestWriteOnlyParameterIsNamedAsSuch(t *testing.T) {
	if !inNamespace(t) {
		return
	}

	const key = `{"key":"net.ipv4.route.flush","value":"1"`
	h := newHost(t, sys.Options{})
	h.Refuse(t, "sysctl", key+`}`, "write-only")
	h.Install(t, "sysctl", "x", key+`,"apply":false}`).Release(t)
}
