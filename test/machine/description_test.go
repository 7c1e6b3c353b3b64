//go:build lab

package machine

import (
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/test/lab/guest"
)

const idleUnit = "[Service]\nExecStart=/bin/sleep infinity\nExecReload=/bin/true\n[Install]\nWantedBy=multi-user.target\n"

func TestServiceWithoutStatedAttributesIsLeftAlone(t *testing.T) {
	r := start(t)
	r.write("/etc/systemd/system/on.service", idleUnit)
	r.write("/etc/systemd/system/off.service", idleUnit)
	r.sh("systemctl enable --now on")
	r.install(`{"name":"a","services":[{"name":"on"},{"name":"off"}]}`)
	r.expect("echo $(systemctl is-enabled on off; systemctl is-active on off)", "enabled disabled active inactive")
}

func TestHandlerDoesNotStartDisabledService(t *testing.T) {
	r := start(t)
	r.write("/etc/systemd/system/off.service", idleUnit)
	r.install(`{"name":"a","services":[{"name":"off","enabled":false}],"handlers":[{"on":["_install"],
		"do":[{"action":"restart","resource":"service://off"},{"action":"reload","resource":"service://off"}]}]}`)
	r.expect("systemctl show -P ActiveEnterTimestampMonotonic off", "0")
}

func TestHomeDirectoryIsCreatedOrMovedOnlyAsDescribed(t *testing.T) {
	r := start(t)
	r.sh("useradd -m moved; echo mine > /home/moved/data; useradd -M created")
	r.install(`{"name":"a","users":[{"name":"none","createHome":false},{"name":"moved","home":"/srv/moved"},{"name":"created","home":"/srv/created"}]}`)
	r.expect("ls /home; cat /srv/moved/data; stat -c %U /srv/created", "mine\ncreated")
}

func TestDriftOfUserShowsItsHomeAndShell(t *testing.T) {
	r := start(t)
	r.install(`{"name":"a","users":[{"name":"app","fullName":"App"}]}`)
	r.sh("usermod -c Other -s /bin/dash app")
	r.waitDrift(1)
	current := r.muster("drift", "show", host, "applications/a/users/app", "-o", "jsonpath={.currentState}")
	r.contains(current, "Other", "/home/app", "/bin/dash")
}

func TestNewerVersionIsNoDriftAfterPackageUpdate(t *testing.T) {
	r := start(t)
	debs := guest.NewRepo(t)
	debs.Add(t, guest.Deb{Name: "marker", Version: "1"})
	publish := func(version string) {
		debs.Add(t, guest.Deb{Name: "demo", Version: version})
		debs.Use(t, r.guest)
		r.sh("apt-get -q update")
	}

	publish("1")
	r.install(`{"name":"a","packages":[{"name":"demo"},{"name":"marker"}]}`)
	publish("2")
	r.muster("patch", "--yes", host, "--app", "a", "--package", "demo")
	r.expect("dpkg-query -W demo", "demo\t2")
	publish("3")
	r.sh("dpkg -r marker") // makes the agent check all packages
	r.contains(r.waitDrift(1), "marker")
	r.sh("apt-get -qy install marker")
	r.waitDrift(0)
}

func TestBindMountedFileIsWritten(t *testing.T) {
	r := start(t)
	r.sh("echo a longer old text > /run/outside; touch /srv/a; mount --bind /run/outside /srv/a")
	r.install(`{"name":"a","files":[{"name":"a","path":"/srv/a","mode":"600"}]}`, "a", "new\n")
	r.expect("cat /run/outside; stat -c %a /srv/a; ls -A /srv", "new\n600\na")
}

func TestNewContentKeepsACLAndExtendedAttributes(t *testing.T) {
	r := start(t)
	r.write("/srv/a", "old")
	r.sh("echo 'a+ /srv/a - - - - user:daemon:r--' | systemd-tmpfiles --create -")
	file := filepath.Join(r.guest.Root, "srv/a")
	r.must(unix.Setxattr(file, "user.note", []byte("kept"), 0))
	attributes := func() (all string) {
		for _, name := range []string{"user.note", "system.posix_acl_access"} {
			value := make([]byte, 256)
			n, err := unix.Getxattr(file, name, value)
			r.must(err)
			all += string(value[:n])
		}

		return all
	}

	before := attributes()
	r.install(`{"name":"a","files":[{"name":"a","path":"/srv/a"}]}`, "a", "new")
	r.expect("cat /srv/a", "new")
	if after := attributes(); after != before {
		t.Errorf("the attributes are %q, and were %q", after, before)
	}
}

func TestTemplateInLatin1NeverReachesMachine(t *testing.T) {
	r := start(t)
	r.create(`{"name":"a","files":[{"name":"a","path":"/srv/a","template":{"name":"a"}}]}`, "a", "café ${_host.name}")
	r.contains(r.musterFails("app", "edit", "a", "--upload", "a="+r.local("latin1", "caf\xe9 ${_host.name}"), "--detach"),
		"UTF-8", "line 1")
	r.muster("app", "install", "a", host)
	r.expect("cat /srv/a", "café web1")
}

func TestScriptsAndNamesThatCannotWorkSayWhy(t *testing.T) {
	r := start(t)
	r.sh("mount -t tmpfs -o noexec,mode=755 none /mnt")
	for _, c := range []struct{ name, dir, script, advice string }{
		{"a", "/srv/", "#!/bin/sh\r\ntrue\r\n", "CR LF"}, {"b", "/srv/", "true\n", "#!"},
		{"c", "/mnt/", "#!/bin/sh\n", "noexec"},
	} {
		r.create(`{"name":"`+c.name+`","files":[{"name":"s","path":"`+c.dir+c.name+`","mode":"755"}],
			"handlers":[{"on":["_install"],"do":[{"action":"execute","resource":"file://s"}]}]}`, "s", c.script)
		r.contains(r.musterFails("app", "install", c.name, host), c.advice)
	}

	for resources, advice := range map[string]string{
		`"packages":[{"name":"--purge"}]`:                "use letters, digits",
		`"directories":[{"name":"d","path":"relative"}]`: "must be absolute",
	} {
		r.contains(r.musterFails("app", "create", "-f", r.local("bad.json", `{"name":"bad",`+resources+`}`)), advice)
	}
}

func TestLocalUserCannotRedirectAgentWithLinks(t *testing.T) {
	r := start(t)
	r.sh("useradd -m local; su local -c 'ln -s /etc ~/app'")
	for name, resources := range map[string]string{
		"a": `"directories":[{"name":"d","path":"/home/local/app/profile.d","owner":"local"}]`,
		"b": `"files":[{"name":"f","path":"/home/local/app/passwd","owner":"local"}]`,
	} {
		r.contains(r.musterFails("app", "install", r.create(`{"name":"`+name+`",`+resources+`}`), host), "link")
		_, _ = r.tryMuster("app", "uninstall", name, host) // may be refused, too
	}

	r.musterFails("host", "inspect", host, "/home/local/app/passwd")
	r.expect("stat -c %U /etc/profile.d /etc/passwd; grep -c ^root /etc/passwd", "root\nroot\n1")
}

func TestHugeSparseFileBlocksNoChange(t *testing.T) {
	r := start(t)
	r.sh("useradd local; mount -t tmpfs -o mode=755 none /mnt")
	r.install(`{"name":"a","files":[{"name":"a","path":"/mnt/a","owner":"local"}]}`, "a", "text")
	r.sh("su local -c 'truncate -s 15T /mnt/a'")
	r.waitDrift(1)
	r.muster("host", "reapply", host, "a", "a")
	r.expect("stat -c %s /mnt/a", "4")
}
