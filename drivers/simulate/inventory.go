package simulate

import (
	"context"
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/simulated"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/systems"
)

//go:embed plugins
var plugins embed.FS

// inventoryMachine makes up the inventory of a simulated machine. Its hardware and versions depend on its name, so
// machines differ.
type inventoryMachine struct {
	properties map[string]string
	seed       [sha256.Size]byte
	booted     time.Time
	types      []resource.Type
}

func newInventoryMachine(properties map[string]string, types []resource.Type) *inventoryMachine {
	return &inventoryMachine{
		properties: properties,
		seed:       sha256.Sum256([]byte(properties["hostname"])),
		booted:     time.Now(),
		types:      types,
	}
}

// pick returns this machine's choice for the n-th property.
func (m *inventoryMachine) pick(n int, choices ...string) string {
	return choices[int(m.seed[n])%len(choices)]
}

// items returns what was applied to a resource type.
func (m *inventoryMachine) items(resourceType string) map[string]resource.State {
	return simulated.Recorded(m.types, resourceType)
}

// Facts implements inventory.Machine. The machine's properties take precedence over the generated facts.
func (m *inventoryMachine) Facts() map[string]any {
	p := m.properties
	mac := fmt.Sprintf("52:54:00:%02x:%02x:%02x", m.seed[0], m.seed[1], m.seed[2])
	facts := map[string]any{
		"osName": p["os"] + " " + p["osVersion"], "osFamily": systems.Family(p["os"]),
		"selinux": "disabled", "firewallManager": "none",
		"kernel": m.pick(3, "6.12.38+deb12-amd64", "6.12.48+deb12-amd64"),
		"cpus":   2 << (m.seed[4] % 3), "cpuModel": "Simulated CPU",
		"memoryBytes": int64(2<<30) << (m.seed[5] % 4), "swapBytes": 0,
		"virtualization": "simulated", "timezone": "Etc/UTC", "bootTime": m.booted.UTC().Format(time.RFC3339),
		"address": p["ip.eth0"], "mac": mac, "mac.eth0": mac,
	}

	if major, ok := systems.MajorVersion(p["osVersion"]); ok {
		facts["osMajorVersion"] = major
	}

	for name, value := range p {
		facts[name] = value
	}

	return facts
}

// Packages implements inventory.Machine. It returns a generated base system plus the packages that were applied. It
// maps names to versions.
func (m *inventoryMachine) Packages(context.Context) (map[string]string, error) {
	all := map[string]string{
		"apt":            "3.0.3",
		"bash":           "5.2.37-2",
		"coreutils":      "9.7-3",
		"libc6":          "2.41-12",
		"openssl":        m.pick(6, "3.0.11-1", "3.0.15-1", "3.5.1-1", "3.5.4-1"),
		"openssh-server": m.pick(7, "1:9.2p1-2", "1:10.0p1-7"),
		"curl":           m.pick(8, "7.88.1-10", "8.14.1-2"),
		"sudo":           m.pick(9, "1.9.13p3-1", "1.9.16p2-3"),
		"systemd":        m.pick(10, "257.7-1", "257.8-1"),
	}

	for name, item := range m.items("packages") {
		if version, _ := item["version"].(string); version != "" {
			all[name] = strings.ReplaceAll(version, "*", "0")
		} else if all[name] == "" {
			all[name] = m.pick(11, "1.22.1-9", "1.26.3-3")
		}
	}

	return all, nil
}

// Sources implements inventory.Machine.
func (m *inventoryMachine) Sources(ctx context.Context) (doc patch.Sources, err error) {
	versions, err := m.Packages(ctx)
	sources := map[string]string{"libc6": "glibc", "openssh-server": "openssh"}
	for _, name := range slices.Sorted(maps.Keys(versions)) {
		doc.Packages = append(doc.Packages, patch.Package{Name: name, Version: versions[name], Source: sources[name]})
	}

	return doc, err
}

// PackagesStamp implements inventory.Machine.
func (m *inventoryMachine) PackagesStamp() string { return fmt.Sprint(m.items("packages")) }

// Plugins implements inventory.Machine.
func (*inventoryMachine) Plugins() fs.FS {
	dir, _ := fs.Sub(plugins, "plugins") // the name is valid
	return dir
}

// Execute implements inventory.Machine. It runs nothing, and returns made-up output for facter, ohai and ps.
func (m *inventoryMachine) Execute(_ context.Context, argv []string) (sys.Result, error) {
	var out strings.Builder
	switch f := m.Facts(); argv[0] {
	case "facter":
		fmt.Fprintf(&out, "hostname: %q\nipaddress: %q\noperatingsystem: %q\noperatingsystemrelease: %q\nkernelrelease: "+
			"%q\nprocessorcount: %v\n",
			f["hostname"], f["address"], f["os"], f["osVersion"], f["kernel"], f["cpus"])
	case "ohai":
		fmt.Fprintf(&out,
			`{"hostname": %q, "ipaddress": %q, "platform": %q, "platform_version": %q, `+
				`"kernel": {"release": %q}, "cpu": {"total": %v}}`,
			f["hostname"], f["address"], f["os"], f["osVersion"], f["kernel"], f["cpus"])
	case "ps":
		out.WriteString("UID   PID  CMD\nroot    1  /sbin/init\nroot  412  /usr/bin/muster-agent run\n")
		services := m.items("services")
		for i, name := range slices.Sorted(maps.Keys(services)) {
			if services[name]["running"] != false {
				fmt.Fprintf(&out, "root  %d  /usr/sbin/%s\n", 500+i, name)
			}
		}
	}

	return sys.Result{Stdout: out.String()}, nil
}
