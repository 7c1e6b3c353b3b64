package libvirt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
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

func (s *session) destroy(now time.Time) error {
	own, err := s.ownDomain()
	if err != nil && !errors.Is(err, errNoDomain) {
		return err
	}
	p, err := s.openPool()
	if drivers.IsFinal(err) { // the pool no longer exists
		return s.deleteOwnDomain()
	}
	if err == nil && own == nil {
		err = s.checkDiskUnused(p)
	}
	if err != nil {
		return err
	}
	if err := p.touch(goneMarker(s.call.Key)); err != nil {
		return errors.Join(err, s.deleteMachine(p)) // in a full pool this makes room for the next attempt
	}
	if err := s.deleteMachine(p); err != nil {
		return err
	}
	p.expireMarkers(now)
	return nil
}

// checkDiskUnused returns an error if somebody has given the machine's disk to another domain.
func (s *session) checkDiskUnused(p *pool) error {
	disks, err := p.parts(partDisk)
	if len(disks) == 0 {
		return err
	}
	var inUse error
	err = s.eachDomain(func(d *domain) {
		paths := storagePaths(d.doc)
		if d.meta.Instance != s.call.Key && (slices.Contains(paths, p.path(disks[0].Name)) || slices.Contains(paths, p.path(s.loopPart(partDisk)))) {
			inUse = drivers.Final(fmt.Errorf("the machine's disk is in use by the domain %s, so Muster leaves it alone: detach it there first", d.doc.Name))
		}
	})
	return cmp.Or(err, inUse)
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

// deleteMachine deletes domain and volumes, and succeeds only if nothing is left.
func (s *session) deleteMachine(p *pool) error {
	if err := cmp.Or(s.deleteOwnDomain(), p.refresh()); err != nil {
		return err
	}
	if err := cmp.Or(p.delete(s.loopPart(partDisk)), p.delete(s.loopPart(partReset))); err != nil {
		return err
	}
	if err := p.deleteParts(""); err != nil {
		return err
	}
	left, err := p.parts("")
	if len(left) > 0 {
		return fmt.Errorf("the volume %s is left", left[0].Name)
	}
	return err
}

// parts returns those volumes of the call's machine whose part begins with one of the prefixes.
func (p *pool) parts(prefixes ...string) ([]virt.StorageVol, error) {
	all, err := p.list(namePrefix + p.s.call.Key + ".")
	return slices.DeleteFunc(all, func(v virt.StorageVol) bool {
		n, ours := parseVolumeName(v.Name)
		return !ours || !p.s.owns(n) || !slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(n.part, prefix) })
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
		err = cmp.Or(err, p.delete(v.Name))
	}
	return err
}

func (p *pool) emptyDir(name string) error {
	return p.s.inDir(p.path(name), func(inside *pool) error { return inside.deleteAll("") })
}

// expireMarkers deletes old markers of destroyed machines. What it misses is left for a later call.
func (p *pool) expireMarkers(now time.Time) {
	all, _ := p.list(namePrefix)
	all = slices.DeleteFunc(all, func(v virt.StorageVol) bool { return !isGoneMarker(v.Name) || v.Name == goneMarker(p.s.call.Key) })
	for _, i := range rand.Perm(len(all))[:min(len(all), markerSample)] {
		if v, _ := p.s.getVolume(all[i]); v != nil && olderThan(v.modified, now.Add(-markerLifetime)) {
			_ = p.delete(v.ref.Name)
		}
	}
}
