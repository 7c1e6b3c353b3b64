//go:build lab

package main

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/lab/hypervisor"
)

// lxd is a private LXD in the namespaces of a hypervisor, whose network its containers use.
type lxd struct {
	t      *testing.T
	h      *hypervisor.Hypervisor
	dir    string
	driver string // a program that runs the example for this LXD
}

func newLXD(t *testing.T) *lxd {
	if _, err := exec.LookPath("lxd"); err != nil {
		guest.Skip(t, "lxd is not installed: run scripts/setup-lab lxd lxd-client")
	}

	dir, err := os.MkdirTemp("", "lxd") // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	example, _ := filepath.Abs(repository + "/examples/drivers/lxd") // running it reports a failure
	l := &lxd{t: t, h: hypervisor.New(t), dir: dir, driver: dir + "/drivers/lxd"}
	l.sh(`chmod 711 .; mkdir drivers
		printf '#!/bin/sh\nLXD_DIR=%s exec /usr/bin/python3 -IS %s "$@"\n' "$LXD_DIR" ` + example + ` >drivers/lxd; chmod 755 drivers/lxd
		for group in /sys/fs/cgroup/*/cgroup.procs; do echo 0 >$group; done
		nsenter -t 1 --net --cgroup lxd >log 2>&1 &
		lxd waitready --timeout 300
		lxc storage create default dir
		lxc profile device add default root disk path=/ pool=default
		lxc profile device add default eth0 nic nictype=bridged parent=virbr0 name=eth0
		lxc profile set default security.privileged true`)
	return l
}

func (l *lxd) try(script string) (string, error) {
	return l.h.Run(l.t.Context(), `cd "$0"; export LXD_DIR=$0 LXD_CONF=$0/client; `+script, l.dir)
}

func (l *lxd) sh(script string) string {
	l.t.Helper()
	out, err := l.try(script)
	if err != nil {
		log, _ := os.ReadFile(l.dir + "/log")
		l.t.Fatalf("%s: %v\n%s", script, err, log)
	}

	return out
}

// addImage imports the directory rootfs, which a script creates.
func (l *lxd) addImage(alias, script string) {
	l.sh(script + `
		printf 'architecture: %s\ncreation_date: 1\n' "$(uname -m)" >metadata.yaml
		tar -cf image.tar metadata.yaml rootfs; lxc image import image.tar --alias ` + alias + `; rm image.tar`)
}

func TestLXDExamplePassesTheChecksOfDrivers(t *testing.T) {
	t.Parallel()
	testenv.RequireLong(t)

	l := newLXD(t)
	l.addImage("busybox", `mkdir -p rootfs/bin rootfs/sbin rootfs/dev rootfs/proc rootfs/sys rootfs/etc; cp /bin/busybox rootfs/bin
		printf '#!/bin/busybox sh\ntrap exit PWR\nbusybox sleep 9999 & wait\n' >rootfs/sbin/init; chmod +x rootfs/sbin/init`)
	check := testenv.Programs(t) + "/muster platform test " + l.driver + " --image "
	if out, err := l.try(check + "missing"); err == nil || !strings.Contains(out, "image: LXD has no image") {
		t.Errorf("with a missing image: %v\n%s", err, out)
	}

	out := l.sh(check + "busybox")
	t.Log(out)
	if !strings.Contains(out, "ok  cuts") || l.sh("lxc list -f csv") != "" {
		t.Errorf("the checks are incomplete, or containers are left:\n%s", l.sh("lxc list"))
	}
}

func TestLXDContainerBecomesReadyWhenTheLeaderDiesInCreate(t *testing.T) {
	t.Parallel()
	testenv.RequireLong(t)

	l := newLXD(t)
	r := newRigOn(t, l.h, 3, "--driver-dir", filepath.Dir(l.driver))
	r.must(hypervisor.Image{
		Repository: repository,
		Packages:   checkers(),
		Files: map[string]string{
			"/etc/cloud/cloud.cfg.d/99.cfg": "network: {config: disabled}",
		},
	}.Write(t.Context(), l.dir+"/debian.img"))

	l.addImage("debian", "mkdir rootfs; mount -o loop debian.img rootfs")
	r.sh(r.documented("integrations/plugins.md", "platform create") + "muster machine provision web1 --detach")
	containers := func() []string { return strings.Fields(l.sh("lxc list -f csv -c n")) }
	leader, err := r.site.Leader(t.Context())
	r.must(err)
	r.must(poll.Wait(t.Context(), "a container", timeout, func(context.Context) (bool, error) {
		return len(containers()) > 0, nil
	}))
	r.site.Nodes[leader].Kill()
	t.Log("the leader was killed at", l.sh("lxc list -f csv -c ns"))
	r.must(r.site.Nodes[leader].Start())
	r.until("muster host show web1 -o wide", "READY")
	if all := containers(); len(all) != 1 {
		t.Errorf("the containers are %v", all)
	}

	t.Log(r.sh(`muster machine stop web1; muster machine start web1; muster host timeline web1
		muster platform machines containers; muster machine destroy web1 --yes --detach`, "used"))
	r.until(idle)
	if all := containers(); len(all) > 0 {
		t.Errorf("%v are left", all)
	}
}
