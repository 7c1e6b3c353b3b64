//go:build lab

package company

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/test/lab/guest"
)

// The environments.
const (
	staging = "Staging"
	prod    = "Prod"
)

// The values of the label tier.
const (
	tierAll        = "all"
	tierWeb        = "web"
	tierDB         = "db"
	tierOperations = "operations"
)

// hostDiskMiB is small enough for the test to fill it.
const hostDiskMiB = 1536

// kernel is the name of the package whose update requires a reboot.
const kernel = "linux-image-amd64"

// host is a machine that Muster manages.
type host struct {
	*machine
	environment string
	tier        string

	isOff bool // the test has turned it off, so it must stay down
	boots int  // since its first start
}

func (h *host) servesPages() bool { return h.tier == tierWeb || h.tier == tierAll }

// isSinglePointOfFailure reports whether Prod can't serve without the host.
func (h *host) isSinglePointOfFailure() bool { return h.tier == tierDB || h.tier == tierOperations }

// publishKernel adds a version of the kernel's package to the mirror. A guest has no kernel of its own, so the package
// is empty.
func (c *company) publishKernel(version string) {
	c.mirror.Add(c.t, guest.Deb{
		Name:    kernel,
		Version: version,
		Scripts: map[string]string{"postinst": "#!/bin/sh\nif [ -n \"$2\" ]; then touch /run/reboot-required; fi\n"},
	})
}

// enroll boots a machine, and runs the install command on it. It doesn't wait for the host's applications. The machine
// can reach the cluster only through the load balancer.
func (c *company) enroll(name, environment, tier string) *host {
	c.t.Helper()
	h := &host{machine: c.boot(name, hostDiskMiB), environment: environment, tier: tier}
	h.sh("apt-get install -qy " + kernel)
	for _, node := range c.nodes {
		h.sh("ip route add unreachable " + node.Address)
	}

	line := c.office.sh("muster token create --env " + environment + " --label tier=" + tier + " 2>/dev/null")
	h.write("/root/enroll.sh", line)
	c.logf("%s", h.sh("sh /root/enroll.sh"))
	c.hosts = append(c.hosts, h)
	c.logins.watch(h)
	return h
}

func (c *company) enrollWebHost() *host {
	c.t.Helper()
	c.lastWebHost++
	return c.enroll(fmt.Sprint("web", c.lastWebHost), prod, tierWeb)
}

// discard destroys a host's machine.
func (c *company) discard(h *host) {
	c.hosts = slices.DeleteFunc(c.hosts, func(other *host) bool { return other == h })
	c.logins.forget(h)
	h.Close()
}

// hostsIn returns the hosts that have a tier, from the oldest to the newest.
func (c *company) hostsIn(tier string) []*host {
	return slices.DeleteFunc(slices.Clone(c.hosts), func(h *host) bool { return h.tier != tier })
}

func (c *company) pick(hosts []*host) *host { return hosts[c.random.IntN(len(hosts))] }

func (c *company) powerOff(h *host) {
	c.logf("%s loses power", h.name)
	h.isOff = true
	h.Kill()
}

func (c *company) powerOn(h *host) {
	c.t.Helper()
	if h.isSinglePointOfFailure() {
		defer c.customers.excuse(shop, wiki)()
	}

	h.Start(c.t)
	c.writeNames(h.machine) // systemd-nspawn has replaced resolv.conf
	h.isOff = false
	h.boots++
	c.logf("%s has booted", h.name)
}

// tend does what has to happen while the test waits for Muster. It completes reboots, because a guest only shuts down,
// and it triggers the pending interruption. rolloutAge is how long the awaited rollout has run, or 0 without one.
func (c *company) tend(rolloutAge time.Duration) {
	c.t.Helper()
	for _, h := range c.hosts {
		if h.Down() && !h.isOff {
			c.powerOn(h)
		}
	}

	if pending := c.interruption; pending != nil && pending.isDue(rolloutAge) {
		c.interruption = nil
		pending.run()
	}
}

// waitForStatus waits until muster host list shows a host with a status.
func (c *company) waitForStatus(h *host, status string) {
	c.t.Helper()
	c.wait(h.name+" to be "+status, func() error {
		c.tend(0)
		out, err := c.office.try("muster host list name:" + h.name)
		if err == nil && !slices.Contains(strings.Fields(out), status) {
			return fmt.Errorf("it is not:\n%s", out)
		}

		return err
	})
}

func (c *company) waitUntilHostsAreOnline() {
	c.t.Helper()
	c.wait("all hosts to be online", func() error {
		c.tend(0)
		out, err := c.office.try("muster host list state:offline -o name 2>/dev/null")
		if err == nil && out != "" {
			return fmt.Errorf("these are offline: %s", out)
		}

		return err
	})
}
