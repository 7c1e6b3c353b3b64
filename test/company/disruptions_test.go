//go:build lab

package company

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// interruption is something that happens while the test waits for Muster.
type interruption struct {
	isDue func(rolloutAge time.Duration) bool
	run   func()
}

// duringRollout delivers a change, and calls interrupt at a random moment of a rollout. A release takes about 12
// seconds for each host, so that moment can be in Staging or in Prod. After shorter rollouts, interrupt follows them.
func (c *company) duringRollout(change, interrupt func()) {
	delay := time.Duration(c.random.Int64N(int64(24 * time.Second)))
	c.interruption = &interruption{
		isDue: func(rolloutAge time.Duration) bool { return rolloutAge > delay },
		run:   interrupt,
	}

	change()
	if c.interruption != nil {
		c.interruption = nil
		interrupt()
	}
}

func (c *company) addWebHost(change func()) {
	h := c.enrollWebHost()
	change()
	c.waitForStatus(h, "in-sync")
	c.waitUntilBalanced()
}

// waitUntilBalanced waits until the balancer uses exactly the web hosts.
func (c *company) waitUntilBalanced() {
	c.t.Helper()
	var want []string
	for _, h := range c.hostsIn(tierWeb) {
		want = append(want, fmt.Sprintf("Prod:%s,UP,%s:8080", h.name, h.Address))
	}

	slices.Sort(want)
	balancer := c.hostsIn(tierOperations)[0]
	c.wait("the balancer to use the web hosts", func() error {
		// The columns have a server's name, its state and its address. The statistics show no address.
		got, err := balancer.try(`curl -fsS 'localhost:8404/stats;csv' | grep ^servers,Prod | cut -d, -f2,18 | sort |
			while IFS=, read -r name state; do
				echo "$name,$state,$(awk -v name="$name" '$2 == name {print $3}' /etc/haproxy/haproxy.cfg)"
			done`)
		if err == nil && !slices.Equal(strings.Fields(got), want) {
			return fmt.Errorf("it has %q, want %q", got, want)
		}

		return err
	})
}

func (c *company) retireWebHost(change func()) {
	// Prod keeps two web hosts, so that it survives the other events.
	if len(c.hostsIn(tierWeb)) < 3 {
		c.addWebHost(func() {})
	}

	h := c.pick(c.hostsIn(tierWeb))
	c.duringRollout(change, func() {
		c.expect(c.run("muster host retire "+h.name+" --yes"), succeeded)
		h.sh("test ! -e /etc/shop.env; test ! -e /etc/wiki.env")
		c.discard(h)
	})
	c.waitUntilBalanced()
}

// rebuildWebHost loses a machine, and replaces it with one of the same name.
func (c *company) rebuildWebHost(change func()) {
	lost := c.pick(c.hostsIn(tierWeb))
	c.powerOff(lost)
	c.waitForStatus(lost, "offline")
	change()

	c.expect(c.run("muster host retire "+lost.name+" --skip-cleanup --yes"), succeeded)
	c.discard(lost)
	c.waitForStatus(c.enroll(lost.name, prod, tierWeb), "in-sync")
	c.checkChange(prod, c.applied)
	c.waitUntilBalanced()
}

// missReleases expects a host to catch up without anyone's help.
func (c *company) missReleases(change func()) {
	h := c.pick(c.hostsIn(tierWeb))
	c.powerOff(h)
	c.waitForStatus(h, "offline")
	change()
	c.releaseWithMigration()

	c.powerOn(h)
	c.waitForStatus(h, "in-sync")
	c.checkChange(prod, c.applied)
	c.waitUntilBalanced()
}

// editAllHosts makes an edit that restarts a service on every host, together with a release. It returns a function that
// reports whether a host has started to apply them.
func (c *company) editAllHosts() (hasStarted func(*host) bool) {
	c.publish(release{hasNewLibraries: true})
	version := c.declared()[shop]
	pattern := "^/" + version + "$"
	c.inSite("sed -i '/^  node_exporter_flags:/d' muster.yaml")
	c.edit("muster.yaml", "  acme_email:",
		"  node_exporter_flags: {collector.filesystem.mount-points-exclude: '"+pattern+"'}\n  acme_email:")

	return func(h *host) bool {
		if h.servesPages() {
			return h.read("/srv/shop/VERSION") == version
		}

		return strings.Contains(h.read("/etc/default/prometheus-node-exporter"), "/"+version)
	}
}

func (c *company) losePower() {
	h := c.pick(c.hosts)
	hasStarted := c.editAllHosts()
	c.interruption = &interruption{
		isDue: func(time.Duration) bool { return hasStarted(h) },
		run: func() {
			c.powerOff(h)
			c.powerOn(h)
		},
	}

	c.deliverDespiteInterruption()
}

func (c *company) fillDisk() {
	h := c.pick(c.hosts)
	if h.isSinglePointOfFailure() {
		defer c.customers.excuse(shop, wiki)()
	}

	c.logf("The disk of %s fills up", h.name)
	h.sh("! cat /dev/zero >/root/filler")

	// Depending on what the agent can't write, its change either fails or waits. Both must show the cause.
	c.interruption = &interruption{
		isDue: func(time.Duration) bool {
			out, _ := c.office.try("muster host show " + h.name) // an error means that it isn't due yet
			return strings.Contains(strings.ToLower(out), "no space left")
		},
		run: func() {
			c.intervene("free space on the disk")
			h.sh("rm /root/filler")
		},
	}

	c.editAllHosts()
	c.deliverDespiteInterruption()
}

