//go:build lab

package machine

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
)

// builtSite runs a Python program from a checkout. Its placeholders are the revision, the virtualenv's path, more
// attributes of the checkout, the build step, and the role's applications.
const builtSite = `
site: shop
applications:
  shop:
    defaults: {version: %s}
    users: [{name: shop, system: true}]
    files:
      - path: /etc/systemd/system/shop.service
        content: |
          [Service]
          User=shop
          ExecStart=%s/bin/python /srv/shop/shop.py
          [Install]
          WantedBy=multi-user.target
    git: [{path: /srv/shop, url: /opt/origin, revision: "${version}", %s}]
    %s
    services: [shop]
roles:
  web: {hosts: "*", applications: [%s]}
`

// publishReleases creates a repository in which v3 requires a package that doesn't exist, and v4 crashes.
const publishReleases = `mkdir /opt/origin; cd /opt/origin; git init -q
release() {
	printf '%s\n' --no-index '--find-links /opt' $2 >requirements.txt
	cat >shop.py <<END
import socket, $3
server = socket.create_server(("", 9000))
while True:
    with server.accept()[0] as client:
        client.sendall(b"$1")
END
	git add .; git -c user.name=test -c user.email=test@example.org commit -qm $1; git tag $1
}
release v1 cart cart; release v2 tax tax; release v3 missing missing; release v4 cart typo`

const (
	builtVersion = "bash -c 'cat </dev/tcp/127.0.0.1/9000'"

	// buildCommand removes the old packages first, as npm ci does, so the old code needs another build after a failure.
	buildCommand = `commands: [{name: build, directory: /srv/shop, run: "[ -e /opt/shop ] || python3 -m venv /opt/shop; ` +
		`rm -rf /opt/shop/built /opt/shop/lib/*/*/cart* /opt/shop/lib/*/*/tax*; ` +
		`/opt/shop/bin/pip install -qr requirements.txt; cp requirements.txt /opt/shop/built"`
)

// builtShop is a way to build builtSite.
type builtShop struct {
	*rig
	virtualenv, checkout, build string
}

func startWithPython(t *testing.T) *rig {
	r := startNode(t)
	r.guest = guest.Boot(t, guest.Options{Network: r.net, Hostname: host, Packages: []string{"git", "python3-venv"}})
	r.enrollHost()
	for _, name := range []string{"cart", "tax"} {
		wheel := testenv.Wheel(t, r.dir, name)
		r.guest.Put(t, wheel, "/opt/"+filepath.Base(wheel), 0o644)
	}

	r.sh(publishReleases)
	return r
}

// release writes the site, and returns the arguments that apply it.
func (s builtShop) release(version string) []string {
	s.local("site/muster.yaml", fmt.Sprintf(builtSite, version, s.virtualenv, s.checkout, s.build, "shop"))
	return []string{"apply", "site", "--yes"}
}

// testReleases installs v1, upgrades to v2, and expects v2 to survive the bad releases.
func (s builtShop) testReleases() {
	for _, version := range []string{"v1", "v2"} {
		s.muster(s.release(version)...)
		s.expect(builtVersion, version)
	}

	run := s.sh(shopRun)
	s.failsOnHost(s.release("v3"), "undone: the build failed", "No matching distribution")
	s.expect(shopRun, run)
	s.expect("git -C /srv/shop describe --tags; /opt/shop*/bin/python -c 'import tax'; "+builtVersion, "v2\nv2")

	s.failsOnHost(s.release("v4"), "undone: shop.service", "the old version is running again")
	s.expect(builtVersion, "v2")
	s.muster(s.release("v2")...)
	s.waitMuster([]string{"host", "list"}, "in-sync")
}

func (s builtShop) testUninstallation() {
	s.local("site/muster.yaml", fmt.Sprintf(builtSite, "v2", s.virtualenv, s.checkout, s.build, ""))
	s.muster("apply", "site", "--yes")
	s.sh("test ! -e /srv/shop; ! systemctl is-active shop")
}

func TestReleaseIsBuiltByANotifiedCommand(t *testing.T) {
	s := builtShop{startWithPython(t), "/opt/shop", "notify: run build", buildCommand + "}]"}
	s.testReleases()

	// Editing the script also releases the old command, which the rollback needs.
	edited := s
	edited.build = strings.Replace(s.build, "pip install", "pip misspelled", 1)
	run := s.sh(shopRun)
	s.failsOnHost(edited.release("v1"), "undone: the build failed")
	s.expect("cd /opt/shop; bin/python -c 'import tax'; "+shopRun, run)
	s.testUninstallation()
}

func TestReleaseIsBuiltByACommandWithACheck(t *testing.T) {
	s := builtShop{startWithPython(t), "/opt/shop", "", buildCommand + ", check: cmp requirements.txt /opt/shop/built}]"}
	s.testReleases()
	s.testUninstallation()
}

func TestReleaseRestartsOnlyTheInstanceThatChanged(t *testing.T) {
	r := start(t)
	r.write("/etc/systemd/system/w@.service", "[Service]\nExecStart=/bin/sh -c 'echo %i $(cat /etc/w/%i) >>/run/started; "+
		"exec sleep infinity'\n[Install]\nWantedBy=multi-user.target\n")
	for _, value := range []string{"1", "2"} {
		r.local("site/muster.yaml", `
site: workers
settings: {workers: {a: 1, b: `+value+`, c: 1}}
applications:
  workers:
    files: [{path: "/etc/w/${item.key}", each: "${workers}", content: "${item.value}", notify: "restart w@${item.key}"}]
    services: [{name: "w@${item.key}", each: "${workers}"}]
roles:
  all: {hosts: "*", applications: [workers]}
`)
		r.muster("apply", "site", "--yes")
	}

	r.expect("sort /run/started", "a 1\nb 1\nb 2\nc 1")
}
