package libvirt

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"path"
	"slices"
	"strings"

	virt "github.com/digitalocean/go-libvirt"
	"github.com/kdomanski/iso9660"
	"libvirt.org/go/libvirtxml"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
)

// dirSuffix ends the names of volumes that are directories.
const dirSuffix = ".d"

func (p *plan) usesSeed() bool {
	auto := p.handover == "auto" && p.kernel == "" && slices.Contains(p.files, userDataFile)
	return p.endpoint.driver != driverLXC && (auto || p.handover == "seed")
}

// handOver makes the enrollment token and the bus addresses available to the machine, either as systemd credentials or
// on a cloud-init seed disk. It writes them to volumes and adds references to doc, so that the domain XML contains no
// secret.
func (p *plan) handOver(ctx context.Context, doc *libvirtxml.Domain) error {
	if !p.usesSeed() {
		return p.pool.addCredentials(doc, p.part(partEnroll), map[string]string{
			"muster.token": p.spec.Token,
			"muster.bus":   strings.Join(p.spec.Bus, " "),
		})
	}

	image, err := p.seed(ctx)
	if err != nil {
		return err
	}

	doc.Devices.Disks = append(doc.Devices.Disks, libvirtxml.DomainDisk{ // cloud kernels have no driver for a CD-ROM
		Driver:   &libvirtxml.DomainDiskDriver{Name: "qemu", Type: formatRaw},
		Source:   &libvirtxml.DomainDiskSource{File: &libvirtxml.DomainDiskSourceFile{File: p.pool.path(p.part(partSeed))}},
		Target:   &libvirtxml.DomainDiskTarget{Dev: "vdz", Bus: "virtio"},
		ReadOnly: &libvirtxml.DomainDiskReadOnly{},
	})

	return p.pool.write(p.part(partSeed), image)
}

// addCredentials passes systemd credentials, by name, to the domain doc. It stores the values in volumes whose names
// begin with prefix. A virtual machine reads them through QEMU's firmware configuration device. A container has no
// firmware, so it gets a directory mounted at /etc/credstore.
func (p *pool) addCredentials(doc *libvirtxml.Domain, prefix string, credentials map[string]string) error {
	names := slices.Sorted(maps.Keys(credentials))
	write := func(to *pool, prefix string) error {
		for _, name := range names {
			if err := to.write(prefix+name, []byte(credentials[name]+"\n")); err != nil {
				return err
			}
		}

		return nil
	}

	if p.s.endpoint.driver != driverLXC {
		firmware := &libvirtxml.DomainSysInfoFWCfg{}
		for _, name := range names {
			firmware.Entry = append(firmware.Entry, libvirtxml.DomainSysInfoEntry{
				Name: "opt/io.systemd.credentials/" + name,
				File: p.path(prefix + "-" + name),
			})
		}

		doc.SysInfo = append(doc.SysInfo, libvirtxml.DomainSysInfo{FWCfg: firmware})
		return write(p, prefix+"-")
	}

	dir := prefix + dirSuffix
	doc.Devices.Filesystems = append(doc.Devices.Filesystems, libvirtxml.DomainFilesystem{
		Source:   &libvirtxml.DomainFilesystemSource{Mount: &libvirtxml.DomainFilesystemSourceMount{Dir: p.path(dir)}},
		Target:   &libvirtxml.DomainFilesystemTarget{Dir: "/etc/credstore"},
		ReadOnly: &libvirtxml.DomainFilesystemReadOnly{},
	})

	if err := p.create(newVolume(dir, formatDir)); err != nil {
		return err
	}

	// libvirt writes files only in pools, so inDir opens the directory as a temporary pool.
	return p.s.inDir(p.path(dir), func(inside *pool) error { return write(inside, "") })
}

// seed returns an ISO image for cloud-init's NoCloud data source. It contains the machine's id and host name, the
// distribution's rendered user-data and network-config files, and, unless the machine is agentless, a script that
// configures and starts the agent. The image is secret, because it contains the enrollment token.
func (p *plan) seed(ctx context.Context) ([]byte, error) {
	// strings always encode
	meta, _ := json.Marshal(map[string]string{"instance-id": p.call.Key, "local-hostname": model.Hostname(p.spec.Host)})

	// The vendor data delivers the token to a preinstalled agent even if the user data does not mention it. It is a script
	// because cloud-init would merge a configuration with the user's, whose keys could replace ours.
	vendor := "#!/bin/sh\n[ -x /usr/bin/muster-agent ] && [ ! -e /etc/muster-agent/agent.yaml ] || exit 0\n" +
		"mkdir -p /etc/muster-agent\n" +
		"umask 077\ncat >/etc/muster-agent/token <<'END'\n" + p.spec.Token + "\nEND\n" +
		"cat >/etc/muster-agent/agent.yaml <<'END'\nbus: [\"" + strings.Join(p.spec.Bus, `", "`) + "\"]\nEND\n" +
		"systemctl --no-block start muster-agent\n"

	// This empty user data is replaced below if the distribution has its own.
	files := map[string][]byte{
		"meta-data":   meta,
		"vendor-data": []byte(vendor),
		userDataFile:  []byte("#cloud-config\n{}\n"),
	}

	if p.spec.Agentless {
		delete(files, "vendor-data")
	}

	for _, name := range []string{userDataFile, "network-config"} {
		if slices.Contains(p.files, name) {
			text, err := p.render(ctx, drivers.OfDistribution, name, p.firstMode())
			if err != nil {
				return nil, err
			}

			files[name] = text
		}
	}

	return isoImage("cidata", files)
}

