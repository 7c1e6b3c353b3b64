//go:build lab

package main

import (
	"path/filepath"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/hypervisor"
)

// wantReadyWithoutAgent waits for the host web1, and then stops, starts and destroys its machine.
func (r *rig) wantReadyWithoutAgent() {
	r.t.Helper()
	r.until("muster host show web1 -o wide | grep -E 'READY|ERROR'")
	r.t.Log(r.sh(
		"muster host timeline web1; muster machine console web1 2>&1 | tail -n 30 || :; muster host show web1 -o wide",
		"reports: done", "READY", "no-agent"))
	r.until(idle)
	r.sh(`echo '{"name": "web"}' | muster app create -f -; ! muster app install web web1`, "it has no agent")
	r.sh("muster machine stop web1 --force; muster host show web1", "its machine is STOPPED")
	r.sh("muster machine start web1; muster machine show web1", "RUNNING")
	r.sh("muster machine destroy web1 --yes --detach")
	r.until(idle)
}

func TestEC2GuestWithoutAgentFailsWithItsLogAndIsReadyAfterDone(t *testing.T) {
	t.Parallel()
	r := newEC2Rig(t, 1)
	m := r.writeBox("")
	r.addHost()
	r.sh(`muster setting set provision.agent none --distribution cloud --detach
		muster distribution show cloud --download user-data > user-data
		printf '<#if broken??>\n  - echo the disk is full; exit 1\n</#if>\n' >>user-data
		muster distribution edit cloud --upload user-data=user-data --detach
		muster setting set broken yes --host web1 --detach
		muster machine provision web1 --detach`)
	r.boot(m)
	r.until("muster host show web1 -o wide | grep -E 'READY|ERROR'")
	r.sh("muster host show web1; muster machine console web1", "the first boot has failed", "the disk is full")
	r.inContainer("sync")
	r.sh("virsh -c lxc:///system destroy box; muster machine destroy web1 --yes --detach")
	r.until(idle)

	r.sh("muster setting delete broken --yes --host web1 --detach; muster machine provision web1 --detach")
	r.boot(m)
	r.wantReadyWithoutAgent()
	r.inContainer("[ ! -e /etc/muster-agent ]")
	r.wantNothingLeft(2)
}

func TestVirtualMachineWithoutAgentIsReadyAfterDone(t *testing.T) {
	t.Parallel()
	testenv.RequireLong(t)

	r := newRig(t, 1)
	r.must(hypervisor.Image{Packages: checkers()}.Write(t.Context(), r.Pool+"/plain.img"))
	r.sh(`muster platform create lab --driver libvirt --setting libvirt.type=qemu
		muster platform create containers --driver libvirt --setting libvirt.connectUrl=lxc:///system
		muster distribution create plain --flavor cloud-init --setting image=plain.img --setting provision.agent=none --setting provision.timeout=60
		muster host create box --platform containers --distribution plain
		muster host create web1 --platform lab --distribution plain
		muster machine provision web1 --detach
		! muster machine provision box`, "a container gets no user data")
	r.until("muster machine console web1", "Cloud-init")
	r.wantReadyWithoutAgent()
	r.sh(`[ -z "$(virsh -c qemu:///system list --all --name)" ]`)
}

func TestLXDContainerWithoutAgentIsReadyAfterDone(t *testing.T) {
	t.Parallel()
	testenv.RequireLong(t)

	l := newLXD(t)
	r := newRigOn(t, l.h, 1, "--driver-dir", filepath.Dir(l.driver))
	r.must(hypervisor.Image{
		Packages: checkers(),
		Files: map[string]string{
			"/etc/cloud/cloud.cfg.d/99.cfg": "network: {config: disabled}",
		},
	}.Write(t.Context(), l.dir+"/debian.img"))

	l.addImage("debian", "mkdir rootfs; mount -o loop debian.img rootfs")
	r.sh(r.documented("integrations/plugins.md", "platform create") +
		"muster setting set provision.agent none --host web1 --detach; muster machine provision web1 --detach")
	r.wantReadyWithoutAgent()
}

// PowerShell runs on Linux here, which has no Get-LocalUser. That makes the script fail if it has a password to set.
func TestScriptForWindowsReportsFailedAndDoneInPowerShell(t *testing.T) {
	t.Parallel()
	testenv.RequireLong(t)
	powershell := filepath.Join(testenv.Conda(t, "powershell"), "pwsh")

	r := newRig(t, 1)
	download := `curl -fsS "$(muster api GET organizations/{org}/environments/Dev/hosts/win1/distribution/files/user-data/link -o jsonpath={.url})" >user-data
		[ "$(head -n 1 user-data)$(tail -n 1 user-data)" = '<powershell></powershell>' ]
		sed '1d; $d' user-data >script.ps1`
	run := powershell + " -NonInteractive -File script.ps1"
	r.sh(`muster platform create byhand --driver free
		muster distribution create win --flavor windows
		muster host create win1 --platform byhand --distribution win`)
	r.mustFail(`muster setting set administrator_password "it's" --distribution win`)
	r.sh(`muster setting set administrator_password 'a "$(secret)' --distribution win --detach
		muster machine provision win1 --detach`)
	r.until("muster machine show win1", "first boot is to report done")
	r.sh(download)
	r.mustFail(run)
	r.sh("muster host timeline win1; muster host show win1; muster machine console win1", "reports: started",
		"the first boot has failed", "Get-LocalUser")
	r.sh("muster setting delete administrator_password --yes --distribution win --detach; muster machine provision win1 --detach")
	r.sh(download)
	r.sh(run)
	r.until("muster host show win1 -o wide", "READY", "no-agent")
}
