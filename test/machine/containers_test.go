//go:build lab

package machine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/test/lab/guest"
)

const (
	containerSecret = "correct-horse-battery"
	shopUnit        = "muster-container-shop"
	shopQuadlet     = "/etc/containers/systemd/" + shopUnit + ".container"
)

// containerSite has two applications with one container each. The container of blog has no health check.
const containerSite = `site: containers
applications:
  shop:
    defaults: {shop_image: "shop:1", shop_motd: hello, shop_access: ro}
    parameters: [{key: shop_password, schema: {secret: true}}, {key: login, schema: {secret: true}}]
    packages: [podman, catatonit]
    files: [{path: /etc/shop.motd, content: "${shop_motd}"}]
    containers:
      - name: shop
        image: registry.example.org/${shop_image}
        registryLogin: ${login}
        ports: ["127.0.0.1:8080:8080"]
        volumes: ["shop-data:/data:${shop_access}", "/etc/shop.motd:/www/motd:ro"]
        environment: {DATABASE_URL: "postgres://shop:${shop_password}@db/shop"}
        health: wget -qO- http://127.0.0.1:8080/
        startTimeout: 5
  blog:
    parameters: [{key: login, schema: {secret: true}}]
    containers:
      - {name: blog, image: "registry.example.org/shop:1", registryLogin: "${login}", ports: ["127.0.0.1:8081:8080"]}
roles:
  web: {hosts: "*", applications: [%s]}
`

// bootWithPodman returns a copy of the rig with a new guest that has Podman, and is enrolled under a name.
func (r *rig) bootWithPodman(name string, packages ...string) *rig {
	r.t.Helper()
	on := *r
	on.guest = guest.Boot(r.t, guest.Options{
		Network: r.net, Hostname: name, System: guest.Debian13, Containers: true,
		Packages: append(guest.RegistryPackages(), packages...),
	})
	on.guest.MayBeDegraded = true // a health check that runs too early leaves a failed unit
	token, err := r.site.EnrollToken(r.t.Context(), 1)
	r.must(err)
	on.startAgent(token)
	r.waitMuster([]string{"host", "show", name, "-o", "wide"}, "READY")
	return &on
}

// startWithRegistry returns a rig whose host has Podman, and a private registry with the image shop:1.
func startWithRegistry(t *testing.T) *rig {
	t.Helper()
	r := startNode(t).bootWithPodman(host)
	r.guest.StartRegistry(t, true)
	r.guest.PushImage(t, "shop:1", "echo one >www/index.html")
	r.setSecret("login", guest.RegistryLogin)
	r.setSecret("shop_password", containerSecret)
	return r
}

func (r *rig) setSecret(key, value string) string {
	r.t.Helper()
	cmd := r.asAdministrator("muster", "secret", "set", key, "--env", r.site.Env, "--yes")
	cmd.Stdin = strings.NewReader(value)
	out, err := cmd.CombinedOutput()
	if err != nil {
		r.t.Fatalf("set the secret %s: %v\n%s", key, err, out)
	}

	return string(out)
}

// applyContainers applies containerSite with some of its applications.
func (r *rig) applyContainers(applications string) string {
	r.t.Helper()
	r.local("site/muster.yaml", fmt.Sprintf(containerSite, applications))
	return r.muster("apply", "site", "--yes")
}

// setImage returns the arguments that change the image of the container shop.
func (r *rig) setImage(name string) []string {
	return []string{"setting", "set", "shop_image=" + name, "--env", r.site.Env, "--yes"}
}

func fetchPage(port int, path string) string {
	return fmt.Sprintf("timeout 2 busybox wget -qO- http://127.0.0.1:%d/%s", port, path)
}

func (r *rig) containerID(name string) string {
	r.t.Helper()
	return r.sh("podman container inspect --format {{.Id}} " + name)
}

