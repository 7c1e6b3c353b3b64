package libvirt

import (
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"html"
	"regexp"

	virt "github.com/digitalocean/go-libvirt"
	"libvirt.org/go/libvirtxml"

	"github.com/muster-hq/muster/drivers"
)

// Values of the template variable _mode.
const (
	modeInstall   = "create"
	modeInstalled = "define"
)

var (
	errNoDomain = drivers.Final(errors.New("the machine does not exist on the platform"))
	errForeign  = drivers.Final(errors.New(
		"the domain with the machine's UUID lacks Muster's metadata for this machine, so Muster leaves it alone: " +
			"restore the metadata or delete the domain with virsh"))
)

// metadata is Muster's element in a domain's XML.
type metadata struct {
	Instance     string `xml:"instance,attr"`
	Cluster      string `xml:"cluster,attr"`
	Organization string `xml:"organization,attr"`
	Pool         string `xml:"pool,attr"`
	Volumes      string `xml:"volumes,attr"` // the owner in their names
	Mode         string `xml:"mode,attr"`
	Retries      int    `xml:"retries,attr"` // of the job, when the domain was defined
	Memory       int    `xml:"memory,attr"`  // the settings that the definition has; MiB
	CPUs         int    `xml:"cpus,attr"`
	Image        string `xml:"image,attr"`     // path of the disk's base image, or ""
	ImageSize    uint64 `xml:"imageSize,attr"` // bytes
	ImageTime    string `xml:"imageTime,attr"` // of its last modification, in seconds since 1970
}

// element returns the XML. libvirt needs a namespace prefix, which encoding/xml does not write.
func (m metadata) element() string {
	escape := html.EscapeString
	return fmt.Sprintf(
		`<muster:machine xmlns:muster="urn:muster:libvirt" instance="%s" cluster="%s" organization="%s"`+
			` pool="%s" volumes="%s" mode="%s" retries="%d"`+
			` memory="%d" cpus="%d" image="%s" imageSize="%d" imageTime="%s"/>`,
		m.Instance, escape(m.Cluster), escape(m.Organization), escape(m.Pool), escape(m.Volumes), escape(m.Mode), m.Retries,
		m.Memory, m.CPUs, escape(m.Image), m.ImageSize, escape(m.ImageTime))
}

// writeTo adds the element to a domain's XML, in place of an earlier one.
func (m metadata) writeTo(doc *libvirtxml.Domain) {
	doc.Metadata.XML = m.element() + regexp.MustCompile(`<muster:machine [^>]*/>`).ReplaceAllString(doc.Metadata.XML, "")
}

// domain is a domain as it was when it was read.
type domain struct {
	ref    virt.Domain
	doc    *libvirtxml.Domain
	meta   metadata // zero unless Muster created the domain
	state  virt.DomainState
	reason int32
}

func (d *domain) active() bool { return d.state != virt.DomainShutoff }

// isSaved reports whether the domain is off and will resume from saved memory.
func (s *session) isSaved(d *domain) (bool, error) {
	if d.active() || s.endpoint.driver == driverLXC {
		return false, nil
	}

	saved, err := s.rpc.DomainHasManagedSaveImage(d.ref, 0)
	return saved != 0, wrap("look for saved memory", err)
}

// parseDomain parses domain XML. Devices and Metadata of the result are not nil.
func parseDomain(text string) (*libvirtxml.Domain, error) {
	doc := &libvirtxml.Domain{Devices: &libvirtxml.DomainDeviceList{}, Metadata: &libvirtxml.DomainMetadata{}}
	return doc, parseXML(text, doc)
}

func (s *session) domainXML(ref virt.Domain, flags virt.DomainXMLFlags) (*libvirtxml.Domain, error) {
	text, err := s.rpc.DomainGetXMLDesc(ref, flags)
	if err != nil {
		return nil, err
	}

	return parseDomain(text)
}

