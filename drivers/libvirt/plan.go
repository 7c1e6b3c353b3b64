package libvirt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	virt "github.com/digitalocean/go-libvirt"
	"libvirt.org/go/libvirtxml"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
)

// plan holds the parsed settings and the connection for one call of Check or Create.
type plan struct {
	*session
	options
	source
	spec drivers.Spec
	id   virt.UUID
	pool *pool
	// forbidden is set if the source names a file that must not even be looked at.
	forbidden bool
}

// newPlan parses and validates the settings of a machine and its distribution, without contacting the hypervisor. It
// returns all problems joined in one error. The plan is usable even then, so that Check can look for more problems. The
// caller sets the plan's session and pool.
func newPlan(c drivers.Call, spec drivers.Spec) (*plan, error) {
	id, keyErr := uuidOf(c.Key)
	o, optionsErr := parseOptions(c.Settings, c.Key)
	src, sourceErr := parseSource(spec.Distribution)
	p := &plan{options: o, source: src, spec: spec, id: id}
	err := errors.Join(keyErr, optionsErr, sourceErr, src.checkBoot())

	// This session is never connected. It only parses the hypervisor's address, on which the remaining checks depend.
	target := &session{call: c, settings: c.Settings}
	if target.locate() != nil { // the caller gets the same error when it connects
		return p, err
	}

	if pathErr := src.checkPaths(target.endpoint.transport); pathErr != nil {
		p.forbidden = true
		err = errors.Join(err, pathErr)
	}

	// Without an agent or an installer, only cloud-init can report that the machine is ready, and it needs user data.
	if spec.Agentless && src.kernel == "" && target.endpoint.driver == driverLXC {
		err = errors.Join(err, drivers.Invalid(model.ProvisionAgent,
			"a container gets no user data, so it cannot report done: use a virtual machine, or an image with the agent"))
	} else if spec.Agentless && src.kernel == "" && o.handover == "firmware" {
		err = errors.Join(err,
			drivers.Invalid(keyHandover, "a machine without an agent needs its user data: specify auto or seed"))
	}

	// c.Connection is the URL without the host's own settings. Root in a container is root on the hypervisor, so a host
	// must not override a URL like qemu:///system with lxc:///system.
	platform, _ := parseEndpoint(cmp.Or(c.Connection, defaultURL))
	switchesToLXC := target.endpoint.driver == driverLXC && platform.driver != driverLXC

	// Two cases are exempt. A machine that has a handle (its stored location) has passed this check before. If the
	// hypervisor is reached through the agent on it (c.Agent), that agent supplies the URL, and the settings do not.
	if c.Handle == "" && c.Agent == nil && switchesToLXC {
		err = errors.Join(err, drivers.Invalid(keyURL,
			"only a platform or an organization may ask for containers: create a platform with this URL"))
	}

	return p, err
}

// firstMode returns the mode in which the machine first starts.
func (p *plan) firstMode() string {
	if p.kernel != "" {
		return modeInstall
	}

	return modeInstalled
}

// forcedType returns the domain type that replaces the template's, or "".
func (p *plan) forcedType() string {
	if p.endpoint.driver != driverQEMU {
		return p.endpoint.driver
	}

	if p.domainType == "template" {
		return ""
	}

	return p.domainType
}

// render renders the template name, which belongs to the platform or the distribution, with the variables that only the
// driver knows: the mode, the UUID, paths in the pool, and validated hardware settings. A template error is final and
// names the file.
func (p *plan) render(ctx context.Context, of drivers.FileOf, name, mode string) ([]byte, error) {
	vars := map[string]any{
		"_mode":         mode,
		"_libvirt_uuid": formatUUID(p.id),
		"_path":         p.pool.path(p.disk()),
		"_network":      cmp.Or(p.settings.text(keyNetwork), "default"),
		keyMemory:       p.memory,
		keyCPUs:         p.cpus,
		keyCapacity:     cmp.Or(p.capacity, defaultCapacity),
		keyArch:         p.arch,
		keyMAC:          p.mac,
		keyFirmware:     p.firmware,
	}

	// Set _type even if no type is forced, so that nil replaces the value that previews use.
	vars["_type"] = nil
	if p.forcedType() != "" {
		vars["_type"] = p.forcedType()
	}

	if p.endpoint.path == "/system" { // SELinux lets libvirt write logs only there
		vars["_log"] = "/var/log/libvirt/qemu/" + namePrefix + p.call.Key + "-serial.log"
	}

	paths := map[string]string{}
	maps.Copy(paths, p.boot) // use the validated values, because rendering them again could produce others
	for _, key := range []string{keyKernel, keyInitrd} {
		if isVolume(paths[key]) {
			paths[key] = p.pool.path(paths[key])
		}
	}

	// A kernel or initrd with a URL is downloaded into the pool, so the template gets that path.
	for _, d := range p.installerDownloads() {
		paths[d.setting] = p.pool.path(p.part(d.part))
	}

	vars["_distribution"] = paths
	text, err := p.spec.Render(ctx, of, name, vars)
	if err != nil {
		if ctx.Err() != nil {
			return nil, ctx.Err() // the template is not to blame
		}

		return nil, drivers.Invalid(name, "%v", err)
	}

	return text, nil
}