// expectNoSecrets checks that neither the text, nor anything that users of the guest can read, has a secret.
func (r *rig) expectNoSecrets(text string) {
	r.t.Helper()
	text += r.sh(`cat /proc/[0-9]*/cmdline 2>/dev/null || true
		find /etc/containers /run/systemd /var/lib/muster-agent -type f -perm -o+r -exec cat {} + 2>/dev/null || true
		systemctl show 'muster-container-*'; journalctl -u muster-agent`)
	for _, secret := range []string{"correct-horse", "pull-only"} {
		if at := strings.Index(text, secret); at >= 0 {
			r.t.Errorf("a secret is shown: %.400s", text[max(0, at-200):])
		}
	}
}

// brokenImage never becomes healthy, and logs its secret.
const brokenImage = `rm bin/httpd; printf '#!/bin/sh\necho "cannot reach $DATABASE_URL"; exec sleep 1000' >bin/httpd
	chmod +x bin/httpd`

func TestUnhealthyImageIsRolledBack(t *testing.T) {
	r := startWithRegistry(t)
	r.guest.PushImage(t, "shop:broken", brokenImage)
	shown := r.applyContainers("shop")
	r.contains(shown, "container shop has an image without a digest")
	r.expect(fetchPage(8080, ""), "one")

	first := r.containerID("shop")
	r.contains(r.musterFails(r.setImage("shop:missing")...), "manifest unknown", "the container was left as it is")
	if r.containerID("shop") != first {
		t.Error("a missing image has restarted the container")
	}

	shown += r.musterFails(r.setImage("shop:broken")...)
	r.contains(shown, "the old version is running again", "not healthy within 5 seconds", "Connection refused",
		"cannot reach postgres://shop:***")
	r.expect(fetchPage(8080, ""), "one")
	r.expectNoSecrets(shown)
}

func TestContainerThatFailsStopsTheRollout(t *testing.T) {
	r := startWithRegistry(t)
	second := r.bootWithPodman("web2")
	second.guest.UseRegistry(t, r.guest)
	r.guest.PushImage(t, "shop:broken", brokenImage)
	r.guest.PushImage(t, "shop:crashing", `rm bin/httpd; printf '#!/bin/sh\necho no such table; exit 3' >bin/httpd
		chmod +x bin/httpd`)
	r.applyContainers("shop")

	untouched := second.containerID("shop")
	r.contains(r.musterFails(append(r.setImage("shop:broken"), "--batch", "1")...), "running again")
	r.contains(r.musterFails(append(r.setImage("shop:crashing"), "--batch", "1")...), "running again", "no such table")
	r.expect(fetchPage(8080, ""), "one")
	if second.containerID("shop") != untouched {
		t.Error("the rollout has reached the second host")
	}

	// The agent dies while the broken image runs, and must still know which version worked.
	r.muster("setting", "set", "shop_image=shop:broken", "--host", host, "--detach")
	r.waitSh("podman logs shop | grep -q 'cannot reach'")
	r.sh("systemctl kill --signal KILL muster-agent")
	r.waitSh(fetchPage(8080, ""))
}