// readDomain returns the state and live XML of the domain with a UUID, or errNoDomain. The result's meta is zero unless
// the domain has Muster's metadata and that metadata names this UUID.
func (s *session) readDomain(id virt.UUID) (*domain, error) {
	d, err := s.fetchDomain(id)
	if virt.IsNotFound(err) {
		return nil, errNoDomain
	}

	if err != nil {
		return nil, wrap("read the domain", err)
	}

	d.ref.Name = d.doc.Name
	var parsed struct {
		Ours metadata `xml:"urn:muster:libvirt machine"`
	}

	// Metadata.XML is the element's inner XML. Malformed metadata counts as none.
	if xml.Unmarshal([]byte("<metadata>"+d.doc.Metadata.XML+"</metadata>"), &parsed) == nil {
		// A clone has the metadata of its original.
		if instanceID, err := uuidOf(parsed.Ours.Instance); err == nil && instanceID == id {
			d.meta = parsed.Ours
		}
	}

	return d, nil
}

// fetchDomain returns the state and the XML of a domain, or libvirt's own error.
func (s *session) fetchDomain(id virt.UUID) (*domain, error) {
	d := &domain{ref: virt.Domain{UUID: id}} // libvirt finds a domain by its UUID alone
	state, reason, err := s.rpc.DomainGetState(d.ref, 0)
	if err != nil {
		return nil, err
	}

	d.state = virt.DomainState(state)
	d.reason = reason
	d.doc, err = s.domainXML(d.ref, 0)
	return d, err
}

// ownDomain returns the domain of the call's machine. It returns errNoDomain if there is none, and errForeign if the
// domain with that UUID lacks the metadata of the call's machine and organization.
func (s *session) ownDomain() (*domain, error) {
	id, err := uuidOf(s.call.Key)
	if err != nil {
		return nil, err
	}

	d, err := s.readDomain(id)
	if err == nil && (d.meta.Instance != s.call.Key || d.meta.Organization != s.call.Owner.Organization) {
		return nil, errForeign
	}

	return d, err
}

// withDomain connects and calls use with the domain of the call.
func withDomain(ctx context.Context, c drivers.Call, use func(*session, *domain) error) error {
	s, err := connect(ctx, c)
	if err != nil {
		return err
	}
	defer s.close()

	d, err := s.ownDomain()
	if err != nil {
		return err
	}

	return use(s, d)
}

// eachDomain visits all domains, of any owner.
func (s *session) eachDomain(visit func(*domain)) error {
	all, _, err := s.rpc.ConnectListAllDomains(1, 0)
	for _, ref := range all {
		if d, err := s.readDomain(ref.UUID); err == nil {
			visit(d)
		} else if !errors.Is(err, errNoDomain) {
			return err
		}
	}

	return wrap("list the domains", err)
}

func (s *session) define(doc *libvirtxml.Domain) error {
	text, err := doc.Marshal()
	if err != nil {
		return err
	}

	_, err = s.rpc.DomainDefineXML(text)
	return err
}

// deleteDomain undefines a domain and then turns it off, so that a late call cannot start it in between.
func (s *session) deleteDomain(d *domain) error {
	var flags virt.DomainUndefineFlagsValues
	if s.endpoint.driver != driverLXC {
		flags = virt.DomainUndefineManagedSave | virt.DomainUndefineSnapshotsMetadata
	}

	if s.endpoint.driver == driverQEMU {
		flags |= virt.DomainUndefineNvram | virt.DomainUndefineCheckpointsMetadata
	}

	undefineErr := s.rpc.DomainUndefineFlags(d.ref, flags)
	offErr := s.turnOff(d)
	_, err := s.readDomain(d.ref.UUID)
	if errors.Is(err, errNoDomain) {
		return nil
	}

	// The errors of the two requests matter only now that the domain may still exist.
	return wrap("delete the domain", cmp.Or(err, undefineErr, offErr, errors.New("it was defined again")))
}

// diskPath returns the file of a disk, or "".
func diskPath(d libvirtxml.DomainDisk) string {
	if d.Source == nil || d.Source.File == nil {
		return ""
	}

	return d.Source.File.File
}

// mountPath returns the file or directory of a container's file system, or "".
func mountPath(f libvirtxml.DomainFilesystem) string {
	switch {
	case f.Source != nil && f.Source.File != nil:
		return f.Source.File.File
	case f.Source != nil && f.Source.Mount != nil:
		return f.Source.Mount.Dir
	}

	return ""
}

// storagePaths returns the paths of a domain's disks and file systems.
func storagePaths(doc *libvirtxml.Domain) (paths []string) {
	for _, d := range doc.Devices.Disks {
		paths = append(paths, diskPath(d))
	}

	for _, f := range doc.Devices.Filesystems {
		paths = append(paths, mountPath(f))
	}

	return paths
}
