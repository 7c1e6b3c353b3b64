package inventory

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/internal/allow"
	"github.com/muster-hq/muster/internal/osrelease"
	"github.com/muster-hq/muster/internal/systems"
)

// maxInterfaces is the number of network interfaces that have facts.
const maxInterfaces = 64

// Facts implements Machine. It returns the properties of this machine, such as its OS, hardware and addresses, by name,
// and omits the ones that it cannot determine. Values that change all the time, such as free memory, are deliberately
// not facts, because the agent reports the facts again after every change.
func (l Linux) Facts() map[string]any {
	release := l.release()
	cpus := readText("/proc/cpuinfo")
	memory := readText("/proc/meminfo")
	vendor := readText("/sys/class/dmi/id/sys_vendor")
	product := readText("/sys/class/dmi/id/product_name")
	zone, _ := os.Readlink("/etc/localtime")
	_, zone, _ = strings.Cut(zone, "zoneinfo/")
	facts := map[string]any{
		"hostname":        readText("/proc/sys/kernel/hostname"),
		"os":              release["ID"],
		"osVersion":       release["VERSION_ID"],
		"osName":          release["PRETTY_NAME"],
		"osCodename":      release["VERSION_CODENAME"],
		"osFamily":        systems.Family(release.IDs()...),
		"kernel":          readText("/proc/sys/kernel/osrelease"),
		"kernelName":      runtime.GOOS,
		"architecture":    runtime.GOARCH,
		"cpus":            cmp.Or(strings.Count("\n"+cpus, "\nprocessor"), runtime.NumCPU()),
		"cpuModel":        valueOf(cpus, "model name", ":"),
		"memoryBytes":     leadingNumber(valueOf(memory, "MemTotal", ":")) << 10,
		"swapBytes":       leadingNumber(valueOf(memory, "SwapTotal", ":")) << 10,
		"virtualization":  cmp.Or(container(""), hypervisor(vendor+" "+product, valueOf(cpus, "flags", ":"))),
		"vendor":          vendor,
		"product":         product,
		"hypervisor":      l.Hypervisor,
		"timezone":        zone,
		"selinux":         selinuxMode(readText(l.Root + "/sys/fs/selinux/enforce")),
		"firewallManager": firewallManager(l.Root),
		allow.Fact:        l.Allow.String(),
	}

	if major, ok := systems.MajorVersion(release["VERSION_ID"]); ok {
		facts["osMajorVersion"] = major
	}

	if boot := leadingNumber(valueOf(readText("/proc/stat"), "btime", " ")); boot > 0 {
		// The kernel's boot time shifts when the clock is adjusted, so keep only whole minutes.
		facts["bootTime"] = time.Unix(boot, 0).UTC().Truncate(time.Minute).Format(time.RFC3339)
	}

	addNetworkFacts(facts)
	addMountFacts(facts, readText("/proc/self/mounts"))
	maps.DeleteFunc(facts, func(_ string, value any) bool { return value == "" })
	return facts
}

// release returns the system's os-release. The directory that an agent is confined to may have none, so it falls back
// on the machine's.
func (l Linux) release() osrelease.Release {
	if release := osrelease.Read(l.Root); len(release) > 0 {
		return release
	}

	return osrelease.Read("")
}

// readText returns the trimmed content of a file, or "".
func readText(path string) string {
	data, _ := os.ReadFile(path) // each fact is optional
	return strings.TrimSpace(string(data))
}

// valueOf returns the value in the first line with a key, without quotes.
func valueOf(text, key, separator string) string {
	for line := range strings.Lines(text) {
		if name, value, _ := strings.Cut(line, separator); strings.TrimSpace(name) == key {
			return strings.Trim(strings.Join(strings.Fields(value), " "), `"'`)
		}
	}

	return ""
}

func leadingNumber(text string) (n int64) {
	_, _ = fmt.Sscan(text, &n) // 0 if there is none
	return n
}

// selinuxMode translates the content of the kernel's file "enforce", which is missing while SELinux is disabled.
func selinuxMode(enforce string) string {
	switch enforce {
	case "1":
		return "enforcing"
	case "0":
		return "permissive"
	default:
		return "disabled"
	}
}

