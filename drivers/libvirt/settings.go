package libvirt

import (
	"cmp"
	"crypto/sha256"
	_ "embed"
	"encoding/json"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
)

// Keys of settings, and names of files.
const (
	keyURL        = "libvirt.connectUrl"
	keyCACert     = "libvirt.caCert"
	keyClientCert = "libvirt.clientCert"
	keyClientKey  = "libvirt.clientKey"
	keySSHKey     = "libvirt.sshKey"
	keySSHHostKey = "libvirt.sshHostKey"
	keyPool       = "libvirt.pool"
	keyNetwork    = "libvirt.network"
	keyType       = "libvirt.type"
	keyHandover   = "libvirt.handover"
	keyMemory     = "vm_memory"
	keyCPUs       = "vm_nvirtcpus"
	keyCapacity   = "vm_capacity"
	keyArch       = "vm_arch"
	keyFirmware   = "vm_firmware"
	keyMAC        = "vm_mac"
	keyBridge     = "vm_bridge"
	keyAutostart  = "vm_autostart"

	keyImage    = "image"
	keyChecksum = "image.checksum"
	keyKernel   = "vmlinuzPath"
	keyInitrd   = "initrdPath"
	keyArgs     = "kernelParams"

	domainFile   = "libvirt.domain.fmt"
	diskFile     = "libvirt.disk.fmt"
	userDataFile = "user-data"
)

const (
	defaultURL      = "qemu:///system"
	defaultCapacity = 10240 // MiB
)

var (
	//go:embed libvirt.domain.fmt
	domainTemplate string
	//go:embed libvirt.disk.fmt
	diskTemplate string
)

// Defaults implements drivers.Defaulter. A new platform gets the domain and disk templates, and a parameter for each
// setting of the connection and the machine's hardware.
//
// A platform is a configured hypervisor in Muster. A parameter declares a setting with its default value and JSON
// schema.
func (*Driver) Defaults() drivers.Defaults {
	const (
		text   = `{"type":"string"}`
		secret = `{"type":"string","secret":true}`
		number = `{"type":"integer","minimum":1}`
	)
	oneOf := func(values string) string { return `{"type":"string","enum":[` + values + `]}` }
	d := drivers.Defaults{Files: map[string][]byte{domainFile: []byte(domainTemplate), diskFile: []byte(diskTemplate)}}
	for _, p := range []struct{ key, name, value, schema, description string }{
		{keyURL, "Connection", strconv.Quote(defaultURL), text,
			"qemu:///system, lxc:///system, qemu+ssh://USER@HOST/system, or qemu://HOST/system for TLS"},
		{keyPool, "Storage pool", `"default"`, text, "pool for disks and images; it must keep them as files"},
		{keyNetwork, "Network", `""`, text,
			"libvirt network, which is started if necessary; empty: the network default, which must be active"},
		{keyBridge, "Bridge", `null`, text, "bridge of the hypervisor, in place of the network"},
		{keyType, "Domain type", `"template"`, oneOf(`"template","kvm","qemu"`),
			"replaces the type in the domain XML; qemu works without KVM, slowly"},
		{keyHandover, "Token handover", `"auto"`, oneOf(`"auto","seed","firmware"`),
			"auto: a cloud-init seed if the distribution has a file user-data, else firmware"},
		{keyMemory, "Memory", `1024`, number, "in MiB"},
		{keyCPUs, "Processors", `1`, number, "number of virtual processors"},
		{keyAutostart, "Autostart", `true`, `{"type":"boolean"}`,
			"start with the hypervisor, unless the machine was stopped"},
		{keyCapacity, "Disk size", `null`, number, "in MiB; default: the size of the image, or 10240"},
		{keyArch, "Architecture", `"x86_64"`, text, "as libvirt names it"},
		{keyFirmware, "Firmware", `"bios"`, oneOf(`"bios","uefi"`), "uefi needs OVMF on the hypervisor"},
		{keyMAC, "MAC address", `null`, text, "default: derived from the instance's id"},
		{keySSHKey, "ssh key", `""`, secret, "for ssh: private key without a passphrase"},
		{keySSHHostKey, "ssh host key", `""`, text,
			"for ssh: the hypervisor's public key, as in /etc/ssh/ssh_host_ed25519_key.pub"},
		{keyCACert, "CA certificate", `""`, text, "for TLS: the authority of the hypervisor's certificate, as PEM"},
		{keyClientCert, "Client certificate", `""`, text, "for TLS: Muster's certificate, as PEM"},
		{keyClientKey, "Client key", `""`, secret, "for TLS: its private key, as PEM"},
	} {
		d.Parameters = append(d.Parameters, model.Parameter{
			Key:         p.key,
			Name:        p.name,
			Description: p.description,
			Value:       json.RawMessage(p.value),
			Schema:      json.RawMessage(p.schema),
		})
	}

	return d
}

type settings map[string]json.RawMessage

// text returns a value as text, and "" if there is none.
func (s settings) text(key string) string { return drivers.Text(s, key) }

// options holds the hardware and startup settings of a machine.
type options struct {
	memory, cpus, capacity                    int // capacity is 0 unless it is set
	arch, mac, domainType, handover, firmware string
	autostart                                 bool
}

// parseOptions reads a machine's hardware settings. It returns all problems joined in one error, and uses defaults in
// place of invalid values. key is the machine's id. The default MAC address is derived from it, so that every attempt
// gets the same address.
func parseOptions(s settings, key string) (options, error) {
	var errs []error
	number := func(key string, fallback int) int {
		n, err := strconv.ParseInt(s.text(key), 10, 32)
		if err == nil && n > 0 {
			return int(n)
		}

		if s.text(key) != "" {
			errs = append(errs, drivers.Invalid(key, "specify a positive whole number without a unit"))
		}

		return fallback
	}

	// The first value is the default.
	oneOf := func(key string, values ...string) string {
		if value := cmp.Or(s.text(key), values[0]); slices.Contains(values, value) {
			return value
		}

		errs = append(errs, drivers.Invalid(key, "specify one of %s", strings.Join(values, ", ")))
		return values[0]
	}

	// The prefix 52 below makes the MAC address a locally administered unicast address.
	sum := sha256.Sum256([]byte(key))
	o := options{
		memory:     number(keyMemory, 1024),
		cpus:       number(keyCPUs, 1),
		capacity:   number(keyCapacity, 0),
		arch:       cmp.Or(s.text(keyArch), "x86_64"),
		mac:        "52:" + net.HardwareAddr(sum[:5]).String(),
		domainType: oneOf(keyType, "template", "kvm", "qemu"),
		handover:   oneOf(keyHandover, "auto", "seed", "firmware"),
		firmware:   oneOf(keyFirmware, "bios", "uefi"),
		autostart:  oneOf(keyAutostart, "true", "false") == "true",
	}

	// Exported templates do not escape these values, and the operator of a single host can set them.
	for _, key := range []string{keyArch, keyBridge} {
		if strings.ContainsAny(s.text(key), `<>&'" `) {
			errs = append(errs, drivers.Invalid(key, "specify a name without spaces, quotes and XML"))
		}
	}

	if mac, err := net.ParseMAC(s.text(keyMAC)); err == nil && len(mac) == 6 && mac[0]&1 == 0 {
		o.mac = mac.String()
	} else if s.text(keyMAC) != "" {
		errs = append(errs, drivers.Invalid(keyMAC, "specify a unicast address like 52:54:00:12:34:56"))
	}

	return o, errors.Join(errs...)
}
