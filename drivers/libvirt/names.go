package libvirt

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	virt "github.com/digitalocean/go-libvirt"

	"github.com/muster-hq/muster/drivers"
)

// libvirt stores no metadata for a volume, so the name encodes its owner and purpose:
//
//	muster-KEY.OWNER.PART            belongs to a machine
//	muster-KEY.gone                  the machine was destroyed
//	muster-DIGEST.fs                 a file system of a container; see loopName
//	muster-image.OWNER.ID            a base image
//	muster-image.OWNER.ID.ok.LABEL   the image is complete
const (
	namePrefix = "muster-"
	imageKey   = "image"
	goneSuffix = ".gone"
	loopSuffix = ".fs"
	okInfix    = ".ok."
)

// Parts of a machine. The names of empty volumes that record progress begin with partMarker.
const (
	partDisk   = "disk"
	partSeed   = "seed"
	partEnroll = "credentials"
	partReset  = "reset"
	partKernel = "kernel"
	partInitrd = "initrd"

	partMarker   = "is-"
	partCopied   = partMarker + "copied"
	partVerified = partMarker + "verified"
	partFetched  = partMarker + "fetched"
	partHalted   = partMarker + "halted"
)

type volumeName struct{ key, owner, part string }

// String returns the name.
func (n volumeName) String() string { return namePrefix + n.key + "." + n.owner + "." + n.part }

// parseVolumeName returns false for a name that is neither a part of a machine nor of an image.
func parseVolumeName(name string) (volumeName, bool) {
	rest, ours := strings.CutPrefix(name, namePrefix)
	fields := strings.SplitN(rest, ".", 3)
	if !ours || len(fields) != 3 || len(fields[1]) != len(ownerTag(drivers.Owner{})) {
		return volumeName{}, false
	}

	_, err := uuidOf(fields[0])
	return volumeName{fields[0], fields[1], fields[2]}, err == nil || fields[0] == imageKey
}

func isGoneMarker(name string) bool {
	key := strings.TrimSuffix(strings.TrimPrefix(name, namePrefix), goneSuffix)
	_, err := uuidOf(key)
	return err == nil && name == goneMarker(key)
}

func goneMarker(key string) string { return namePrefix + key + goneSuffix }

// part returns the name of a volume of the call's machine.
func (s *session) part(part string) string {
	return volumeName{s.call.Key, s.handle.Owner, part}.String()
}

// maxLoopPath is the length of the longest path that libvirt attaches to a loop device.
const maxLoopPath = 63

// loopName returns an alternative name for n that is short enough for a loop device. A container's data is stored under
// the short name, and an empty volume named n identifies its owner.
func (n volumeName) loopName() string {
	_, organization, _ := strings.Cut(n.owner, "-")
	return namePrefix + digest(n.key+organization+n.part) + loopSuffix
}

func isLoopName(name string) bool {
	return strings.HasPrefix(name, namePrefix) && strings.HasSuffix(name, loopSuffix)
}

func (s *session) loopPart(part string) string {
	return volumeName{s.call.Key, ownerTag(s.call.Owner), part}.loopName()
}

// disk returns the name of the volume that holds the machine's disk.
func (s *session) disk() string {
	if s.endpoint.driver == driverLXC {
		return s.loopPart(partDisk)
	}

	return s.part(partDisk)
}

// imageName returns the name of the volume for an image with the given origin.
func (s *session) imageName(origin string) string {
	return volumeName{imageKey, ownerTag(s.call.Owner), fmt.Sprintf("%.16x", sha256.Sum256([]byte(origin)))}.String()
}

func digest(text string) string { return fmt.Sprintf("%.6x", sha256.Sum256([]byte(text))) }

func ownerTag(o drivers.Owner) string { return digest(o.Cluster) + "-" + digest(o.Organization) }

// ownerOf returns the owner of a volume, with digests in place of the ids that are not the caller's.
func (s *session) ownerOf(n volumeName) (o drivers.Owner) {
	o.Cluster, o.Organization, _ = strings.Cut(n.owner, "-")
	if o.Cluster == digest(s.call.Owner.Cluster) {
		o.Cluster = s.call.Owner.Cluster
	}

	if s.owns(n) {
		o.Organization = s.call.Owner.Organization
	}

	return o
}

func (s *session) owns(n volumeName) bool {
	return strings.HasSuffix(n.owner, "-"+digest(s.call.Owner.Organization))
}

func uuidOf(key string) (virt.UUID, error) {
	id, err := hex.DecodeString(key)
	if err != nil || len(id) != virt.UUIDBuflen {
		return virt.UUID{}, drivers.Final(errors.New("the id of an instance has 32 hexadecimal digits"))
	}

	return virt.UUID(id), nil
}

func formatUUID(u virt.UUID) string {
	return fmt.Sprintf("%x-%x-%x-%x-%x", u[:4], u[4:6], u[6:8], u[8:10], u[10:])
}
