package libvirt

import (
	"bytes"
	"cmp"
	"path"
	"slices"
	"strings"

	virt "github.com/digitalocean/go-libvirt"
	"libvirt.org/go/libvirtxml"

	"github.com/muster-hq/muster/drivers"
)

// Formats of volumes.
const (
	formatRaw   = "raw"
	formatQCOW2 = "qcow2"
	formatDir   = "dir"
)

// pool is a storage pool whose volumes are files.
type pool struct {
	s      *session
	ref    virt.StoragePool
	dir    string
	free   uint64 // bytes, when the pool was last refreshed
	active bool
}

// volume describes a volume. Sizes are in bytes.
type volume struct {
	ref                   virt.StorageVol
	path, format, backing string
	capacity, allocation  uint64
	modified              string // seconds since 1970
}

// findPool returns the pool of the handle without starting it.
func (s *session) findPool() (*pool, error) {
	ref, err := s.rpc.StoragePoolLookupByName(s.handle.Pool)
	if hasCode(err, virt.ErrNoStoragePool) || isTemporaryPool(s.handle.Pool) { // that would open another call's directory
		return nil, drivers.Invalid(keyPool, "the pool %q does not exist: name another, or create it with: "+
			"virsh pool-define-as %[1]s dir --target /var/lib/libvirt/images; virsh pool-start %[1]s; "+
			"virsh pool-autostart %[1]s", s.handle.Pool)
	}

	if err != nil {
		return nil, wrap("find the pool", err)
	}

	p := &pool{s: s, ref: ref}
	return p, p.load()
}

// openPool returns the pool of the handle, and starts it if necessary.
func (s *session) openPool() (*pool, error) {
	p, err := s.findPool()
	if err != nil || p.active {
		return p, err
	}

	if err := s.rpc.StoragePoolCreate(p.ref, 0); err != nil {
		return nil, drivers.Unavailable(keyPool, "the pool %q does not start: %s", p.ref.Name, explain(err))
	}

	return p, p.load()
}

// load reads the pool's directory, free space and state. It returns a final error if its volumes are not files.
func (p *pool) load() error {
	var doc libvirtxml.StoragePool
	text, err := p.s.rpc.StoragePoolGetXMLDesc(p.ref, 0)
	if err != nil {
		return wrap("read the pool", err)
	}

	if err := parseXML(text, &doc); err != nil {
		return wrap("read the pool", err)
	}

	if !slices.Contains([]string{"dir", "fs", "netfs"}, doc.Type) || doc.Target == nil {
		return drivers.Invalid(keyPool, "the pool %q has the type %s: name one of type dir, fs or netfs",
			p.ref.Name, doc.Type)
	}

	state, _, _, free, err := p.s.rpc.StoragePoolGetInfo(p.ref)
	p.dir = doc.Target.Path
	p.free = free
	p.active = state != uint8(virt.StoragePoolInactive)
	return wrap("read the pool", err)
}

// refresh makes libvirt scan the pool's directory again. It ignores a refusal, because libvirt refuses while it is
// creating a volume.
func (p *pool) refresh() error {
	if err := p.s.rpc.StoragePoolRefresh(p.ref, 0); err != nil && !isRefusal(err) {
		return wrap("refresh the pool", err)
	}

	return nil
}

// reload refreshes the pool and then reads its current free space.
func (p *pool) reload() error {
	if err := p.refresh(); err != nil {
		return err
	}

	return p.load()
}

// inDir calls use with a pool for a directory on the hypervisor, because libvirt reaches files only through pools.
// Concurrent calls share that pool, so inDir retries if another call opens or closes it in the meantime, and use may
// run more than once.
func (s *session) inDir(dir string, use func(*pool) error) (err error) {
	for range 10 {
		err = s.inDirOnce(dir, use)
		if !hasCode(err, virt.ErrNoStoragePool) && !hasCode(err, virt.ErrOperationInvalid) &&
			!hasCode(err, virt.ErrOperationFailed) {
			break
		}
	}

	return err
}

func isTemporaryPool(name string) bool {
	id, ok := strings.CutPrefix(name, namePrefix)
	return ok && len(id) == len(digest("")) && strings.Trim(id, "0123456789abcdef") == ""
}

// inDirOnce calls use with a libvirt storage pool for the directory dir, as one attempt of inDir. It creates a
// temporary pool unless the directory already has a pool. It closes a temporary pool afterwards, even one that another
// call created, and leaves any other pool alone.
func (s *session) inDirOnce(dir string, use func(*pool) error) error {
	name := namePrefix + digest(dir)
	ref, err := s.rpc.StoragePoolLookupByTargetPath(dir)

	// libvirt knows no pool for the directory.
	if isRefusal(err) {
		ref, err = s.createDirPool(name, dir)
	}

	if err != nil {
		return wrap("open the directory "+dir, err)
	}

	err = use(&pool{s: s, ref: ref, dir: dir, active: true})
	if ref.Name != name {
		return err
	}

	// A refusal means that another call has closed the pool, or will close it.
	closeErr := s.rpc.StoragePoolDestroy(ref)
	if err == nil && !isRefusal(closeErr) {
		return wrap("close the directory "+dir, closeErr)
	}

	return err
}

func (s *session) createDirPool(name, dir string) (virt.StoragePool, error) {
	doc := libvirtxml.StoragePool{Type: "dir", Name: name, Target: &libvirtxml.StoragePoolTarget{Path: dir}}
	text, err := doc.Marshal()
	if err != nil {
		return virt.StoragePool{}, err
	}

	return s.rpc.StoragePoolCreateXML(text, 0)
}

func (p *pool) path(name string) string { return path.Join(p.dir, name) }

