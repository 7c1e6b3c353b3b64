//go:build lab

package company

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"

	"github.com/muster-hq/muster/test/site"
)

const (
	firstVersion = "1.0.0"
	nextVersion  = "1.1.0"
)

// nodeConfig is the configuration from docs/guides/install-cluster.md. Its arguments are the node's name and the load
// balancer's address.
const nodeConfig = `name: %[1]s
advertise: %[1]s.example.com
data: /var/lib/muster
http-cert: /etc/muster/api.crt
http-key: /etc/muster/api.key
bootstrap-expect: 3
join: n1.example.com:8001,n2.example.com:8001,n3.example.com:8001
token-file: /etc/muster/join-secret
admin-password-file: /etc/muster/admin-password
public-url: https://muster.example.com/api
public-bus-url: amqps://muster.example.com:443
trusted-proxies: %[2]s
`

const balancerConfig = `NODE1=n1.example.com
NODE2=n2.example.com
NODE3=n3.example.com
NODE_CA=/etc/haproxy/api.crt
CERTIFICATE=/etc/haproxy/muster.pem
`

// buildPackage returns the path of the Debian package muster with a version, built from today's source.
func (c *company) buildPackage(version string) string {
	dir := c.t.TempDir()
	build := exec.Command("go", "build", "-trimpath", "-tags", "nomsgpack",
		"-ldflags", "-s -w -X main.version="+version, "-o", dir, "../../cmd/muster", "../../cmd/muster-agent")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		c.t.Fatalf("go build: %v\n%s", err, out)
	}

	c.must(site.Pack(c.t.Context(), "../..", version, dir+"/dist", dir+"/muster", dir+"/muster-agent"))
	return filepath.Join(dir, "dist", fmt.Sprintf("muster_%s_%s.deb", version, runtime.GOARCH))
}

func (m *machine) installPackage(file string) {
	m.t.Helper()
	m.Put(m.t, file, "/root/muster.deb", 0o644)
	m.sh("apt-get install -qy /root/muster.deb")
}

// installCluster follows docs/guides/install-cluster.md, and logs the administrator in at the office.
func (c *company) installCluster() {
	balancer := c.boot("muster", 0)
	for _, name := range []string{"n1", "n2", "n3"} {
		c.nodes = append(c.nodes, c.boot(name, 0))
	}

	c.office = c.boot("office", 0)
	file := c.buildPackage(firstVersion)
	c.sh("openssl rand -hex 32 >join-secret; openssl rand -hex 16 >admin-password; cat api.crt api.key >muster.pem")
	for _, node := range c.nodes {
		c.writeNames(node)
		node.installPackage(file)
		for _, name := range []string{"api.crt", "api.key", "join-secret", "admin-password"} {
			node.Put(c.t, c.path(name), "/etc/muster/"+name, 0o640)
			node.sh("chgrp muster /etc/muster/" + name)
		}

		node.write("/etc/muster/server.yaml", fmt.Sprintf(nodeConfig, node.name, balancer.Address))
		node.sh("systemctl enable --now --no-block muster")
	}

	c.writeNames(balancer)
	balancer.sh("apt-get install -qy haproxy")
	balancer.Put(c.t, "../../deploy/haproxy/haproxy.cfg", "/etc/haproxy/haproxy.cfg", 0o644)
	balancer.Put(c.t, c.path("api.crt"), "/etc/haproxy/api.crt", 0o644)
	balancer.Put(c.t, c.path("muster.pem"), "/etc/haproxy/muster.pem", 0o600)
	balancer.write("/etc/default/haproxy", balancerConfig)
	balancer.sh("systemctl restart haproxy")

	c.office.installPackage(file)
	c.office.Put(c.t, c.path("admin-password"), "/root/admin-password", 0o600)
	c.wait("the cluster to form", func() error {
		_, err := c.office.try("muster login --server https://muster.example.com --user admin " +
			"--password-file /root/admin-password")
		return err
	})
	c.waitForHealthyCluster()
	c.office.sh("muster org create acme; muster env create Staging; muster env create Prod")
}

func (c *company) waitForHealthyCluster() {
	c.t.Helper()
	c.wait("a cluster that may lose a node", func() error {
		status, err := c.office.try("muster cluster status")
		if err == nil && !regexp.MustCompile(`(?m)^MAY LOSE +1$`).MatchString(status) {
			return errors.New(status)
		}

		return err
	})
}

func (c *company) findLeader() *machine {
	c.t.Helper()
	status := c.office.sh("muster cluster status")
	for _, node := range c.nodes {
		if regexp.MustCompile(`(?m)^LEADER +` + node.name + `$`).MatchString(status) {
			return node
		}
	}

	c.t.Fatalf("the cluster has no leader:\n%s", status)
	return nil
}

// checkNodes fails the test if a node has recovered from a panic.
func (c *company) checkNodes() {
	for _, node := range c.nodes {
		if !node.Down() {
			site.CheckPanics(c.t, node.sh("journalctl -u muster -o cat"))
		}
	}
}