func TestContainersRestartAloneAndReturnAfterAReboot(t *testing.T) {
	r := startWithRegistry(t)
	shown := r.applyContainers("shop, blog")
	r.muster("setting", "set", "shop_access=rw", "--env", r.site.Env, "--yes")
	blog := r.containerID("blog")
	shop := r.containerID("shop")
	expectRestart := func(want bool, cause string) {
		t.Helper()
		previous := shop
		shop = r.containerID("shop")
		if (shop != previous) != want || r.containerID("blog") != blog {
			t.Errorf("after %s, want a restart of shop to be %t, and none of blog", cause, want)
		}
	}

	// A tag is resolved once, even if the container restarts for another reason.
	r.guest.PushImage(t, "shop:moved", "echo moved >www/index.html")
	r.sh("podman pull -q --creds " + guest.RegistryLogin + " registry.example.org/shop:moved; " +
		"podman push -q --creds " + guest.RegistryLogin + " registry.example.org/shop:moved registry.example.org/shop:1")
	r.muster("host", "reapply", host)
	expectRestart(false, "a reapply")

	shown += r.setSecret("shop_password", "correct-horse-staple")
	expectRestart(true, "a new secret")
	r.contains(r.sh("podman exec shop env"), "DATABASE_URL=postgres://shop:correct-horse-staple@db/shop")
	r.expect(fetchPage(8080, ""), "one")

	r.muster("setting", "set", "shop_motd=welcome", "--env", r.site.Env, "--yes")
	expectRestart(true, "a change of a mounted file")
	r.expect(fetchPage(8080, "motd"), "welcome")

	digest := r.guest.PushImage(t, "shop:2", "echo two >www/index.html")
	shown += r.muster(r.setImage("shop:2@" + digest)...)
	expectRestart(true, "a new image")
	r.expect(fetchPage(8080, "")+"; "+fetchPage(8081, ""), "two\none")
	r.contains(r.muster("host", "inspect", host, "containers", "shop"), `"healthy": true`, digest)
	r.expectNoSecrets(shown)

	r.sh("podman exec shop sh -c 'echo kept >/data/file'; systemctl disable --now muster-agent docker-registry")
	r.guest.Reboot(t)
	r.waitSh(fetchPage(8080, "") + "; " + fetchPage(8081, ""))
	r.expect("podman exec shop cat /data/file", "kept")
}

func TestContainerDriftIsReportedAndCorrected(t *testing.T) {
	r := startWithRegistry(t)
	r.guest.PushImage(t, "shop:other", "echo other >www/index.html")
	r.applyContainers("shop, blog")
	other := r.sh("podman pull -q --creds " + guest.RegistryLogin + " registry.example.org/shop:other")
	const restart = "; systemctl daemon-reload; systemctl restart " + shopUnit
	const dropIn = shopQuadlet + ".d/swap.conf"
	swap := fmt.Sprintf(`mkdir -p %s.d; printf '[Container]\nImage=%s\n' >%s`, shopQuadlet, other, dropIn) + restart

	for _, drift := range []struct{ script, report string }{
		{"systemctl stop " + shopUnit, "container shop: stopped instead of running"},
		{swap, "swap.conf overrides its configuration"},
		{swap + "; rm " + dropIn, "it runs the image " + other[:12]},
		{"sed -i s/127.0.0.1:8080:/0.0.0.0:8080:/ " + shopQuadlet, ".container was edited"},
		{"chmod 644 /etc/containers/systemd/" + shopUnit + ".env", "have the mode 600"},
		{"systemctl mask --now " + shopUnit, ".service overrides its configuration"},
		{"podman kill shop", "it has exited"},
		{"nft flush ruleset", "container blog: its NAT rules are missing"},

		// The restart creates the table again, but only with the rules of shop.
		{"nft flush ruleset" + restart, "container blog: its NAT rules are missing"},
	} {
		blog := r.containerID("blog")
		r.sh(drift.script)
		r.waitMuster([]string{"drift", "list", host}, drift.report)
		r.muster("host", "reapply", host)
		r.waitDrift(0)
		r.expect(fetchPage(8080, "")+"; "+fetchPage(8081, ""), "one\none")
		if r.containerID("blog") != blog {
			t.Errorf("repairing %q has restarted blog", drift.script)
		}
	}

	// The agent corrects drift by itself. It pulls a deleted image by its digest, although the tag has moved.
	r.muster("env", "edit", r.site.Env, "--drift", "enforce", "--yes")
	r.sh("podman push -q --creds " + guest.RegistryLogin + " registry.example.org/shop:other registry.example.org/shop:1")
	for _, script := range []string{
		"nft flush ruleset",
		"systemctl stop muster-agent 'muster-container-*'; podman rmi -a; systemctl start muster-agent",
	} {
		r.sh(script)
		r.waitSh(fetchPage(8080, "") + "; " + fetchPage(8081, ""))
		r.expect(fetchPage(8080, ""), "one")
		r.waitDrift(0)
	}
}