// list returns the volumes whose names begin with prefix, sorted by name.
func (p *pool) list(prefix string) ([]virt.StorageVol, error) {
	all, _, err := p.s.rpc.StoragePoolListAllVolumes(p.ref, 1, 0)
	all = slices.DeleteFunc(all, func(v virt.StorageVol) bool { return !strings.HasPrefix(v.Name, prefix) })
	slices.SortFunc(all, func(a, b virt.StorageVol) int { return cmp.Compare(a.Name, b.Name) })
	return all, wrap("list the volumes", err)
}

func (p *pool) has(name string) (bool, error) {
	_, err := p.s.rpc.StorageVolLookupByName(p.ref, name)
	if hasCode(err, virt.ErrNoStorageVol) {
		return false, nil
	}

	return err == nil, wrap("find the volume "+name, err)
}

func (p *pool) volumeRef(name string) virt.StorageVol {
	return virt.StorageVol{Pool: p.ref.Name, Name: name, Key: p.path(name)}
}

// get returns nil if the volume does not exist.
func (p *pool) get(name string) (*volume, error) { return p.s.getVolume(p.volumeRef(name)) }

// find is like get, but refreshes the pool if the volume is missing. libvirt does not notice by itself when someone
// copies a file into the pool's directory.
func (p *pool) find(name string) (*volume, error) {
	if v, err := p.get(name); v != nil || err != nil {
		return v, err
	}

	if err := p.s.rpc.StoragePoolRefresh(p.ref, 0); err != nil {
		return nil, wrap("look for "+name, err)
	}

	return p.get(name)
}

// getVolume reads the properties of a volume. It returns nil and no error if the volume does not exist.
func (s *session) getVolume(ref virt.StorageVol) (*volume, error) {
	text, err := s.rpc.StorageVolGetXMLDesc(ref, 0)
	if hasCode(err, virt.ErrNoStorageVol) {
		return nil, nil
	}

	if err != nil {
		return nil, wrap("read the volume "+ref.Name, err)
	}

	doc := newVolume("", formatRaw) // defaults, because a hypervisor may omit any element
	doc.BackingStore = &libvirtxml.StorageVolumeBackingStore{}
	doc.Target.Timestamps = &libvirtxml.StorageVolumeTargetTimestamps{}
	if err := parseXML(text, doc); err != nil {
		return nil, wrap("read the volume "+ref.Name, err)
	}

	return &volume{
		ref:        ref,
		path:       doc.Target.Path,
		format:     doc.Target.Format.Type,
		backing:    doc.BackingStore.Path,
		capacity:   doc.Capacity.Value,
		allocation: doc.Allocation.Value,
		modified:   doc.Target.Timestamps.Mtime,
	}, nil
}

// newVolume describes an empty volume that only its owner can read.
func newVolume(name, format string) *libvirtxml.StorageVolume {
	doc := &libvirtxml.StorageVolume{
		Name:       name,
		Capacity:   &libvirtxml.StorageVolumeSize{},
		Allocation: &libvirtxml.StorageVolumeSize{},
		Target: &libvirtxml.StorageVolumeTarget{
			Format:      &libvirtxml.StorageVolumeTargetFormat{Type: format},
			Permissions: &libvirtxml.StorageVolumeTargetPermissions{Mode: "0600"},
		},
	}

	if format == formatDir {
		doc.Target.Permissions.Mode = "0700"
	}

	return doc
}

// create creates a volume unless it exists.
func (p *pool) create(doc *libvirtxml.StorageVolume) error {
	text, err := doc.Marshal()
	if err != nil {
		return err
	}

	if _, err = p.s.rpc.StorageVolCreateXML(p.ref, text, 0); isRefusal(err) {
		if exists, err := p.has(doc.Name); exists || err != nil { // libvirt's drivers differ in their code for this
			return err
		}
	}

	return wrap("create the volume "+doc.Name, err)
}

// touch creates an empty volume unless it exists.
func (p *pool) touch(name string) error { return p.create(newVolume(name, formatRaw)) }

// clone replaces a volume by a copy of source that depends on no other volume.
func (p *pool) clone(name, format string, source *volume) error {
	if err := p.delete(name); err != nil {
		return err
	}

	return p.createFrom(name, format, source)
}

// createFrom is clone for a volume that must not exist.
func (p *pool) createFrom(name, format string, source *volume) error {
	doc := newVolume(name, format)
	doc.Capacity.Value = source.capacity
	text, err := doc.Marshal()
	if err != nil {
		return err
	}

	_, err = p.s.rpc.StorageVolCreateXMLFrom(p.ref, text, source.ref, 0)
	return wrap("copy "+source.ref.Name, err)
}

// write replaces a small volume.
func (p *pool) write(name string, content []byte) error {
	if err := p.delete(name); err != nil {
		return err
	}

	// libvirt's test driver cannot store content.
	if err := p.touch(name); err != nil || len(content) == 0 || p.s.endpoint.driver == driverTest {
		return err
	}

	return wrap("write the volume "+name, p.s.rpc.StorageVolUpload(p.volumeRef(name), bytes.NewReader(content), 0, 0, 0))
}

// delete deletes a volume if it exists.
func (p *pool) delete(name string) error {
	if err := p.s.rpc.StorageVolDelete(p.volumeRef(name), 0); !hasCode(err, virt.ErrNoStorageVol) {
		return wrap("delete the volume "+name, err)
	}

	return nil
}

// deleteAll deletes the volumes whose names begin with prefix.
func (p *pool) deleteAll(prefix string) error {
	all, err := p.list(prefix)
	for _, v := range all {
		deleteErr := p.delete(v.Name)
		err = cmp.Or(err, deleteErr)
	}

	return err
}