func isoImage(label string, files map[string][]byte) ([]byte, error) {
	writer, err := iso9660.NewWriter() // uses a temporary directory of mode 0700
	if err != nil {
		return nil, wrap("create the seed", err)
	}

	for name, content := range files {
		err = errors.Join(err, writer.AddFile(bytes.NewReader(content), name))
	}

	var image bytes.Buffer
	err = errors.Join(err, writer.WriteTo(&image, label), writer.Cleanup())
	return image.Bytes(), wrap("create the seed", err)
}

// CleanUp implements drivers.Cleaner. Provisioning calls it after the machine's agent has enrolled. It removes the
// enrollment token from the domain's definition and from the storage pool, and deletes the installer's files and the
// empty volumes that mark progress. The token's volumes are only emptied while the machine still refers to them; a
// later call deletes them.
func (*Driver) CleanUp(ctx context.Context, c drivers.Call) error {
	s, err := connect(ctx, c)
	if err != nil {
		return err
	}
	defer s.close()

	storage, err := s.openPool()
	if err != nil {
		return err
	}

	dom, err := s.detachOwnToken(storage)

	// Without a domain, dom is nil and only the volumes are left to clean up.
	if err != nil && !errors.Is(err, errNoDomain) {
		return err
	}

	if gone, err := storage.has(goneMarker(c.Key)); err != nil {
		return err
	} else if gone {
		// Destroy has run concurrently, and detachToken may have defined the domain again.
		return s.deleteMachine(storage)
	}

	// A container that reboots itself mounts its credentials directory again, so empty the directory but keep it.
	if exists, err := storage.has(s.part(partEnroll + dirSuffix)); err != nil {
		return err
	} else if exists {
		if err := storage.emptyDir(s.part(partEnroll + dirSuffix)); err != nil {
			return err
		}
	}

	if err := storage.deleteParts(partKernel, partInitrd, partMarker); err != nil {
		return err
	}

	return s.deleteToken(storage, dom)
}

// detachOwnToken calls detachToken for the machine's domain, which it returns.
func (s *session) detachOwnToken(storage *pool) (*domain, error) {
	dom, err := s.ownDomain()
	if err != nil {
		return nil, err
	}

	return dom, s.detachToken(storage, dom)
}

// deleteToken deletes the volumes that hold the enrollment token. While the machine runs or has saved memory, it
// empties them instead, because libvirt needs the files to restore or migrate the machine. d is the machine's domain,
// or nil.
func (s *session) deleteToken(p *pool, d *domain) error {
	// The token is either in credential volumes (partEnroll) or on the cloud-init seed disk (partSeed).
	if d == nil {
		return p.deleteParts(partEnroll+"-", partSeed)
	}

	saved, err := s.isSaved(d)
	if err != nil {
		return err
	}

	if !saved && !d.active() {
		return p.deleteParts(partEnroll+"-", partSeed)
	}

	volumes, err := p.parts(partEnroll+"-", partSeed)
	names := map[string]bool{}
	for _, v := range volumes {
		names[v.Name] = true
	}

	// Emptying a volume deletes and recreates it, and an earlier call may have been interrupted in between. So also
	// recreate the volumes that the running domain refers to.
	files := storagePaths(d.doc)
	for _, info := range d.doc.SysInfo {
		for _, entry := range cmp.Or(info.FWCfg, &libvirtxml.DomainSysInfoFWCfg{}).Entry {
			files = append(files, entry.File)
		}
	}

	for _, file := range files {
		if name := path.Base(file); name == s.part(partSeed) || strings.HasPrefix(name, s.part(partEnroll+"-")) {
			names[name] = true
		}
	}

	for name := range names {
		writeErr := p.write(name, nil)
		err = cmp.Or(err, writeErr)
	}

	return err
}

// detachToken removes the references to the token's volumes, which handOver added, from a domain's persistent
// definition. It returns an error while the domain is still defined to boot its installer.
func (s *session) detachToken(p *pool, d *domain) error {
	if d.meta.Mode == modeInstall {
		return errors.New("the installation is not finished")
	}

	doc, err := s.domainXML(d.ref, virt.DomainXMLInactive|virt.DomainXMLSecure)
	if err != nil {
		return wrap("read the domain", err)
	}

	isCredential := func(path string) bool { return strings.HasPrefix(path, p.path(s.part(partEnroll))) }
	doc.SysInfo = slices.DeleteFunc(doc.SysInfo, func(info libvirtxml.DomainSysInfo) bool {
		return info.FWCfg != nil && len(info.FWCfg.Entry) > 0 && isCredential(info.FWCfg.Entry[0].File)
	})
	doc.Devices.Filesystems = slices.DeleteFunc(doc.Devices.Filesystems, func(f libvirtxml.DomainFilesystem) bool {
		return isCredential(mountPath(f))
	})
	doc.Devices.Disks = slices.DeleteFunc(doc.Devices.Disks, func(disk libvirtxml.DomainDisk) bool {
		return diskPath(disk) == p.path(s.part(partSeed))
	})
	return wrap("define the domain without its token", s.define(doc))
}
