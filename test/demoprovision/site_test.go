//go:build lab

package main

import (
	"os"
	"strings"
	"testing"

	"github.com/muster-hq/muster/test/lab/hypervisor"
	"github.com/muster-hq/muster/test/lab/moto"
)

// The machine is a container, which starts in seconds. Its image has nginx, because the lab has no package mirror.
func TestExampleSiteTakesAnEmptyHypervisorToAPage(t *testing.T) {
	t.Parallel()
	example, err := os.ReadFile(repository + "/examples/virtual-machine/muster.yaml")
	if err != nil {
		t.Fatal(err)
	}

	r := newRig(t, 1)
	r.must(hypervisor.Image{Repository: repository, Packages: []string{"nginx"}}.Write(t.Context(), r.Pool+"/debian.qcow2"))
	r.must(os.Mkdir(r.dir+"/site", 0o700))
	site := strings.Replace(string(example), "qemu:///system", "lxc:///system", 1)
	broken := strings.Replace(site, "debian.qcow2", "missing.qcow2", 1)

	// A plan asks only a platform that is already stored.
	r.write("site/muster.yaml", strings.Replace(broken, "{machine: true", "{machine: false", 1))
	r.sh("muster apply site --yes")
	r.write("site/muster.yaml", broken)
	r.sh("! muster apply site --yes", "machine Prod/web1", "does not exist on the hypervisor", "nothing was done")

	r.write("site/muster.yaml", site)
	t.Log(r.sh("muster apply site --yes", "Prod/web1  machine created"))
	r.sh(`curl -fsS "http://$(virsh -c lxc:///system net-dhcp-leases default | grep -o '192[0-9.]*')/"`, "Hello from web1")
	r.sh("muster apply site --detailed-exitcode", "no changes to apply")

	withoutHosts, _, _ := strings.Cut(site, "\nhosts:")
	r.write("site/muster.yaml", withoutHosts)
	r.sh("muster apply site --yes || [ $? = 4 ] && virsh -c lxc:///system domstate web1",
		"apply again with --destroy 'Prod/web1'", "running")
	r.sh(`muster apply site --destroy web1 --yes
[ -z "$(virsh -c lxc:///system list --all --name)$(muster host list -o name)" ]`)
}

func TestExamplePlatformCreatesAVirtualMachine(t *testing.T) {
	t.Parallel()
	r := newRig(t, 1)
	r.must(hypervisor.Image{Repository: repository}.Write(t.Context(), r.Pool+"/debian.img"))
	r.must(os.CopyFS(r.dir+"/examples", os.DirFS(repository+"/examples")))

	// The lab may lack KVM.
	r.sh(`muster apply examples --yes
		muster setting set libvirt.type=qemu --platform kvm
		muster distribution create debian --setting image=debian.img
		muster host create web1 --platform kvm --distribution debian
		muster machine provision web1`)
	r.sh("muster host show web1 -o wide", "READY")
	r.sh("virsh -c qemu:///system dumpxml web1", ">2097152</memory>", ">2</vcpu>")
}

func TestEC2MachineOfASiteSurvivesARefusedDestruction(t *testing.T) {
	t.Parallel()
	r := newEC2Rig(t, 1)
	r.must(os.Mkdir(r.dir+"/site", 0o700))
	site := `site: cloud
environments: {Dev: {}}
platforms:
  aws:
    driver: ec2
    settings:
      ec2.region: ` + moto.Region + `
      ec2.endpoint: ` + r.cloud.URL + `
      ec2.accessKey: !file ../access-key
      ec2.secretKey: !file ../secret-key
distributions: {cloud: {flavor: cloud-init, settings: {image: ` + moto.Image + `}}}
`
	r.write("site/muster.yaml", site+"hosts: {Dev/web1: {machine: true, platform: aws, distribution: cloud}}")
	r.sh("muster apply site --yes --detach")
	r.sh("! muster apply site --timeout 1s", "no changes to apply", "not done after 1s")
	r.enroll()
	r.sh("muster apply site --detailed-exitcode")

	protect := func(value string) {
		r.cloud.Call("ModifyInstanceAttribute", "InstanceId", r.only(), "DisableApiTermination.Value", value)
	}

	protect("true")
	r.sh("! muster machine destroy web1 --yes", "was not destroyed")
	r.sh("! muster machine provision web1", "is not destroyed yet")
	r.write("site/muster.yaml", site)
	r.sh("! muster apply site --destroy web1 --yes", "the machine of Dev/web1 was not destroyed")
	r.sh("muster host show web1 -o wide; muster machine show web1", "READY", "could not be destroyed", "Up")

	protect("false")
	r.sh("muster apply site --destroy web1 --yes; ! muster host show web1", "its machine was destroyed")
	r.wantNothingLeft(1)
}
