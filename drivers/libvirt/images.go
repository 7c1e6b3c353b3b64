package libvirt

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	virt "github.com/digitalocean/go-libvirt"
	"libvirt.org/go/libvirtxml"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
)

const (
	haltTimeout = 5 * time.Minute // of a shutdown, and of the boot that resets an image
	maxLabel    = 150             // bytes that a file name has left for the name of an image
)

// Images implements drivers.Imager. It includes the volumes that people have put into the pool and no domain uses.
func (d *Driver) Images(ctx context.Context, c drivers.Call) (images []model.Image, err error) {
	found, err := d.Discover(ctx, c)
	for _, f := range found {
		if f.Kind != drivers.KindImage || f.Name == incompleteImageName ||
			(f.Owner != (drivers.Owner{}) && f.Owner.Organization != c.Owner.Organization) {
			continue
		}

		if strings.Contains(f.ID, "@") {
			f.ID = f.Properties["path"]
		}

		images = append(images, model.Image{
			ID:       f.ID,
			Name:     f.Name,
			Size:     f.Size,
			Overlays: f.Overlays,
			Settings: []model.Setting{},
		})
	}

	return images, err
}

// ImageParameters implements drivers.Imager.
func (*Driver) ImageParameters() []model.Parameter { return []model.Parameter{} }

// CreateImage implements drivers.Imager. It shuts a running machine down while its disk is copied, and starts it again
// afterwards. It succeeds without copying if the same request has already created the image, and returns a final error
// if another image of the organization has the name.
func (*Driver) CreateImage(ctx context.Context, c drivers.Call, image model.Image) error {
	label := url.QueryEscape(image.Name)
	if label == "" || len(label) > maxLabel {
		return drivers.Final(fmt.Errorf("specify an image name of at most %d letters and digits", maxLabel))
	}

	return withDomain(ctx, c, func(s *session, d *domain) error {
		storage, err := s.openPool()
		if err != nil {
			return err
		}

		// The name is derived from the request, so a repeated call computes the same one.
		name := s.imageName(c.Key + label + image.ID)
		imageVolumes, err := storage.list(volumeName{imageKey, ownerTag(c.Owner), ""}.String())
		if err != nil {
			return err
		}

		// A complete image has a marker volume whose name ends with the image's label.
		for _, v := range imageVolumes {
			if other, same := strings.CutSuffix(v.Name, okInfix+label); same && other == name {
				return nil
			} else if same {
				return drivers.Final(fmt.Errorf("there is an image %q already: specify another name", image.Name))
			}
		}

		if err := s.writeImage(ctx, storage, d, name); err != nil {
			_ = storage.delete(name) // if this fails, Discover lists the volume as an incomplete image
			return err
		}

		return storage.touch(name + okInfix + label)
	})
}

// writeImage copies the machine's disk to the volume name, and removes the machine's identity from the copy. A
// container's copy is prepared in a temporary volume, because only short names can be attached to a loop device.
func (s *session) writeImage(ctx context.Context, p *pool, d *domain, name string) error {
	draft := name
	if s.endpoint.driver == driverLXC {
		draft = s.loopPart(partReset)
		defer p.delete(draft) // if this fails, Destroy deletes it
	}

	if err := s.copyDisk(ctx, p, d, draft); err != nil {
		return err
	}

	return s.withHeartbeat(drivers.StepImage, "removing the machine's identity from the image",
		cloneTimeout, func() error {
			// Delete the temporary volumes even if the reset has failed.
			resetErr := s.reset(ctx, p, d, draft)
			refreshErr := p.refresh()
			deleteErr := p.deleteParts(partReset)
			if err := cmp.Or(resetErr, refreshErr, deleteErr); err != nil || draft == name {
				return err
			}

			return p.clone(name, formatRaw, &volume{ref: p.volumeRef(draft)})
		})
}