// renderDomain renders and parses the platform's domain template for a mode. It overrides the UUID and the first
// network card's MAC address, so that they identify the machine regardless of the template. Invalid XML is a final
// error.
func (p *plan) renderDomain(ctx context.Context, mode string) (*libvirtxml.Domain, error) {
	text, err := p.render(ctx, drivers.OfPlatform, domainFile, mode)
	if err != nil {
		return nil, err
	}

	doc, err := parseDomain(string(text))
	if err != nil {
		return nil, drivers.Invalid(domainFile, "the result is not domain XML: %.200s", err)
	}

	if doc.OS == nil || doc.OS.Type == nil {
		return nil, drivers.Invalid(domainFile, "the element <os> with <type> is missing")
	}

	doc.Type = cmp.Or(p.forcedType(), doc.Type)
	doc.Name = cmp.Or(doc.Name, p.spec.Host)
	doc.UUID = formatUUID(p.id)
	if len(doc.Devices.Interfaces) > 0 {
		doc.Devices.Interfaces[0].MAC = &libvirtxml.DomainInterfaceMAC{Address: p.mac}
	}

	if mode == modeInstall {
		doc.OnReboot = "destroy" // or the installer would start again
	}

	return doc, nil
}

// metadata returns what Muster records in the domain's XML: the owner, the current settings, and the size and
// modification time of the disk's base image. If the domain exists (earlier is not nil), the recorded image is kept, so
// that checkImage still detects an image that has changed since the disk was created.
func (p *plan) metadata(mode string, earlier *domain) (metadata, error) {
	m := metadata{
		Instance:     p.call.Key,
		Cluster:      p.call.Owner.Cluster,
		Organization: p.call.Owner.Organization,
		Pool:         p.handle.Pool,
		Volumes:      p.handle.Owner,
		Mode:         mode,
		Retries:      p.spec.Retries,
		Memory:       p.memory,
		CPUs:         p.cpus,
	}

	if earlier != nil {
		m.Image = earlier.meta.Image
		m.ImageSize = earlier.meta.ImageSize
		m.ImageTime = earlier.meta.ImageTime
		return m, nil
	}

	if p.endpoint.driver != driverQEMU || p.image == "" { // a container has a copy
		return m, nil
	}

	disk, err := p.pool.get(p.disk())

	// Without a backing file, there is no base image to record.
	if disk == nil || disk.backing == "" {
		return m, err
	}

	m.Image = disk.backing
	m.ImageSize, m.ImageTime, err = p.pool.stat(m.Image)
	return m, err
}

// fitToHypervisor adjusts doc to the hypervisor's capabilities, and returns an error if the hypervisor cannot run such
// a domain. If libvirt rejects the template's emulator, such as /usr/bin/qemu-kvm in old templates, it tries again and
// lets libvirt choose one.
func (p *plan) fitToHypervisor(doc *libvirtxml.Domain) error {
	if p.endpoint.driver == driverTest { // it has one architecture
		doc.OS.Type.Arch = ""
	}

	if p.endpoint.driver != driverQEMU {
		return nil
	}

	text, err := p.rpc.ConnectGetDomainCapabilities(optional(doc.Devices.Emulator), optional(doc.OS.Type.Arch),
		optional(doc.OS.Type.Machine), optional(doc.Type), 0)
	switch {
	case err == nil:
		return fitToCapabilities(doc, text)
	case !isRefusal(err):
		return wrap("read the hypervisor's capabilities", err)
	case doc.Devices.Emulator != "":
		doc.Devices.Emulator = ""
		return p.fitToHypervisor(doc)
	}

	return drivers.Invalid(keyType, "the hypervisor cannot run type '%s' with %s %s: %s",
		doc.Type, keyArch, doc.OS.Type.Arch, explain(err))
}

