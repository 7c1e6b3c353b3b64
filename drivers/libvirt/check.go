package libvirt

import (
	"cmp"
	"context"
	"errors"

	"libvirt.org/go/libvirtxml"

	"github.com/muster-hq/muster/drivers"
)

// minFreeSpace is the free space in bytes that a new machine needs beside its image.
const minFreeSpace = 256 << 20

// Test implements drivers.Tester. It checks the pool and the network only if the settings name them, because hosts may
// override the defaults.
func (*Driver) Test(ctx context.Context, c drivers.Call) []drivers.Finding {
	o, optionsErr := parseOptions(c.Settings, "")
	s, err := connect(ctx, c)
	if err != nil {
		return drivers.Findings(err, optionsErr)
	}
	defer s.close()

	var poolErr, networkErr error
	if s.handle.Pool != "default" {
		_, poolErr = s.findPool()
	}

	if name := s.settings.text(keyBridge); name != "" {
		networkErr = s.checkBridge(name)
	} else if name := s.settings.text(keyNetwork); name != "" {
		networkErr = s.checkNetwork(name, false)
	}

	return drivers.Findings(optionsErr, poolErr, networkErr, s.checkMemory(o.memory))
}

// Check implements drivers.Checker.
func (*Driver) Check(ctx context.Context, c drivers.Call, spec drivers.Spec) (string, []drivers.Finding) {
	p, settingsErr := newPlan(c, spec)
	s, err := connect(ctx, c)
	if err != nil {
		return "", drivers.Findings(err, settingsErr)
	}
	defer s.close()

	p.session = s
	storageErr := p.checkStorage(ctx) // sets the pool
	if all := drivers.Findings(settingsErr, storageErr, p.checkDomain(ctx),
		p.checkMemory(p.memory), p.checkMAC()); len(all) > 0 {
		return "", all
	}

	return s.handle.String(), nil
}

// checkStorage returns all problems with the libvirt storage pool, the base image, the installer's files and the disk
// template, and checks that the pool has room for the machine. It always sets p.pool, to a placeholder if the pool is
// unusable, so that the remaining checks can still render the templates.
func (p *plan) checkStorage(ctx context.Context) error {
	poolErr := p.openRefreshedPool()
	if poolErr != nil {
		p.pool = &pool{s: p.session, dir: "/"}
	}

	errs := []error{poolErr}
	needed := uint64(minFreeSpace)
	var base *volume

	// forbidden means that the settings name a path that this user may not use, so do not even look at it.
	if p.image != "" && poolErr == nil && !p.forbidden {
		errs = append(errs, p.withBase(func(v *volume) error {
			base = v
			return nil
		}))
	}

	downloads := p.installerDownloads()

	// base is nil if the image has not been downloaded to the pool yet.
	if isURL(p.image) && base == nil {
		downloads = append(downloads, download{setting: keyImage, url: p.image})
	}

	for _, d := range downloads {
		size, err := p.probe(ctx, d)
		errs = append(errs, err)
		needed += size
	}

	// A virtual machine gets an overlay that starts out empty, but a container gets a full copy of its image.
	if p.endpoint.driver != driverLXC {
		_, err := p.renderDisk(ctx, base)
		errs = append(errs, err)
	} else if base != nil {
		needed += base.allocation
	}

	if poolErr == nil && p.pool.free < needed {
		errs = append(errs, drivers.Invalid(keyPool,
			"the pool %q is full: it has %d MiB free, and the machine needs %d; free some space or name another pool",
			p.handle.Pool, p.pool.free>>20, mebibytes(needed)))
	}

	return errors.Join(errs...)
}

// openRefreshedPool sets p.pool to the machine's pool, with up-to-date free space.
func (p *plan) openRefreshedPool() (err error) {
	if p.pool, err = p.openPool(); err != nil {
		return err
	}

	return p.pool.reload()
}

// checkDomain renders the template of the libvirt domain (the machine's definition) for each mode that the machine will
// boot in: the installed system and, if it has one, the installer. It returns the problems that would keep the domain
// from booting: no operating system, an invalid cloud-init seed, features that the hypervisor lacks, or missing
// networks.
func (p *plan) checkDomain(ctx context.Context) error {
	doc, err := p.renderDomain(ctx, modeInstalled)
	if err != nil {
		return err
	}

	if p.firstMode() == modeInstall {
		doc, err = p.renderDomain(ctx, modeInstall)
		if err != nil {
			return err
		}
	}

	hasNoSystem := p.image == "" && p.kernel == ""
	switch {
	case p.endpoint.driver == driverLXC && (p.kernel != "" || (p.image == "" && p.usesDisk(doc))):
		err = drivers.Invalid(keyImage, "a container needs a distribution with this setting, and runs no installer")
	case p.endpoint.driver == driverQEMU && hasNoSystem && p.bootsOnlyFromOwnDisk(doc):
		err = drivers.Invalid(keyImage,
			"the machine has nothing to boot: assign the host a distribution with this setting, or with %s and %s",
			keyKernel, keyInitrd)
	// A container's disk is attached to a loop device, which limits the length of its path.
	case p.endpoint.driver == driverLXC && p.usesDisk(doc) && len(p.pool.path(p.disk())) > maxLoopPath:
		err = drivers.Invalid(keyPool, "containers need a pool whose path has at most %d characters",
			maxLoopPath-1-len(p.disk()))
	case p.usesSeed():
		_, err = p.seed(ctx)
	}

	// With false, checkNetworks only looks and starts no network.
	return errors.Join(err, p.fitToHypervisor(doc), p.checkNetworks(doc, false))
}

// checkMAC returns an error if another domain has the address that the settings ask for.
func (p *plan) checkMAC() error {
	if p.settings.text(keyMAC) == "" {
		return nil
	}

	var inUse error
	err := p.eachDomain(func(d *domain) {
		for _, card := range d.doc.Devices.Interfaces {
			if card.MAC != nil && card.MAC.Address == p.mac && d.ref.UUID != p.id {
				inUse = drivers.Invalid(keyMAC,
					"%s is in use by another machine on the hypervisor: specify another address, or none", p.mac)
			}
		}
	})

	return cmp.Or(err, inUse)
}

// bootsOnlyFromOwnDisk reports whether the disk that Muster creates is the only thing a domain can boot from. A
// template may add another disk or a kernel.
func (p *plan) bootsOnlyFromOwnDisk(doc *libvirtxml.Domain) bool {
	return p.usesDisk(doc) && len(doc.Devices.Disks) == 1 && doc.OS.Kernel == ""
}