func TestContainerThatTurnsUnhealthyIsReportedButNotRestarted(t *testing.T) {
	r := startWithRegistry(t)
	r.applyContainers("shop")
	r.muster("env", "edit", r.site.Env, "--drift", "enforce", "--yes")
	first := r.containerID("shop")

	r.sh("podman exec shop busybox rm /www/index.html")
	r.waitMuster([]string{"drift", "list", host}, "its health check exited with status 1", "404 Not Found")
	r.contains(r.musterFails("apply", "site", "--yes"), "404 Not Found")

	r.sh("podman exec shop sh -c 'echo one >/www/index.html'; podman healthcheck run shop")
	r.waitDrift(0)
	if r.containerID("shop") != first {
		t.Error("the failing health check has restarted the container")
	}
}

func TestContainerWithABadMountedFileIsRolledBack(t *testing.T) {
	r := startWithRegistry(t)
	declare := func(script string) []string {
		r.local("site/muster.yaml", fmt.Sprintf(`site: mounted
applications:
  shop:
    parameters: [{key: login, schema: {secret: true}}]
    files: [{path: /etc/shop.sh, content: %q}]
    containers:
      - name: shop
        image: registry.example.org/shop:1
        registryLogin: ${login}
        command: [sh, /start]
        volumes: ["/etc/shop.sh:/start", "shop-data:/data"]
roles: {web: {hosts: "*", applications: [shop]}}`, script))
		return []string{"apply", "site", "--yes"}
	}

	r.muster(declare("exec sleep 1000")...)
	r.failsOnHost(declare("echo unknown option; exit 2"), "unknown option", "the old version is running again")
	r.expect("podman exec shop cat /start", "exec sleep 1000")
	r.muster(declare("exec sleep 2000")...)
}

func TestContainerWithItsOwnInitIsProcessOne(t *testing.T) {
	r := startWithRegistry(t)

	// Like s6-overlay, BusyBox's init refuses to run as any other process.
	r.guest.PushImage(t, "shop:init", "ln -s bin/busybox init; echo '::once:/bin/httpd -f -p 8080 -h /etc' >etc/inittab")
	r.local("site/muster.yaml", `site: init
applications:
  shop:
    parameters: [{key: login, schema: {secret: true}}]
    containers:
      - name: shop
        image: registry.example.org/shop:init
        registryLogin: ${login}
        command: [/init]
        health: wget -qO- http://127.0.0.1:8080/inittab
roles: {web: {hosts: "*", applications: [shop]}}`)
	r.muster("apply", "site", "--yes")
	r.expect("podman exec shop cat /proc/1/comm", "init")
}

// literalContainers passes values that mean something to systemd, Quadlet, Podman or a shell.
const literalContainers = `
parameters: [{key: login, schema: {secret: true}}]
defaults:
  word: "%n $HOME \"a' b\\\nPodmanArgs=--privileged\\"
containers:
  - &container
    name: first
    image: registry.example.org/shop:1
    registryLogin: ${login}
    network: back-end
    user: "1000:100"
    volumes: ["shared:/shared:U"]
    command: [sh, -c, 'echo -n "$*" >/shared/arguments; exec httpd -f -p 8080 -h /www', sh, --privileged, "${word}"]
    environment: {A: " %n $HOME \"a' #b\\"}
    health: |
      test "$A" = ' %n $HOME "a'\'' #b\' && wget -qO- "http://first:8080/"
    quadlet: [ReadOnly=true, "[Service]", Nice=5]
  - {<<: *container, name: second}
`

