package libvirt

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"time"

	virt "github.com/digitalocean/go-libvirt"

	"github.com/muster-hq/muster/drivers"
)

const (
	markerLifetime = 30 * 24 * time.Hour
	markerSample   = 16 // markers whose age one Destroy checks
)

// Destroy implements drivers.Driver.
func (d *Driver) Destroy(ctx context.Context, c drivers.Call) error {
	if c.Handle == "" {
		return nil // the handle is committed before anything is created
	}

	s, err := connect(ctx, c)
	if err != nil {
		return err
	}
	defer s.close()
	return s.destroy(d.now())
}

// destroy deletes the libvirt domain and the volumes of the call's machine. It deletes nothing if something else uses
// the disk. It first leaves an empty marker volume in the storage pool, which keeps a delayed Create from bringing the
// machine back. Finally it deletes some expired markers of other machines.
func (s *session) destroy(now time.Time) error {
	dom, err := s.ownDomain()
	if err != nil && !errors.Is(err, errNoDomain) {
		return err
	}

	storage, err := s.openPool()
	if drivers.IsFinal(err) { // the pool no longer exists
		return s.deleteOwnDomain()
	}

	if err != nil {
		return err
	}

	if err := s.checkDiskUnused(storage, dom); err != nil {
		return err
	}

	if err := storage.touch(goneMarker(s.call.Key)); err != nil {
		return errors.Join(err, s.deleteMachine(storage)) // in a full pool this makes room for the next attempt
	}

	if err := s.deleteMachine(storage); err != nil {
		return err
	}

	storage.expireMarkers(now)
	return nil
}

// CheckDestroy implements drivers.DestroyChecker. It checks only whether the disk is in use, and leaves connection and
// lookup errors to Destroy.
func (*Driver) CheckDestroy(ctx context.Context, c drivers.Call) error {
	s, err := connect(ctx, c)
	if err != nil {
		return nil // Destroy reports it
	}
	defer s.close()

	own, err := s.ownDomain()
	if p, poolErr := s.findPool(); poolErr == nil && (err == nil || errors.Is(err, errNoDomain)) {
		return s.checkDiskUnused(p, own)
	}

	return nil
}

func errDiskInUse(by, remedy string) error {
	return drivers.Final(fmt.Errorf("the machine's disk is in use by %s, so Muster leaves it alone: %s", by, remedy))
}

// checkDiskUnused returns a final error if anything other than the machine's own domain needs its disk: another domain,
// a volume that uses the disk as its backing file, or a process that holds the disk's lock. own is the machine's
// domain, or nil. libvirt would delete the disk in all these cases.
func (s *session) checkDiskUnused(p *pool, own *domain) error {
	disks, err := p.parts(partDisk)

	// The machine has no disk, or listing failed.
	if len(disks) == 0 {
		return err
	}

	// A container's data is in a second volume with a short name.
	names := []string{disks[0].Name, s.loopPart(partDisk)}
	if err := s.checkOtherDomains(names); err != nil {
		return err
	}

	// Skip Muster's volumes, whose backing files are always images.
	volumes, err := s.volumes(func(name string) bool {
		_, ours := parseVolumeName(name)
		return !ours
	})

	for _, v := range volumes {
		if slices.Contains(names, path.Base(v.backing)) {
			return errDiskInUse("the volume "+v.path+", which is based on it",
				"delete that volume, or make it independent with qemu-img rebase -b ''")
		}
	}

	// Only QEMU locks disks, and while the machine runs, it holds the lock itself.
	if err != nil || s.endpoint.driver != driverQEMU || (own != nil && own.active()) {
		return err
	}

	return s.checkUnlocked(disks[0])
}

// checkOtherDomains returns an error if the XML of another domain mentions one of the volumes: as a disk, a base or
// anything else.
func (s *session) checkOtherDomains(volumes []string) error {
	id, _ := uuidOf(s.call.Key) // the names of the volumes have it
	all, _, err := s.rpc.ConnectListAllDomains(1, 0)
	for _, ref := range all {
		text, err := s.rpc.DomainGetXMLDesc(ref, 0)
		if err != nil && !virt.IsNotFound(err) {
			return wrap("read a domain", err)
		}

		if ref.UUID != id && slices.ContainsFunc(volumes, func(name string) bool { return strings.Contains(text, name) }) {
			return errDiskInUse("the domain "+ref.Name, "detach it there first")
		}
	}

	return wrap("list the domains", err)
}

