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

// incomplete is the name under which Discover lists an image that is not usable yet.
const incomplete = "(incomplete)"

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

func (s *session) discover() (found []drivers.Found, err error) {
	// By path: the number of domains, and whether a person made one.
	attached := map[string]int{}
	foreign := map[string]bool{}
	err = s.eachDomain(func(d *domain) {
		found = append(found, s.foundMachine(d))
		for _, path := range storagePaths(d.doc) {
			attached[path]++
			foreign[path] = foreign[path] || d.meta.Instance == ""
		}
	})
	if err != nil {
		return nil, err
	}

	volumes, err := s.volumes(func(string) bool { return true })

	// By path.
	overlays := map[string]int{}
	labels := map[string]string{}
	sizes := map[string]int64{} // by name
	for _, v := range volumes {
		sizes[v.ref.Name] = int64(v.allocation)
		overlays[v.backing]++
		if image, label, ok := strings.Cut(v.path, okInfix); ok {
			labels[image], _ = url.QueryUnescape(label)
		}
	}

	for _, v := range volumes {
		f := drivers.Found{
			Kind:       drivers.KindDisk,
			ID:         v.ref.Name,
			Name:       v.ref.Name,
			Size:       int64(v.allocation),
			Overlays:   overlays[v.path],
			Properties: map[string]string{"pool": v.ref.Pool, "path": v.path},
		}

		if v.ref.Pool != s.handle.Pool {
			f.ID += "@" + v.ref.Pool
		}

		switch n, ours := parseVolumeName(v.ref.Name); {
		case ours && (strings.HasPrefix(n.part, partMarker) || strings.Contains(n.part, okInfix)),
			isLoopName(v.ref.Name), !ours && v.ref.Pool != s.handle.Pool:
			continue
		case ours && n.key == imageKey:
			f.Kind = drivers.KindImage
			f.Name = cmp.Or(labels[v.path], incomplete)
			f.Owner = s.ownerOf(n)
			f.Overlays += attached[v.path]
		case ours && !foreign[v.path]:
			f.Key = n.key
			f.Owner = s.ownerOf(n)
			f.Size += sizes[n.loopName()]
		case attached[v.path] == 0 && (v.format == formatRaw || v.format == formatQCOW2):
			f.Kind = drivers.KindImage
		}

		found = append(found, f)
	}

	return found, err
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

// volumes returns the volumes with wanted names from all active pools, since an overlay may be in any of them.
func (s *session) volumes(wanted func(name string) bool) (volumes []*volume, err error) {
	pools, _, err := s.rpc.ConnectListAllStoragePools(1, virt.ConnectListStoragePoolsActive)
	for _, ref := range pools {
		if isTemporaryPool(ref.Name) {
			continue
		}

		p := &pool{s: s, ref: ref}
		if err := p.refresh(); err != nil {
			return nil, err
		}

		all, err := p.list("")
		if err != nil {
			return nil, err
		}

		for _, ref := range all {
			if isGoneMarker(ref.Name) || !wanted(ref.Name) {
				continue
			}

			if v, err := s.getVolume(ref); err != nil {
				return nil, err
			} else if v != nil {
				volumes = append(volumes, v)
			}
		}
	}

	return volumes, wrap("list the pools", err)
}

// Delete implements drivers.Deleter. With a machine or a disk it deletes all volumes of that machine.
func (d *Driver) Delete(ctx context.Context, c drivers.Call, f drivers.Found) error {
	c.Key = f.Key
	s, err := connect(ctx, c)
	if err != nil {
		return err
	}
	defer s.close()

	s.handle.Pool = cmp.Or(f.Properties["pool"], s.handle.Pool)
	name, _, _ := strings.Cut(f.ID, "@")
	switch n, ours := parseVolumeName(name); {
	case f.Kind == drivers.KindMachine && f.Key != "":
		return s.destroy(d.now())
	case !ours || !s.owns(n):
		return drivers.Final(fmt.Errorf("%s was not created by this organization", f.ID))
	case n.key == imageKey:
		return s.deleteImage(name)
	}

	if _, err := s.ownDomain(); !errors.Is(err, errNoDomain) {
		return cmp.Or(err, drivers.Final(fmt.Errorf("%s is in use: delete its machine", f.ID)))
	}

	return s.destroy(d.now())
}

// deleteImage refuses an image in use, which libvirt would delete without a warning.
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
