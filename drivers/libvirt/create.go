package libvirt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/url"
	"path"
	"strconv"
	"strings"
	"time"

	virt "github.com/digitalocean/go-libvirt"
	"libvirt.org/go/libvirtxml"

	"github.com/muster-hq/muster/drivers"
)

const (
	// rebootTimeout is how long an installer may run on after it has reported that it is done.
	rebootTimeout = 3 * time.Minute
	// cloneTimeout bounds a copy within the hypervisor.
	cloneTimeout = 2 * time.Hour
)

var errDestroyed = drivers.Final(errors.New("the machine was destroyed"))

// Create implements drivers.Driver.
func (d *Driver) Create(ctx context.Context, c drivers.Call, spec drivers.Spec) (drivers.Machine, error) {
	p, err := newPlan(c, spec)
	if err != nil {
		return drivers.Machine{}, err
	}

	if p.session, err = connect(ctx, c); err != nil {
		return drivers.Machine{}, err
	}

	defer p.close()

	if p.pool, err = p.openPool(); err != nil {
		return drivers.Machine{}, err
	}

	if err := p.undoIfDestroyed(); err != nil {
		return drivers.Machine{}, err
	}

	m, err := d.step(ctx, p)
	if late := p.undoIfDestroyed(); err == nil || errors.Is(late, errDestroyed) {
		err = late
	}

	m.Handle = p.handle.String()
	return m, err
}

// undoIfDestroyed deletes what a late call has created, and then returns errDestroyed.
func (p *plan) undoIfDestroyed() error {
	if gone, err := p.pool.has(goneMarker(p.call.Key)); !gone {
		return err
	}

	return cmp.Or(p.deleteMachine(p.pool), errDestroyed)
}

func preparing(step drivers.Step, progress string) drivers.Machine {
	return drivers.Machine{State: drivers.Preparing, Step: step, Progress: progress}
}

// step does the first step that the hypervisor does not show as done.
func (d *Driver) step(ctx context.Context, p *plan) (drivers.Machine, error) {
	dom, err := p.ownDomain()
	switch {
	case errors.Is(err, errNoDomain):
	case err != nil:
		return drivers.Machine{}, err
	case dom.meta.Mode == modeInstall:
		return d.followInstaller(ctx, p, dom)
	case dom.active():
		return p.machine(dom), nil
	default:
		return p.launch(ctx, modeInstalled, dom)
	}

	work, err := p.pendingCopy()
	if err != nil {
		return drivers.Machine{}, err
	}

	if work != nil {
		if !d.beginCopy(p.call.Owner.Organization) {
			return preparing(drivers.StepImage, "waiting for another download to finish"), nil
		}

		defer d.endCopy(p.call.Owner.Organization)
		return preparing(drivers.StepDisk, "creating the disk"), work(ctx)
	}

	if created, err := p.ensureDisk(ctx); created || err != nil {
		return preparing(drivers.StepSeed, "writing the agent's token"), err
	}

	return p.launch(ctx, p.firstMode(), nil)
}

// pendingCopy returns what is left of the step "image", or nil.
func (p *plan) pendingCopy() (func(context.Context) error, error) {
	switch {
	case p.endpoint.driver == driverTest: // it stores no content
	case isURL(p.image):
		if v, err := p.findBase(p.pool); v == nil {
			return p.fetchImage, err
		}
	case p.checksum != "":
		if done, err := p.pool.has(p.part(partVerified)); !done {
			return p.verifyBase, err
		}
	case len(p.installerDownloads()) > 0:
		if done, err := p.pool.has(p.fetchedMarker()); !done {
			return p.fetchInstaller, err
		}
	}

	return nil, nil
}

func (p *plan) verifyBase(context.Context) error {
	return p.withBase(func(v *volume) error {
		if _, err := p.verify(v, path.Base(v.path)); err != nil {
			return err
		}

		return p.pool.touch(p.part(partVerified))
	})
}

// ensureDisk creates the machine's disk unless it is complete, and reports whether it did.
func (p *plan) ensureDisk(ctx context.Context) (created bool, err error) {
	if doc, err := p.renderDomain(ctx, p.firstMode()); err != nil || !p.usesDisk(doc) {
		return false, err
	}

	if p.image == "" {
		return p.ensureDiskOn(ctx, nil)
	}

	err = p.withBase(func(base *volume) (err error) {
		if base == nil && p.endpoint.driver != driverTest {
			return errors.New("the image was deleted meanwhile")
		}

		created, err = p.ensureDiskOn(ctx, base)
		return err
	})

	return created, err
}

func (p *plan) ensureDiskOn(ctx context.Context, base *volume) (created bool, err error) {
	// libvirt lists a volume while it still writes it, so only the marker says that it is complete.
	name := p.disk()
	marker := p.part(partCopied + "-" + digest(p.image+p.checksum))
	exists, diskErr := p.pool.has(name)
	if complete, err := p.pool.has(marker); (exists && complete) || err != nil || diskErr != nil {
		return false, cmp.Or(diskErr, err)
	}

	// A delayed call of an old leader must not replace the disk that the new leader has put to use.
	if _, err := p.ownDomain(); !errors.Is(err, errNoDomain) {
		return false, cmp.Or(err, errors.New("another call has defined the machine meanwhile"))
	}

	if err = p.pool.deleteAll(p.part(partCopied)); err == nil && exists {
		if err = p.checkDiskUnused(p.pool, nil); err == nil {
			err = p.pool.delete(name)
		}
	}

	if err != nil {
		return false, err
	}

	err = p.during(drivers.StepDisk, "creating the disk", cloneTimeout, func() error {
		if p.endpoint.driver == driverLXC && base != nil { // the kernel cannot mount an overlay of qcow2
			if err := p.pool.touch(p.part(partDisk)); err != nil {
				return err
			}

			return p.pool.createFrom(name, formatRaw, base)
		}

		doc, err := p.renderDisk(ctx, base)
		if err != nil {
			return err
		}

		if err = p.pool.create(doc); refused(err) {
			return drivers.Invalid(diskFile, "%s", explain(err))
		}

		return err
	})
	if err != nil {
		return false, err
	}

	return true, p.pool.touch(marker)
}

