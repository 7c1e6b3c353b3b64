package libvirt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"

	virt "github.com/digitalocean/go-libvirt"

	"github.com/muster-hq/muster/drivers"
)

// incompleteImageName is the name under which Discover lists an image that is not usable yet.
const incompleteImageName = "(incomplete)"

// Discover implements drivers.Discoverer. It lists all domains, the volumes of the pool, and Muster's volumes in other
// pools.
func (*Driver) Discover(ctx context.Context, c drivers.Call) ([]drivers.Found, error) {
	s, err := connect(ctx, c)
	if err != nil {
		return nil, err
	}
	defer s.close()
	return s.discover()
}

// discover returns all domains on the hypervisor, followed by the volumes that are disks or images. It reads all
// domains and volumes first, because a volume's kind and owner depend on what uses it.
func (s *session) discover() (found []drivers.Found, err error) {
	usage := volumeUsage{
		domains:  map[string]int{},
		foreign:  map[string]bool{},
		overlays: map[string]int{},
		labels:   map[string]string{},
		sizes:    map[string]int64{},
	}

	err = s.eachDomain(func(d *domain) {
		found = append(found, s.foundMachine(d))
		usage.addDomain(d)
	})
	if err != nil {
		return nil, err
	}

	volumes, err := s.volumes(func(string) bool { return true })
	for _, v := range volumes {
		usage.addVolume(v)
	}

	for _, v := range volumes {
		if f, listed := s.describeVolume(v, usage); listed {
			found = append(found, f)
		}
	}

	return found, err
}

// volumeUsage records how the domains and volumes of a hypervisor refer to each volume.
type volumeUsage struct {
	domains  map[string]int    // number of domains that use the volume, by path
	foreign  map[string]bool   // whether Muster did not create one of those domains, by path
	overlays map[string]int    // number of volumes that have it as their backing file, by path
	labels   map[string]string // display name of a complete image, by path
	sizes    map[string]int64  // allocated bytes, by volume name
}

func (u volumeUsage) addDomain(d *domain) {
	for _, path := range storagePaths(d.doc) {
		u.domains[path]++
		u.foreign[path] = u.foreign[path] || d.meta.Instance == ""
	}
}

func (u volumeUsage) addVolume(v *volume) {
	u.sizes[v.ref.Name] = int64(v.allocation)
	u.overlays[v.backing]++
	if image, label, ok := strings.Cut(v.path, okInfix); ok {
		u.labels[image], _ = url.QueryUnescape(label)
	}
}

// describeVolume classifies a volume as a disk or an image, and finds its owner. listed is false for volumes that
// Discover omits: markers, the short-named volumes of containers, and volumes in other pools that Muster did not
// create.
func (s *session) describeVolume(v *volume, usage volumeUsage) (f drivers.Found, listed bool) {
	// Muster encodes the owner and the purpose of its volumes in their names.
	name, isMusters := parseVolumeName(v.ref.Name)
	isMarker := isMusters && (strings.HasPrefix(name.part, partMarker) || strings.Contains(name.part, okInfix))
	inOtherPool := v.ref.Pool != s.handle.Pool
	if isMarker || isLoopName(v.ref.Name) || (!isMusters && inOtherPool) {
		return drivers.Found{}, false
	}

	f = drivers.Found{
		Kind:       drivers.KindDisk,
		ID:         v.ref.Name,
		Name:       v.ref.Name,
		Size:       int64(v.allocation),
		Overlays:   usage.overlays[v.path],
		Properties: map[string]string{"pool": v.ref.Pool, "path": v.path},
	}

	if inOtherPool {
		f.ID += "@" + v.ref.Pool
	}

	switch {
	case isMusters && name.key == imageKey:
		f.Kind = drivers.KindImage
		f.Name = cmp.Or(usage.labels[v.path], incompleteImageName)
		f.Owner = s.ownerOf(name)
		f.Overlays += usage.domains[v.path]
	// This is a machine's disk. If a domain that Muster did not create uses it, it is reported without an owner.
	case isMusters && !usage.foreign[v.path]:
		f.Key = name.key
		f.Owner = s.ownerOf(name)
		f.Size += usage.sizes[name.loopName()] // a container's data is in the short-named volume
	case usage.domains[v.path] == 0 && (v.format == formatRaw || v.format == formatQCOW2):
		// A disk file that no domain uses can serve as an image.
		f.Kind = drivers.KindImage
	}

	return f, true
}

