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

// Create implements drivers.Driver. It performs the next missing step, and reports Preparing until the domain runs its
// installed system.
//
// A delayed call from a former leader can overlap with Destroy. Create therefore looks for Destroy's marker both before
// and after the step, and deletes whatever it has created if the marker exists.
//
// Destroy's marker is an empty volume in the machine's storage pool. The leader is the cluster node that runs
// provisioning.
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

	// A destruction takes precedence over the step's own error, which it may have caused.
	if destroyedErr := p.undoIfDestroyed(); err == nil || errors.Is(destroyedErr, errDestroyed) {
		err = destroyedErr
	}

	m.Handle = p.handle.String()
	return m, err
}

// undoIfDestroyed checks whether the pool marks the machine as destroyed. If so, it deletes the machine's domain and
// volumes and returns errDestroyed, or the error of the deletion.
func (p *plan) undoIfDestroyed() error {
	if gone, err := p.pool.has(goneMarker(p.call.Key)); !gone {
		return err
	}

	return cmp.Or(p.deleteMachine(p.pool), errDestroyed)
}

func preparing(step drivers.Step, progress string) drivers.Machine {
	return drivers.Machine{State: drivers.Preparing, Step: step, Progress: progress}
}

// step inspects the hypervisor and performs the first step of creation that is not done yet. The order is: download or
// verify the image or installer, create the disk, define and start the domain, and wait for the installer if there is
// one. A Preparing result names the step that comes next.
func (d *Driver) step(ctx context.Context, p *plan) (drivers.Machine, error) {
	dom, err := p.ownDomain()
	switch {
	case errors.Is(err, errNoDomain):
	// The domain is defined last, so its image or disk may be missing too.
	case err != nil:
		return drivers.Machine{}, err
	// The domain's metadata says that it is defined to boot an installer.
	case dom.meta.Mode == modeInstall:
		return d.followInstaller(ctx, p, dom)
	case dom.active():
		return p.machine(dom), nil
	// The domain is defined but off, so start it.
	default:
		return p.launch(ctx, modeInstalled, dom)
	}

	copyImage, err := p.pendingCopy()
	if err != nil {
		return drivers.Machine{}, err
	}

	if copyImage != nil {
		// The node limits concurrent downloads. Provisioning calls Create again later.
		if !d.beginCopy(p.call.Owner.Organization) {
			return preparing(drivers.StepImage, "waiting for another download to finish"), nil
		}

		defer d.endCopy(p.call.Owner.Organization)
		return preparing(drivers.StepDisk, "creating the disk"), copyImage(ctx)
	}

	if created, err := p.ensureDisk(ctx); created || err != nil {
		return preparing(drivers.StepSeed, "writing the agent's token"), err
	}

	return p.launch(ctx, p.firstMode(), nil)
}

// pendingCopy returns the function that downloads or verifies the machine's image or installer, or nil if that is
// already done or not needed.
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

// ensureDiskOn creates the machine's disk from the image base, or an empty disk if base is nil. It reports whether it
// created one, and does nothing if a complete disk exists. It replaces a disk that an interrupted call left behind, or
// that was created from another image.
func (p *plan) ensureDiskOn(ctx context.Context, base *volume) (created bool, err error) {
	exists, err := p.pool.has(p.disk())
	if err != nil {
		return false, err
	}

	// libvirt lists a volume while it is still writing it, so only the marker shows that the disk is complete.
	marker := p.part(partCopied + "-" + digest(p.image+p.checksum))
	complete, err := p.pool.has(marker)
	if err != nil || (exists && complete) {
		return false, err
	}

	// A delayed call from a former leader must not replace a disk that the new leader is already using.
	_, err = p.ownDomain()
	if err == nil {
		return false, errors.New("another call has defined the machine meanwhile")
	}

	if !errors.Is(err, errNoDomain) {
		return false, err
	}

	// Delete old markers first, so that none can vouch for the new disk before it is complete.
	if err := p.pool.deleteAll(p.part(partCopied)); err != nil {
		return false, err
	}

	if exists {
		if err := p.deleteUnusedDisk(); err != nil {
			return false, err
		}
	}

	err = p.withHeartbeat(drivers.StepDisk, "creating the disk", cloneTimeout, func() error {
		return p.createDisk(ctx, base)
	})
	if err != nil {
		return false, err
	}

	return true, p.pool.touch(marker)
}

// deleteUnusedDisk deletes the disk of a machine that has no domain. It fails if anything else uses the disk.
func (p *plan) deleteUnusedDisk() error {
	if err := p.checkDiskUnused(p.pool, nil); err != nil {
		return err
	}

	return p.pool.delete(p.disk())
}