// launch writes the token, defines the domain and starts it. earlier is its present definition, or nil.
func (p *plan) launch(ctx context.Context, mode string, earlier *domain) (m drivers.Machine, err error) {
	doc, err := p.renderDomain(ctx, mode)
	if err != nil {
		return m, err
	}

	meta, err := p.metadata(mode, earlier)
	if err != nil {
		return m, err
	}

	meta.writeTo(doc)
	p.call.Report(drivers.StepSeed, "writing the agent's token")
	if err := p.handOver(ctx, doc); err != nil {
		return m, err
	}

	p.call.Report(drivers.StepDefine, "defining the domain")
	if err := p.defineAs(doc, earlier); err != nil {
		return m, err
	}

	dom, err := p.ownDomain()
	if err = cmp.Or(err, p.checkMAC()); err != nil { // of two machines that are defined at once, one sees the other
		return m, err
	}

	p.call.Report(drivers.StepStart, "starting the domain "+doc.Name+busWarning(p.spec.Bus))
	if err := p.power(dom, drivers.Start); err != nil {
		return m, err
	}

	if dom, err = p.ownDomain(); err != nil {
		return m, err
	}

	if mode == modeInstall {
		return p.installing(dom, "the installer is running"), nil
	}

	return p.machine(dom), nil
}

// busWarning returns a remark if all addresses of the bus are on the loopback, which a machine does not share.
func busWarning(bus []string) string {
	for _, address := range bus {
		if u, err := url.Parse(address); err == nil && u.Hostname() != "localhost" &&
			!net.ParseIP(u.Hostname()).IsLoopback() {
			return ""
		}
	}

	return "; its agent cannot reach a bus on the loopback: start the server with --advertise or --public-bus-url"
}

func (p *plan) defineAs(doc *libvirtxml.Domain, earlier *domain) error {
	if err := p.fitToHypervisor(doc); err != nil {
		return err
	}

	if earlier != nil {
		doc.Name = earlier.doc.Name
	}

	err := p.define(doc)
	if earlier == nil && hasCode(err, virt.ErrOperationFailed) { // another domain has the name
		doc.Name += "-" + strings.ToLower(p.call.Key[:8])
		err = p.define(doc)
	}

	if refused(err) {
		return drivers.Invalid(domainFile, "libvirt refuses the domain: %s", explain(err))
	}

	return wrap("define the domain", err)
}

func (p *plan) installing(dom *domain, progress string) drivers.Machine {
	m := p.machine(dom)
	if m.State == drivers.Paused {
		progress = "the installation is paused: " + cmp.Or(m.Reason, "resume the machine") + " (muster machine resume HOST)"
	}

	m.State = drivers.Preparing
	m.Step = drivers.StepInstall
	m.Progress = progress
	return m
}

// followInstaller does the next step for a domain that is defined with an installer.
func (d *Driver) followInstaller(ctx context.Context, p *plan, dom *domain) (drivers.Machine, error) {
	done := p.spec.Installer == drivers.InstallerDone
	reason := virt.DomainShutoffReason(dom.reason)
	switch {
	case done && dom.active():
		return p.installing(dom, "the installer is done; waiting for its reboot"), p.forceReboot(dom, d.now())
	case done:
		return p.launch(ctx, modeInstalled, dom)
	case dom.meta.Retries < p.spec.Retries: // libvirt remembers why a domain stopped until it is undefined
		return preparing(drivers.StepImage, "starting the installation again"), p.deleteDomain(dom)
	case p.spec.Installer == drivers.InstallerFailed:
		return drivers.Machine{}, drivers.Final(errors.New("the installer failed"))
	case dom.active():
		return p.installing(dom, "the installer is running"), nil
	case reason == virt.DomainShutoffShutdown:
		return p.launch(ctx, modeInstalled, dom)
	case reason == virt.DomainShutoffDestroyed || reason == virt.DomainShutoffCrashed:
		return drivers.Machine{},
			drivers.Final(errors.New("the machine was turned off during its installation: provision it again"))
	}

	return p.launch(ctx, modeInstall, dom)
}

// forceReboot turns the domain off if it was first called for it more than rebootTimeout ago.
func (p *plan) forceReboot(dom *domain, now time.Time) error {
	prefix := p.part(partMarker + "installed-")
	markers, err := p.pool.list(prefix)
	if err != nil {
		return err
	}

	if len(markers) == 0 {
		return p.pool.touch(fmt.Sprint(prefix, now.Unix()))
	}

	if olderThan(strings.TrimPrefix(markers[0].Name, prefix), now.Add(-rebootTimeout)) {
		return p.power(dom, drivers.Off)
	}

	return nil
}

// olderThan reports whether a number of seconds since 1970 is before limit.
func olderThan(text string, limit time.Time) bool { return seconds(text) < float64(limit.Unix()) }

// seconds parses a number of seconds. Every comparison with the result for another text is false.
func seconds(text string) float64 {
	if n, err := strconv.ParseFloat(text, 64); err == nil {
		return n
	}

	return math.NaN()
}