// deliverDespiteInterruption is like deliver, but repeats a step that fails. The pending interruption must happen.
func (c *company) deliverDespiteInterruption() {
	c.t.Helper()
	c.push("Change all hosts")
	c.persist(c.pull(), c.pullAgain)
	c.persist(c.promote(), c.promoteAgain)
	if c.interruption != nil {
		c.t.Fatal("the change was never interrupted")
	}
}

// loseMirror expects Muster to retry the download by itself.
func (c *company) loseMirror() {
	c.isMirrorDown.Store(true)
	c.edit("muster.yaml", "  acme_email:", "  base_packages: [rsync]\n  acme_email:")
	c.push("Install rsync")
	c.expect(c.pull(), failed, "rsync")

	c.isMirrorDown.Store(false)
	c.wait("the timer to report success", func() error {
		if r := c.pull(); r.status != succeeded {
			return fmt.Errorf("its apply has exited with status %d", r.status)
		}

		return nil
	})
	c.expect(c.promote(), succeeded)
	for _, h := range c.hosts {
		h.sh("rsync --version")
	}
}

// patch starts the workflows by hand, because it can't wait for their schedules.
func (c *company) patch() {
	const version = "2"
	c.publishKernel(version)
	boots := map[*host]int{}
	for _, h := range c.hosts {
		boots[h] = h.boots
	}

	c.expect(c.run("muster inventory run updates -l '*'"), succeeded)
	c.expect(c.run("muster workflow run patch-staging"), succeeded)
	c.checkChange(staging, c.applied)
	c.expect(c.run("muster workflow run patch-prod"), succeeded)
	c.checkChange(prod, c.applied)
	for _, h := range c.hosts {
		if got := h.sh("dpkg-query -Wf '${Version}' " + kernel); got != version || h.boots != boots[h]+1 {
			c.t.Errorf("%s has kernel %s after %d reboots, want %s after one", h.name, got, h.boots-boots[h], version)
		}
	}
}

func (c *company) killLeader(change func()) {
	var leader *machine
	c.duringRollout(change, func() {
		leader = c.findLeader()
		c.logf("The leader %s loses power", leader.name)
		leader.Kill()
	})

	leader.Start(c.t)
	c.waitForHealthyCluster()
}

// replaceNode follows "Replace a node" in docs/reference/runbooks.md.
func (c *company) replaceNode(change func()) {
	node := c.nodes[c.random.IntN(len(c.nodes))]
	c.duringRollout(change, func() {
		c.logf("%s is replaced", node.name)
		node.sh(`export MUSTER_SERVER=https://n1.example.com:8000,https://n2.example.com:8000,https://n3.example.com:8000
			export MUSTER_USER=admin MUSTER_PASSWORD_FILE=/etc/muster/admin-password
			systemctl stop muster
			muster cluster token create | install -o muster -m 600 /dev/stdin /etc/muster/join-token
			mv /var/lib/muster/cluster /var/lib/muster/cluster.old
			systemctl start muster`)
	})
	c.waitForHealthyCluster()
}

// upgrade follows docs/guides/operate.md.
func (c *company) upgrade(change func()) {
	file := c.buildPackage(nextVersion)
	c.duringRollout(change, func() {
		for _, node := range c.nodes {
			c.logf("%s is upgraded", node.name)
			node.installPackage(file)
			c.waitForHealthyCluster()
		}
	})

	c.office.installPackage(file)
	c.expect(c.run("muster cluster finalize"), succeeded)
	c.expect(c.run("muster agent upgrade -l '*' --batch 20% --yes"), succeeded)
	for _, h := range c.hosts {
		h.sh("/proc/$(systemctl show -P MainPID muster-agent)/exe version | grep -F " + nextVersion)
	}
}

// restore follows "After a restore" in docs/reference/runbooks.md. After the backup, a change is delivered, and
// someone leaves with it.
func (c *company) restore(change func()) {
	// A year has many backups, and one in twenty used to stall in the load balancer.
	for range 60 {
		c.office.sh("rm -f /root/muster.backup; timeout 60 muster backup save /root/muster.backup")
	}

	c.dismiss()
	change()

	c.office.sh("systemctl stop muster-pull@company.timer muster-pull@company.service")
	c.expect(c.run("muster backup restore /root/muster.backup --yes"), succeeded)
	c.waitUntilHostsAreOnline()
	if paused := c.office.sh("muster rollout list --state paused -o name 2>/dev/null"); paused != "" {
		c.t.Fatalf("no rollout was running during the backup, but these are paused: %s", paused)
	}

	// Git has everything that came after the backup.
	c.push("Repair the hosts after the restore")
	c.office.sh("systemctl start muster-pull@company.timer")
	c.expect(c.pull(), succeeded)
	c.expect(c.promote(), succeeded)
}