// firewallManager returns the name of the active service that manages the firewall, or "none".
func firewallManager(root string) string {
	// ufw's unit is active even while ufw is turned off.
	isUFWEnabled := valueOf(readText(root+"/etc/ufw/ufw.conf"), "ENABLED", "=") == "yes"
	for _, name := range []string{"firewalld", "ufw", "shorewall", "netfilter-persistent", "iptables", "nftables"} {
		// systemd keeps this link for each active unit.
		_, err := os.Lstat(root + "/run/systemd/units/invocation:" + name + ".service")
		if err == nil && (name != "ufw" || isUFWEnabled) {
			return name
		}
	}

	return "none"
}

// container returns the kind of container that the system below the directory root runs in, or "".
func container(root string) string {
	kind := readText(root + "/run/systemd/container")
	if _, err := os.Stat(root + "/.dockerenv"); err == nil {
		return cmp.Or(kind, "docker")
	}

	if _, err := os.Stat(root + "/run/.containerenv"); err == nil {
		return cmp.Or(kind, "podman")
	}

	return kind
}

// hypervisor returns the kind of virtual machine that has the given vendor and product, or "physical". Only x86
// processors have flags that reveal a hypervisor, so on other processors the hardware's name decides.
func hypervisor(hardware, cpuFlags string) string {
	hardware = strings.ToLower(hardware)
	has := func(name string) bool { return strings.Contains(hardware, name) }

	isVirtual := strings.Contains(cpuFlags, "hypervisor") || has("virtual")
	if cpuFlags == "" && !has("metal") { // EC2's physical machines have names such as c7g.metal
		clouds := []string{"amazon ec2", "compute engine", "openstack", "vserver", "kvm", "qemu", "vmware", "xen"}
		isVirtual = isVirtual || slices.ContainsFunc(clouds, has)
	}

	if !isVirtual {
		return "physical"
	}

	for _, name := range []string{"kvm", "qemu", "vmware", "virtualbox", "xen", "amazon", "google", "microsoft"} {
		if has(name) {
			return name
		}
	}

	return "vm"
}

// addNetworkFacts adds the addresses of up to maxInterfaces interfaces. It skips interfaces with only link-local
// addresses, such as the host's ends of container and guest links. The facts "address" and "mac" describe the interface
// with the default route, or else the first one.
func addNetworkFacts(facts map[string]any) {
	interfaces, _ := net.Interfaces()    // optional
	addresses, _ := InterfaceAddresses() // optional
	primary := defaultInterface()
	added := 0
	for _, iface := range interfaces {
		overLimit := added >= maxInterfaces && iface.Name != primary
		if iface.Flags&net.FlagUp == 0 || iface.Flags&net.FlagLoopback != 0 || overLimit {
			continue
		}

		v4, v6 := globalAddresses(addresses[iface.Index])
		if v4 == "" && v6 == "" {
			continue
		}

		facts["ip."+iface.Name] = v4
		facts["ip6."+iface.Name] = v6
		facts["mac."+iface.Name] = iface.HardwareAddr.String()
		added++
		if added == 1 || iface.Name == primary {
			facts["address"] = cmp.Or(v4, v6)
			facts["mac"] = iface.HardwareAddr.String()
		}
	}
}

// globalAddresses returns the first global unicast IPv4 and IPv6 address of an interface. Either may be "".
func globalAddresses(addresses []net.IP) (v4, v6 string) {
	for _, ip := range addresses {
		if !ip.IsGlobalUnicast() {
			continue
		}

		if ip.To4() != nil {
			v4 = cmp.Or(v4, ip.String())
		} else {
			v6 = cmp.Or(v6, ip.String())
		}
	}

	return v4, v6
}

// defaultInterface returns the interface of the default IPv4 route, or "".
func defaultInterface() string {
	for line := range strings.Lines(readText("/proc/net/route")) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[1] == "00000000" {
			return fields[0]
		}
	}

	return ""
}