// fitToCapabilities checks the domain's processor count against text, the hypervisor's capabilities XML. For a domain
// without KVM it also selects the most capable processor model, because current operating systems do not start on
// QEMU's default one.
func fitToCapabilities(doc *libvirtxml.Domain, text string) error {
	caps := &libvirtxml.DomainCaps{VCPU: &libvirtxml.DomainCapsVCPU{}, CPU: &libvirtxml.DomainCapsCPU{}}
	if err := parseXML(text, caps); err != nil {
		return wrap("read the hypervisor's capabilities", err)
	}

	const best = "maximum" // since libvirt 7.1
	if cpu := cmp.Or(doc.CPU, &libvirtxml.DomainCPU{}); doc.Type == driverQEMU && cpu.Model == nil &&
		slices.Contains([]string{"", "host-passthrough", best}, cpu.Mode) {
		doc.CPU = cpu
		cpu.Mode = ""
		if slices.ContainsFunc(caps.CPU.Modes, func(m libvirtxml.DomainCapsCPUMode) bool {
			return m.Name == best && m.Supported == "yes"
		}) {
			cpu.Mode = best
		}
	}

	if doc.VCPU != nil && caps.VCPU.Max > 0 && doc.VCPU.Value > caps.VCPU.Max {
		return drivers.Invalid(keyCPUs, "the hypervisor gives such a machine at most %d processors", caps.VCPU.Max)
	}

	return nil
}

// checkMemory returns an error if a virtual machine would have more MiB of memory than its hypervisor.
func (s *session) checkMemory(memory int) error {
	if s.endpoint.driver != driverQEMU { // for a container it is only a limit
		return nil
	}

	_, kibibytes, _, _, _, _, _, _, err := s.rpc.NodeGetInfo()
	if err == nil && uint64(memory) > kibibytes>>10 {
		return drivers.Invalid(keyMemory, "the hypervisor has only %d MiB of memory: specify less than that", kibibytes>>10)
	}

	return wrap("read the hypervisor's memory", err)
}

func optional(text string) virt.OptString {
	if text == "" {
		return nil
	}

	return virt.OptString{text}
}

// usesDisk reports whether a domain uses the disk that Muster creates. A template may bring storage of its own.
func (p *plan) usesDisk(doc *libvirtxml.Domain) bool {
	return slices.Contains(storagePaths(doc), p.pool.path(p.disk()))
}

// renderDisk renders the platform's template for a virtual machine's disk. If base is not nil, the disk is a qcow2
// overlay on that image and must be at least as large; its size defaults to the image's. The template cannot choose the
// volume's name or path.
func (p *plan) renderDisk(ctx context.Context, base *volume) (*libvirtxml.StorageVolume, error) {
	if base != nil {
		least := int(mebibytes(base.capacity))
		p.capacity = cmp.Or(p.capacity, least)
		if p.capacity < least {
			return nil, drivers.Invalid(keyCapacity, "the disk would be smaller than its image: specify at least %d", least)
		}
	}

	text, err := p.render(ctx, drivers.OfPlatform, diskFile, p.firstMode())
	if err != nil {
		return nil, err
	}

	doc := newVolume("", formatQCOW2)
	if err := parseXML(string(text), doc); err != nil {
		return nil, drivers.Invalid(diskFile, "the result is not volume XML: %.200s", err)
	}

	doc.Name = p.disk()

	// With an empty path, libvirt puts the volume into the pool's directory.
	doc.Target.Path = ""
	if base == nil {
		return doc, nil
	}

	if doc.Target.Format.Type != formatQCOW2 {
		return nil, drivers.Invalid(diskFile, "a disk on top of an image needs the format qcow2")
	}

	doc.BackingStore = &libvirtxml.StorageVolumeBackingStore{
		Path:   base.path,
		Format: &libvirtxml.StorageVolumeTargetFormat{Type: base.format},
	}

	return doc, nil
}

func mebibytes(bytes uint64) uint64 { return (bytes + 1<<20 - 1) >> 20 }

// fetchedMarker returns the name of the volume that says that this attempt has downloaded the installer.
func (p *plan) fetchedMarker() string { return p.part(fmt.Sprint(partFetched, "-", p.spec.Retries)) }
