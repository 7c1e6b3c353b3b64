package agent

import (
	"crypto/sha256"
	"fmt"
	"net"
	"os"
	"runtime"
	"strings"

	"github.com/muster-hq/muster/agent/inventory"
	"github.com/muster-hq/muster/internal/osrelease"
)

// Facts returns properties that help people recognize the machine, such as its host name, OS and addresses. Properties
// that cannot be read are omitted. root is the directory that the agent is confined to, or "" for the whole machine.
func Facts(root string) map[string]string {
	f := map[string]string{"architecture": runtime.GOARCH, "kernelName": runtime.GOOS}
	if name, err := os.Hostname(); err == nil {
		f["hostname"] = name
	}

	if data, err := os.ReadFile("/proc/sys/kernel/osrelease"); err == nil {
		f["kernel"] = strings.TrimSpace(string(data))
	}

	if release := osrelease.Read(root); release["ID"] != "" {
		f["os"] = release["ID"]
		f["osVersion"] = release["VERSION_ID"]
	}

	if id, err := readMachineID(root + "/etc/machine-id"); err == nil && id != "" {
		// machine-id(5) asks not to expose the id itself
		f["machineId"] = fmt.Sprintf("%.16x", sha256.Sum256([]byte("muster "+id)))
	}

	for name, addr := range addresses(net.Interfaces) {
		f["ip."+name] = addr
	}

	return f
}

// addresses returns the first IPv4 address of each interface that is up, except loopback, by interface name. The
// ComodIT client reads the address of eth0.
func addresses(interfaces func() ([]net.Interface, error)) map[string]string {
	out := map[string]string{}
	list, err := interfaces()
	if err != nil {
		return out // optional
	}

	byIndex, _ := inventory.InterfaceAddresses() // optional
	for _, i := range list {
		if i.Flags&net.FlagUp == 0 || i.Flags&net.FlagLoopback != 0 {
			continue
		}

		for _, ip := range byIndex[i.Index] {
			if ip.To4() != nil {
				out[i.Name] = ip.String()
				break
			}
		}
	}

	return out
}