func (s *session) foundMachine(d *domain) drivers.Found {
	f := drivers.Found{
		Kind:  drivers.KindMachine,
		ID:    formatUUID(d.ref.UUID),
		Name:  d.doc.Name,
		Key:   d.meta.Instance,
		Owner: drivers.Owner{Cluster: d.meta.Cluster, Organization: d.meta.Organization},
	}

	f.State, _ = d.status()
	if f.Key != "" {
		h := s.handle
		h.Pool = d.meta.Pool
		h.Key = f.Key
		h.Owner = d.meta.Volumes
		f.Handle = h.String()
		f.Properties = map[string]string{"pool": d.meta.Pool}
	}

	return f
}

// volumes returns the volumes whose names wanted accepts. It searches all active pools, because an overlay can be in a
// different pool than its backing file.
func (s *session) volumes(wanted func(name string) bool) (volumes []*volume, err error) {
	pools, _, err := s.rpc.ConnectListAllStoragePools(1, virt.ConnectListStoragePoolsActive)
	for _, ref := range pools {
		if isTemporaryPool(ref.Name) {
			continue
		}

		p := &pool{s: s, ref: ref}
		inPool, err := p.readVolumes(wanted)
		if err != nil {
			return nil, err
		}

		volumes = append(volumes, inPool...)
	}

	return volumes, wrap("list the pools", err)
}

// readVolumes refreshes the pool and returns the volumes whose names wanted accepts. It skips the markers of destroyed
// machines, and volumes that are deleted while it runs.
func (p *pool) readVolumes(wanted func(name string) bool) ([]*volume, error) {
	if err := p.refresh(); err != nil {
		return nil, err
	}

	refs, err := p.list("")
	if err != nil {
		return nil, err
	}

	var volumes []*volume
	for _, ref := range refs {
		if isGoneMarker(ref.Name) || !wanted(ref.Name) {
			continue
		}

		v, err := p.s.getVolume(ref)
		if err != nil {
			return nil, err
		}

		if v != nil {
			volumes = append(volumes, v)
		}
	}

	return volumes, nil
}

// Delete implements drivers.Deleter. Deleting a machine or one of its disks deletes all volumes of that machine. A disk
// is refused while its machine's domain exists.
//
// f is an object that Discover returned. An image is deleted only if no disk depends on it, and a volume that the
// caller's organization did not create is a final error.
func (d *Driver) Delete(ctx context.Context, c drivers.Call, f drivers.Found) error {
	// From here on, the session acts on the machine to which f belongs.
	c.Key = f.Key
	s, err := connect(ctx, c)
	if err != nil {
		return err
	}
	defer s.close()

	s.handle.Pool = cmp.Or(f.Properties["pool"], s.handle.Pool)

	// The id of a volume in another pool is NAME@POOL.
	name, _, _ := strings.Cut(f.ID, "@")
	switch parsed, ours := parseVolumeName(name); {
	case f.Kind == drivers.KindMachine && f.Key != "":
		return s.destroy(d.now())
	case !ours || !s.owns(parsed):
		return drivers.Final(fmt.Errorf("%s was not created by this organization", f.ID))
	case parsed.key == imageKey:
		return s.deleteImage(name)
	}

	// f is a machine's disk, which may be deleted only if its domain is gone.
	_, err = s.ownDomain()
	if err == nil {
		return drivers.Final(fmt.Errorf("%s is in use: delete its machine", f.ID))
	}

	if !errors.Is(err, errNoDomain) {
		return err
	}

	return s.destroy(d.now())
}

// deleteImage deletes an image and its marker. It refuses an image that disks depend on, which libvirt would delete
// without a warning.
func (s *session) deleteImage(name string) error {
	p, err := s.openPool()
	if err != nil {
		return err
	}

	found, err := s.discover()
	if err != nil {
		return err
	}

	for _, f := range found {
		if f.ID == name && f.Overlays > 0 {
			return drivers.Final(fmt.Errorf("the image %s is in use (disks: %d): destroy those machines first",
				f.Name, f.Overlays))
		}
	}

	if err := p.deleteAll(name + okInfix); err != nil {
		return err
	}

	return p.delete(name)
}
