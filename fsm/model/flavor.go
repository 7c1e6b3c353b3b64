package model

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/slicesx"
)

// Flavor is a kind of distribution, with the settings that its installer needs. The set of flavors is fixed (contract
// section 3.4).
type Flavor struct {
	UUID        string      `json:"uuid"`
	Version     int         `json:"version"`
	Name        string      `json:"name"`
	Description string      `json:"description"`
	Parameters  []Parameter `json:"parameters"` // parameters for distributions of this flavor
}

// The settings of flavors, in their order.
const (
	FlavorConfig = "kickstartName" // file of the distribution with the answers for the installer
	FlavorKernel = "vmlinuzPath"   // kernel of the installer, a path on the mirror
	FlavorInitrd = "initrdPath"    // its initial RAM disk, also a path on the mirror
	FlavorMirror = "mirror"        // URL of packages and installer
	FlavorArgs   = "kernelParams"  // command line of the installer's kernel
)

// FlavorImage is the setting that names a disk image. A distribution that has it needs no installer.
const FlavorImage = "image"

// The setting of a distribution that says whether its machines get an agent, and its values.
const (
	ProvisionAgent = "provision.agent"
	AgentInstall   = "install" // the default
	AgentNone      = "none"
)

// ProvisionTimeout is the setting for how many minutes a machine may take from its start until its agent enrolls.
const ProvisionTimeout = "provision.timeout"

// InstallDisk is the parameter of the built-in answer files that names the disk to erase.
const InstallDisk = "install_disk"

// PathKeys returns the settings of a distribution that may name a file on a platform.
func PathKeys() []string { return []string{FlavorImage, FlavorKernel, FlavorInitrd} }

// PathOrigin says who has chosen the value of one of PathKeys. A greater origin is trusted more.
type PathOrigin int

// The origins of a path.
const (
	PathFromElsewhere     PathOrigin = iota // from another level, also through a link or a variable
	PathFromDistribution                    // from the distribution itself
	PathFromAdministrator                   // from the distribution, where a cluster administrator set it
)

// Spellings returns all keys that mean the same setting of a distribution as key, the current one first.
func Spellings(key string) []string {
	for _, keys := range [][]string{
		{FlavorKernel, "vmlinuz_path", "kernel"}, {FlavorInitrd, "initrd_path", "initrd"},
		{FlavorArgs, "kernel_params", "cmdline"},
	} {
		if slices.Contains(keys, key) {
			return keys
		}
	}

	return []string{key}
}

// Flavors returns the built-in flavors, sorted by name. Each has default values for a distribution's settings: the
// installer's answer file, the paths of its kernel and initial RAM disk on the mirror, the mirror's URL, and the kernel
// command line. Flavors for disk images have no installer, so they omit most of these.
func Flavors() []Flavor {
	const (
		answers  = "${_urls[kickstartName]}"
		console  = " console=tty0 console=ttyS0,115200n8"
		anaconda = "inst.text inst.repo=${mirror} inst.ks=" + answers + console
	)
	kickstart := func(name, system, mirror string) Flavor {
		return flavor(name, system+", installed by Anaconda with a kickstart file", "kickstart",
			"/images/pxeboot/vmlinuz", "/images/pxeboot/initrd.img", mirror, anaconda)
	}

	return []Flavor{
		kickstart("almalinux", "AlmaLinux 10", "http://repo.almalinux.org/almalinux/10/BaseOS/x86_64/os"),
		kickstart("centos", "CentOS Stream 10", "http://mirror.stream.centos.org/10-stream/BaseOS/x86_64/os"),
		flavor("cloud-init", "Any cloud image, set up by cloud-init; needs the setting image", "user-data", "", "", "", ""),
		flavor("debian", "Debian 13, installed by its installer with a preseed file", "preseed.cfg",
			"/main/installer-amd64/current/images/netboot/debian-installer/amd64/linux",
			"/main/installer-amd64/current/images/netboot/debian-installer/amd64/initrd.gz",
			"http://deb.debian.org/debian/dists/trixie",
			// The installer needs a network to download its answer file, so the choice of a card can't wait for that file.
			"auto=true priority=critical interface=auto DEBIAN_FRONTEND=text TERM=dumb DEBCONF_DEBUG=5 url="+answers+
				" ---"+console),
		kickstart("fedora", "Fedora 44",
			"http://download.fedoraproject.org/pub/fedora/linux/releases/44/Server/x86_64/os"),
		flavor("opensuse", "openSUSE Leap 16.0, installed by Agama with an AutoYaST profile", "autoinst.xml",
			"/repo/oss/boot/x86_64/loader/linux", "/repo/oss/boot/x86_64/loader/initrd",
			"http://download.opensuse.org/distribution/leap/16.0",
			"rd.neednet=1 ip=dhcp root=live:${mirror}/offline/Leap-16.0-online-installer-x86_64.install.iso "+
				"inst.auto="+answers+console),
		kickstart("rocky", "Rocky Linux 10", "http://dl.rockylinux.org/pub/rocky/10/BaseOS/x86_64/os"),

		// The kernel on the mirror is from the newest point release, and only starts the ISO file of that release.
		flavor("ubuntu", "Ubuntu 26.04, installed by its server installer with autoinstall", "user-data",
			"/netboot/amd64/linux", "/netboot/amd64/initrd", "http://releases.ubuntu.com/resolute",
			"autoinstall ip=dhcp url=${mirror}/ubuntu-26.04-latest-live-server-amd64.iso cloud-config-url="+answers+
				" ---"+console),
		flavor("windows", "An image of Windows with cloudbase-init, which gets no agent; needs the setting image",
			"user-data", "", "", "", "").
			with(ProvisionAgent, "Agent", AgentNone).with(ProvisionTimeout, "Minutes for the first boot", "60"),
	}
}

func flavor(name, description, config, kernel, initrd, mirror, args string) Flavor {
	f := Flavor{UUID: flavorID(name), Version: 1, Name: name, Description: description}
	for _, p := range [][3]string{
		{FlavorConfig, "Answer file", config}, {FlavorKernel, "Path of the kernel", kernel},
		{FlavorInitrd, "Path of the initial RAM disk", initrd},
		{FlavorMirror, "Mirror", mirror}, {FlavorArgs, "Kernel parameters", args},
	} {
		if p[2] != "" {
			f = f.with(p[0], p[1], p[2])
		}
	}

	return f
}

// with returns the flavor with another parameter.
func (f Flavor) with(key, name, value string) Flavor {
	f.Parameters = append(f.Parameters, Parameter{
		UUID:    flavorID(f.Name + " " + key),
		Version: 1,
		Name:    name,
		Key:     key,
		Value:   ToJSON(value),
		Schema:  json.RawMessage(`{"type":"string"}`),
	})

	return f
}

// flavorID returns a constant id.
func flavorID(of string) string { return GroupUUID("flavor", of) }

// FlavorNamed returns the flavor with a name.
func FlavorNamed(name string) (Flavor, bool) {
	return slicesx.Find(Flavors(), func(f Flavor) bool { return f.Name == name })
}

// FlavorNames lists the names for messages: "almalinux, centos, ...".
func FlavorNames() string {
	names := slicesx.Map(Flavors(), func(f Flavor) string { return f.Name })
	return strings.Join(names, ", ")
}
