package systems

import (
	"strconv"
	"strings"
)

// Level says how much is known about the library on a system.
type Level string

// The levels of support.
const (
	// Tested means that the tests run on the real system.
	Tested Level = "tested"
	// Expected means that the tests run only on a stand-in, which is Debian with some traits of the system.
	Expected Level = "expected"
)

// System is one release of a distribution.
type System struct {
	Name     string // human-readable, such as "Debian 12"
	ID       string // the fact os
	Family   string // the fact osFamily
	Version  string // the fact osVersion
	Codename string // the fact osCodename
	Level    Level  // empty unless the system is from Supported
}

// Supported returns the systems that the library is written for. RHEL stands for its clones too.
func Supported() []System {
	return []System{
		{"Debian 12", "debian", Debian, "12", "bookworm", Tested},
		{"Debian 13", "debian", Debian, "13", "trixie", Tested},
		{"Ubuntu 22.04", "ubuntu", Debian, "22.04", "jammy", Expected},
		{"Ubuntu 24.04", "ubuntu", Debian, "24.04", "noble", Expected},
		{"RHEL 9", "rhel", RedHat, "9.4", "", Expected},
	}
}

// SampleFacts returns facts that a small virtual machine with the system could report, for expanding applications
// without a machine. Like an agent, it omits the facts that the system lacks.
func (s System) SampleFacts() map[string]any {
	facts := map[string]any{
		"hostname": "sample", "timezone": "Etc/UTC",
		"os": s.ID, "osFamily": s.Family, "osName": s.Name, "osVersion": s.Version,
		"kernel": "6.1.0", "kernelName": "linux", "architecture": "amd64",
		"cpus": 2, "cpuModel": "Sample CPU", "memoryBytes": int64(4 << 30), "swapBytes": 0,
		"virtualization": "kvm", "vendor": "QEMU", "product": "Standard PC",
		"address": "192.0.2.10", "ip.eth0": "192.0.2.10", "ip6.eth0": "2001:db8::10",
		"mac": "52:54:00:00:00:10", "mac.eth0": "52:54:00:00:00:10",
		"selinux": "disabled", "firewallManager": "none",
	}

	if major, ok := MajorVersion(s.Version); ok {
		facts["osMajorVersion"] = major
	}

	if s.Codename != "" {
		facts["osCodename"] = s.Codename
	}

	if s.Family == RedHat {
		facts["selinux"] = "enforcing"
		facts["firewallManager"] = "firewalld"
	}

	return facts
}

// MajorVersion returns the first number of a version such as 9.4, and false if the version doesn't start with one.
func MajorVersion(version string) (int, bool) {
	first, _, _ := strings.Cut(version, ".")
	major, err := strconv.Atoi(first)
	return major, err == nil
}