// copyDisk copies the machine's disk to the volume name. A running machine is shut down for the copy and started again
// afterwards. A marker volume records that it was running, so that a repeated call restarts it too.
func (s *session) copyDisk(ctx context.Context, p *pool, d *domain, name string) error {
	disk, err := s.diskForImage(p, d)
	if err != nil {
		return err
	}

	if d.active() {
		if err := p.touch(s.part(partHalted)); err != nil {
			return err
		}

		halt := func() error { return s.halt(ctx, d) }
		if err := s.withHeartbeat(drivers.StepImage, "shutting the machine down", haltTimeout, halt); err != nil {
			return err
		}
	}

	copyErr := s.withHeartbeat(drivers.StepImage, "copying the disk", cloneTimeout, func() error {
		return p.clone(name, disk.format, disk)
	})

	// If libvirt rejected the copy, the error is final, and the machine is started again before it is returned. After a
	// temporary failure, such as a lost connection, the machine stays off, because the call will be repeated. The
	// rejection ErrOperationInvalid is temporary too: it means that an earlier copy is still running.
	if isRefusal(copyErr) && !hasCode(copyErr, virt.ErrOperationInvalid) {
		copyErr = drivers.Final(copyErr)
	} else if copyErr != nil {
		return copyErr
	}

	// Without the marker, the machine was off to begin with, so it stays off.
	if halted, err := p.has(s.part(partHalted)); !halted {
		return cmp.Or(copyErr, err)
	}

	// d was read before the shutdown. With its old state, power would only try to resume it.
	d.state = virt.DomainShutoff
	if err := s.power(d, drivers.Start); err != nil {
		return err
	}

	deleteErr := p.delete(s.part(partHalted))
	return cmp.Or(copyErr, deleteErr)
}

// diskForImage returns the disk of the domain d, or an error if the disk cannot safely be turned into an image.
func (s *session) diskForImage(p *pool, d *domain) (*volume, error) {
	disk, err := p.get(s.disk())
	if err != nil {
		return nil, err
	}

	if disk == nil || !slices.Contains(storagePaths(d.doc), disk.path) {
		return nil, drivers.Final(errors.New("the machine does not run on the disk that Muster created"))
	}

	for _, used := range d.doc.Devices.Disks {
		// libvirt guesses formats, and a guest can write a header to a raw disk that names any file of the hypervisor.
		if diskPath(used) == disk.path && (used.Driver == nil || used.Driver.Type != formatQCOW2) {
			return nil, drivers.Final(errors.New("only a disk in the format qcow2 can become an image"))
		}
	}

	if err := s.checkImage(d.meta); err != nil {
		return nil, err
	}

	return disk, nil
}

// halt shuts a domain down and waits until it is off. It repeats the request, because a machine that is still booting
// misses it.
func (s *session) halt(ctx context.Context, d *domain) (err error) {
	tick := time.Tick(2 * time.Second)
	limit := time.After(haltTimeout)
	for {
		if err := s.power(d, drivers.Stop); err != nil && !isRefusal(err) {
			return err
		}

		if d, err = s.ownDomain(); err != nil || !d.active() {
			return err
		}

		select {
		case <-tick:
		case <-ctx.Done():
			return ctx.Err()
		case <-limit:
			return drivers.Final(errors.New("the machine does not shut down: turn it off, then create the image"))
		}
	}
}