// checkUnlocked returns a final error if a process has the disk open, even on another hypervisor that shares the pool.
// libvirt does not expose QEMU's lock, so it tries to grow the disk by 0 bytes, which requires the lock.
func (s *session) checkUnlocked(disk virt.StorageVol) error {
	var head bytes.Buffer
	err := s.receive(writerFunc(func(data []byte) (int, error) {
		return head.Write(data[:min(len(data), qcow2Header-head.Len())])
	}), func(w io.Writer) error { return s.rpc.StorageVolDownload(disk, w, 0, qcow2Header, 0) })

	// A guest can give a raw disk a header that names any file of the hypervisor, which qemu-img would then resize.
	if err == nil && head.Len() == qcow2Header && bytes.HasPrefix(head.Bytes(), []byte("QFI\xfb")) &&
		!hasDataFile(head.Bytes()) {
		err = s.rpc.StorageVolResize(disk, 0, virt.StorageVolResizeDelta)
	}

	switch {
	case !isRefusal(err):
		return wrap("test the lock of the disk", err)
	case strings.Contains(err.Error(), "another process using the image"):
		return errDiskInUse("another process",
			"if the machine was migrated, destroy it on its new hypervisor, or keep it with muster machine forget")
	}

	return nil
}

func (s *session) deleteOwnDomain() error {
	d, err := s.ownDomain()
	if errors.Is(err, errNoDomain) {
		return nil
	}

	if err != nil {
		return err
	}

	return s.deleteDomain(d)
}

// deleteMachine deletes the domain and all volumes of the call's machine, without checking whether the disk is in use.
// It succeeds only if no volume is left afterwards.
func (s *session) deleteMachine(p *pool) error {
	if err := s.deleteOwnDomain(); err != nil {
		return err
	}

	if err := p.refresh(); err != nil {
		return err
	}

	// A container's volumes have short names that deleteParts does not match.
	if err := errors.Join(p.delete(s.loopPart(partDisk)), p.delete(s.loopPart(partReset))); err != nil {
		return err
	}

	// The empty prefix matches all of the machine's volumes.
	if err := p.deleteParts(""); err != nil {
		return err
	}

	left, err := p.parts("")
	if len(left) > 0 {
		return fmt.Errorf("the volume %s is left", left[0].Name)
	}

	return err
}

// parts returns the volumes of the call's machine whose part name, such as partDisk, begins with one of the prefixes.
func (p *pool) parts(prefixes ...string) ([]virt.StorageVol, error) {
	all, err := p.list(namePrefix + p.s.call.Key + ".")
	return slices.DeleteFunc(all, func(v virt.StorageVol) bool {
		n, ours := parseVolumeName(v.Name)
		return !ours || !p.s.owns(n) || !slices.ContainsFunc(prefixes, func(prefix string) bool {
			return strings.HasPrefix(n.part, prefix)
		})
	}), err
}

func (p *pool) deleteParts(prefixes ...string) error {
	all, err := p.parts(prefixes...)
	for _, v := range all {
		if strings.HasSuffix(v.Name, dirSuffix) {
			if err := p.emptyDir(v.Name); err != nil {
				return err
			}
		}

		deleteErr := p.delete(v.Name)
		err = cmp.Or(err, deleteErr)
	}

	return err
}

func (p *pool) emptyDir(name string) error {
	return p.s.inDir(p.path(name), func(inside *pool) error { return inside.deleteAll("") })
}

// expireMarkers deletes the markers of machines that were destroyed more than markerLifetime ago. It checks only a
// random sample and ignores errors, because a later Destroy continues the work.
func (p *pool) expireMarkers(now time.Time) {
	all, _ := p.list(namePrefix)
	all = slices.DeleteFunc(all, func(v virt.StorageVol) bool {
		return !isGoneMarker(v.Name) || v.Name == goneMarker(p.s.call.Key)
	})
	for _, i := range rand.Perm(len(all))[:min(len(all), markerSample)] {
		if v, _ := p.s.getVolume(all[i]); v != nil && isOlderThan(v.modified, now.Add(-markerLifetime)) {
			_ = p.delete(v.ref.Name)
		}
	}
}