// createDisk creates the volume for the machine's disk. base is its image, or nil for an empty disk.
func (p *plan) createDisk(ctx context.Context, base *volume) error {
	// The kernel cannot mount a qcow2 overlay, so a container gets a raw copy. The copy's short name does not identify its
	// owner, so an empty volume with the regular name does.
	if p.endpoint.driver == driverLXC && base != nil {
		if err := p.pool.touch(p.part(partDisk)); err != nil {
			return err
		}

		return p.pool.createFrom(p.disk(), formatRaw, base)
	}

	doc, err := p.renderDisk(ctx, base)
	if err != nil {
		return err
	}

	err = p.pool.create(doc)
	if isRefusal(err) {
		return drivers.Invalid(diskFile, "%s", explain(err))
	}

	return err
}

// launch writes the agent's enrollment token to the storage pool, defines the libvirt domain and starts it. mode
// selects whether the domain boots the installer or the installed system. existing is the domain if it is already
// defined, or nil. The three steps happen in one call, because a later call could not tell a partly written token from
// a complete one.
func (p *plan) launch(ctx context.Context, mode string, existing *domain) (m drivers.Machine, err error) {
	doc, err := p.renderDomain(ctx, mode)
	if err != nil {
		return m, err
	}

	meta, err := p.metadata(mode, existing)
	if err != nil {
		return m, err
	}

	meta.writeTo(doc)
	p.call.Report(drivers.StepSeed, "writing the agent's token")

	// handOver writes the token to volumes, and adds references to them to doc.
	if err := p.handOver(ctx, doc); err != nil {
		return m, err
	}

	p.call.Report(drivers.StepDefine, "defining the domain")
	if err := p.defineAs(doc, existing); err != nil {
		return m, err
	}

	dom, err := p.ownDomain()
	if err != nil {
		return m, err
	}

	// Check the address after defining the domain. If two machines claim it concurrently, at least one sees the other.
	if err := p.checkMAC(); err != nil {
		return m, err
	}

	p.call.Report(drivers.StepStart, "starting the domain "+doc.Name+busWarning(p.spec.Bus))
	if err := p.power(dom, drivers.Start); err != nil {
		return m, err
	}

	// Read the domain again to report its state after the start.
	if dom, err = p.ownDomain(); err != nil {
		return m, err
	}

	if mode == modeInstall {
		return p.installing(dom, "the installer is running"), nil
	}

	return p.machine(dom), nil
}

// busWarning returns a warning to append to a progress message if the bus has only loopback addresses, which a machine
// cannot reach. Otherwise it returns "".
func busWarning(bus []string) string {
	for _, address := range bus {
		if u, err := url.Parse(address); err == nil && u.Hostname() != "localhost" &&
			!net.ParseIP(u.Hostname()).IsLoopback() {
			return ""
		}
	}

	return "; its agent cannot reach a bus on the loopback: start the server with --advertise or --public-bus-url"
}

// defineAs defines the domain in libvirt. An existing domain (earlier) keeps its name. If another domain has the name
// of a new one, the start of the machine's id is appended to it.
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

	if isRefusal(err) {
		return drivers.Invalid(domainFile, "libvirt refuses the domain: %s", explain(err))
	}

	return wrap("define the domain", err)
}

// installing returns the report for a domain that is running its installer. If the domain is paused, the report says so
// instead of progress.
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

// followInstaller performs the next step for a domain that is defined to boot an installer. It waits while the
// installer runs, and boots the installed system once the installer has finished and the domain is off. If provisioning
// was restarted, it deletes the domain so that the installation starts over.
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
	// An orderly shutdown counts as a finished installation, even without a report.
	case reason == virt.DomainShutoffShutdown:
		return p.launch(ctx, modeInstalled, dom)
	case reason == virt.DomainShutoffDestroyed || reason == virt.DomainShutoffCrashed:
		return drivers.Machine{},
			drivers.Final(errors.New("the machine was turned off during its installation: provision it again"))
	}

	// The domain is off for another reason, such as never having been started.
	return p.launch(ctx, modeInstall, dom)
}

// forceReboot turns off a domain whose installer reported success but has not rebooted within rebootTimeout. The first
// call stores the current time in the name of a marker volume, and later calls compare against it.
func (p *plan) forceReboot(dom *domain, now time.Time) error {
	prefix := p.part(partMarker + "installed-")
	markers, err := p.pool.list(prefix)
	if err != nil {
		return err
	}

	if len(markers) == 0 {
		return p.pool.touch(fmt.Sprint(prefix, now.Unix()))
	}

	if isOlderThan(strings.TrimPrefix(markers[0].Name, prefix), now.Add(-rebootTimeout)) {
		return p.power(dom, drivers.Off)
	}

	return nil
}

// isOlderThan reports whether text, a Unix time in seconds, is before limit. It returns false if text is not a number.
func isOlderThan(text string, limit time.Time) bool { return seconds(text) < float64(limit.Unix()) }

// seconds parses a number of seconds. It returns NaN for invalid input, so that < and > are both false.
func seconds(text string) float64 {
	if n, err := strconv.ParseFloat(text, 64); err == nil {
		return n
	}

	return math.NaN()
}