func TestContainerValuesStayLiteralAndOnlyAPurgeRemovesData(t *testing.T) {
	r := startWithRegistry(t)
	edit := func(old, replacement string) []string {
		r.local("site/muster.yaml", "site: literal\n")
		r.local("site/applications/literal.yaml", strings.Replace(literalContainers, old, replacement, 1))
		return []string{"apply", "site", "--yes"}
	}

	r.muster(edit("", "")...)
	r.sh("podman pull -q --creds " + guest.RegistryLogin + " registry.example.org/shop:1; podman create --name first shop:1")
	r.contains(r.musterFails("app", "install", "literal", host), "a container with this name that Muster did not start")
	r.sh("podman rm first")
	r.muster("host", "reapply", host)
	r.expect("podman exec second cat /shared/arguments", "--privileged %n $HOME \"a' b\\\nPodmanArgs=--privileged\\")
	r.expect("podman inspect -f '{{.HostConfig.Privileged}} {{.HostConfig.ReadonlyRootfs}} {{.Config.User}}' first; "+
		"systemctl show -P Nice muster-container-first", "false true 1000:100\n5")

	first := r.containerID("first")
	r.contains(r.musterFails(edit("ReadOnly=", "RaedOnly=")...), "unsupported key 'RaedOnly'", "left as it is")
	r.muster(edit("", "")...)
	if r.containerID("first") != first {
		t.Error("an invalid line has restarted the container")
	}

	const leftovers = `podman ps -aq; podman volume ls -q; podman images -q | wc -l; podman network ls -q
		find /etc/containers /var/lib/muster-agent/notes/containers -name '*first*'; systemctl list-units -q 'muster-container-*'`
	r.muster("app", "uninstall", "literal", host, "--yes")
	r.expect(leftovers, "shared\n1\nback-end\npodman")
	r.muster("app", "install", "literal", host)
	r.muster("app", "uninstall", "literal", host, "--purge", "--yes")
	r.expect(leftovers, "0\npodman")
}

// slowImage builds localhost/slow, which has its own health check and volume, and takes a while to become healthy.
const slowImage = `mkdir /root/slow; cd /root/slow; cat >Containerfile <<END
FROM registry.example.org/shop:1
VOLUME /db/data
HEALTHCHECK --retries=1 CMD ["wget", "-qO-", "http://127.0.0.1:8080/"]
CMD ["sh", "-c", "sleep 4; busybox mkdir -p /db/data; echo start >>/db/data/log; exec httpd -f -p 8080 -h /www"]
END
podman build -q --format docker --creds ` + guest.RegistryLogin + ` -t localhost/slow .`

func TestContainerKeepsItsDataAndSparesHandMadeOnes(t *testing.T) {
	r := startWithRegistry(t)
	r.sh(slowImage)
	r.sh("podman create --name db localhost/slow; podman create --name old localhost/slow")
	r.muster("host", "observe", host)
	r.local("site/muster.yaml", `site: slow
applications:
  db: {containers: [{name: db, image: localhost/slow, volumes: ["db:/db"]}, {name: old, ensure: absent}]}
roles: {db: {hosts: "*", applications: [db]}}`)
	r.muster("apply", "site", "--yes")

	const conflict = "the machine has a container with this name that Muster did not start"
	r.waitMuster([]string{"drift", "list", host}, "container db: "+conflict, "container old: "+conflict)
	r.expect("podman rm db; podman ps -a --format {{.Names}}; find /etc/containers -name 'muster-*'", "db\nold")

	r.contains(r.musterFails("host", "manage", host, "--yes"), "container old", conflict)
	r.sh("podman rm old; systemctl stop muster-container-db")
	r.muster("host", "reapply", host)
	r.expect("podman exec db cat /db/data/log", "start\nstart")
	r.contains(r.muster("host", "inspect", host, "containers", "db"), `"healthy": true`)
}

func TestContainersAreRefusedWithAnOldPodman(t *testing.T) {
	r := start(t)
	if !strings.HasPrefix(r.sh("cat /etc/debian_version"), "12.") {
		t.Skip("this test needs Debian 12")
	}

	r.offer("podman")
	r.local("site/muster.yaml", `site: old
applications: {shop: {packages: [podman], containers: [{name: shop, image: "registry.example.org/shop:1"}]}}
roles: {web: {hosts: "*", applications: [shop]}}`)
	planned, _ := r.tryMuster("plan", "site")
	r.contains(planned, "the Podman of debian 12 is too old")

	// The agent knows which Podman is really installed.
	r.muster("setting", "set", "accepted_systems=debian 12", "--env", r.site.Env, "--yes")
	r.contains(r.musterFails("apply", "site", "--yes"), "this machine has Podman 4.3.1")
}