// reset removes the identity of the machine d from image, a copy of its disk. libvirt cannot edit files inside a disk,
// so reset boots the image once in a temporary domain with the systemd credential muster.reset. A unit from the agent's
// package then deletes the identity and shuts the domain down.
//
// It returns a final error if the domain does not boot, is stopped in another way, or still runs after haltTimeout.
func (s *session) reset(ctx context.Context, p *pool, d *domain, image string) error {
	if s.endpoint.driver == driverTest { // it runs nothing
		return nil
	}

	domainXML, err := s.resetDomain(p, d, image)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, haltTimeout)
	defer cancel()

	helperSession, err := connect(ctx, s.call) // libvirt destroys the domain when this connection ends
	if err != nil {
		return err
	}

	// Subscribe before starting the domain, or its shutdown could be missed.
	events, err := helperSession.events(ctx)
	if err != nil {
		return err
	}

	// The channel must be drained until it is closed, or the goroutine that sends events would block.
	defer func() {
		helperSession.close()
		for range events {
		}
	}()

	helper, err := helperSession.startDomain(func() (virt.Domain, error) {
		return helperSession.rpc.DomainCreateXML(domainXML, virt.DomainStartAutodestroy)
	})
	if isRefusal(err) {
		return drivers.Final(fmt.Errorf("boot the image: %s", explain(err)))
	} else if err != nil {
		return wrap("boot the image", err)
	}

	for e := range events {
		if e.Dom.UUID == helper.UUID && e.Event == int32(virt.DomainEventStopped) {
			if e.Detail == int32(virt.DomainEventStoppedShutdown) {
				return nil
			}

			return drivers.Final(errors.New("the image was turned off before it had removed its identity"))
		}
	}

	// The events have ended, because either the time is up or the connection was lost.
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return drivers.Final(
			errors.New("the image did not remove its identity: it needs the agent's package and systemd 252 or later"))
	}

	return errors.New("the connection to the hypervisor was lost")
}

// resetDomain returns the XML of the temporary domain that reset boots, and writes the credential muster.reset to the
// pool. The domain has the hardware of d, but image is its only storage. It has no network, so the copy cannot connect
// to the cluster under the original's identity.
func (s *session) resetDomain(p *pool, d *domain, image string) (string, error) {
	original, err := s.domainXML(d.ref, virt.DomainXMLInactive)
	if err != nil {
		return "", wrap("read the domain", err)
	}

	doc := &libvirtxml.Domain{
		Type:     original.Type,
		Name:     namePrefix + "reset-" + digest(rand.Text()),
		Memory:   original.Memory,
		OS:       original.OS,
		CPU:      original.CPU,
		Features: original.Features,
		Devices: &libvirtxml.DomainDeviceList{
			Emulator:    original.Devices.Emulator,
			Controllers: original.Devices.Controllers,
			Videos:      original.Devices.Videos,
			Consoles: []libvirtxml.DomainConsole{
				{Source: &libvirtxml.DomainChardevSource{Pty: &libvirtxml.DomainChardevSourcePty{}}},
			},
		},
		VCPU: original.VCPU,
	}

	if s.endpoint.driver == driverLXC { // a container without an interface would use the hypervisor's network
		doc.Features = cmp.Or(doc.Features, &libvirtxml.DomainFeatureList{})
		doc.Features.PrivNet = &libvirtxml.DomainFeature{}
	}

	// Give the copy its own UEFI variables, so that it cannot change the original's.
	if doc.OS != nil && doc.OS.NVRam != nil {
		doc.OS.NVRam.NVRam = p.path(s.part(partReset + "-nvram"))
	}

	for _, disk := range original.Devices.Disks {
		if diskPath(disk) == p.path(s.disk()) {
			disk.Source.File.File = p.path(image)

			// The copy is complete, and depends on no base image.
			disk.BackingStore = nil
			doc.Devices.Disks = append(doc.Devices.Disks, disk)
		}
	}

	for _, f := range original.Devices.Filesystems {
		if mountPath(f) == p.path(s.disk()) && f.Source.File != nil && f.Target != nil && f.Target.Dir == "/" {
			f.Source.File.File = p.path(image)
			doc.Devices.Filesystems = append(doc.Devices.Filesystems, f)
		}
	}

	if len(storagePaths(doc)) == 0 { // a container without a root would use the hypervisor's root
		return "", drivers.Final(errors.New("the machine does not boot from the disk that Muster created"))
	}

	if err := p.addCredentials(doc, s.part(partReset), map[string]string{"muster.reset": "yes"}); err != nil {
		return "", err
	}

	return doc.Marshal()
}
