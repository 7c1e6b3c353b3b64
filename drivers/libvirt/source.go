package libvirt

import (
	"cmp"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
)

// source says where a machine's operating system comes from: an image, an installer, or neither.
type source struct {
	image, algorithm, checksum string
	kernel, initrd             string
	files                      []string
	boot                       map[string]string // the settings for kernel, initrd and parameters, by key
	origins                    map[string]model.PathOrigin
}

// isVolume reports whether a value is the name of a volume of the pool.
func isVolume(text string) bool {
	return text != "" && text != "." && text != ".." && !strings.Contains(text, "/")
}

func isURL(text string) bool {
	scheme, _, ok := strings.Cut(text, "://")
	return ok && scheme != "" && !strings.Contains(scheme, "/")
}

// parseSource reads the image or installer from the settings of a distribution, which may be nil. An image takes
// precedence over an installer. An image that is downloaded requires a valid checksum; for an image on the hypervisor
// the checksum is optional.
func parseSource(d *drivers.Distribution) (source, error) {
	if d == nil {
		return source{}, nil
	}

	s := settings(d.Settings)
	src := source{
		image:   strings.TrimPrefix(s.text(keyImage), "file://"),
		files:   d.Files,
		boot:    map[string]string{},
		origins: d.Origins,
	}

	// Keep the installer's settings as they are written, for checkBoot, checkPaths and the domain template.
	for _, key := range []string{keyKernel, keyInitrd, keyArgs} {
		if s[key] != nil {
			src.boot[key] = s.text(key)
		}
	}

	if src.image == "" {
		src.kernel = d.BelowMirror(keyKernel)
		src.initrd = d.BelowMirror(keyInitrd)
		return src, nil
	}

	if s.text(keyChecksum) == "" && !isURL(src.image) {
		return src, nil
	}

	src.algorithm, src.checksum, _ = strings.Cut(strings.ToLower(s.text(keyChecksum)), ":")
	if sum, err := hex.DecodeString(src.checksum); err != nil || src.newHash() == nil || len(sum) != src.newHash().Size() {
		command := "sha256sum " + src.image
		if isURL(src.image) {
			command = "curl -fsSL " + publicURL(src.image) + " | sha256sum"
		}

		return src, drivers.Invalid(keyChecksum,
			"specify sha256:DIGITS or sha512:DIGITS as the image's publisher lists them, or compute them with: %s", command)
	}

	return src, nil
}

// checkBoot rejects kernel, initrd and parameter settings that name one of Muster's volumes or contain XML. The
// operator of a single host can set these values, and could otherwise use them to read other machines' disks and
// tokens.
func (s source) checkBoot() (err error) {
	for _, key := range slices.Sorted(maps.Keys(s.boot)) {
		name := path.Base(path.Clean(s.boot[key]))
		if _, ours := parseVolumeName(name); ours || isLoopName(name) || strings.Contains(s.boot[key], partEnroll+dirSuffix) {
			err = errors.Join(err, drivers.Invalid(key, "it names a volume of another machine or an image"))
		}

		// Exported templates do not escape these values.
		if strings.Contains(s.boot[key], "<") ||
			(key != keyArgs && !isURL(s.boot[key]) && strings.ContainsAny(s.boot[key], `&'"`)) {
			err = errors.Join(err, drivers.Invalid(key, "specify a value without XML"))
		}
	}

	return err
}

// checkPaths rejects an image, kernel or initrd that is a path on the hypervisor, unless whoever set it may name such
// paths. libvirt would expose the file to the guest and make QEMU's user its owner. URLs and names of volumes in the
// pool are always allowed.
func (s source) checkPaths(transport string) (err error) {
	locations := map[string]string{keyImage: s.image, keyKernel: s.boot[keyKernel], keyInitrd: s.boot[keyInitrd]}
	for _, d := range s.installerDownloads() {
		delete(locations, d.setting)
	}

	for _, key := range slices.Sorted(maps.Keys(locations)) {
		switch location := locations[key]; {
		case location == "", isVolume(location), key == keyImage && isURL(location):
		case transport == viaAgent: // the authors of distributions need not be administrators of the host
			err = errors.Join(err, drivers.Invalid(key, "a hypervisor that is reached through its agent opens no paths: "+
				"copy the file into the pool and specify its name, or specify a URL"))
		case slices.Contains(strings.Split(location, "/"), ".."):
			err = errors.Join(err, drivers.Invalid(key, "specify a path without .."))
		// origins says who set the value. A higher origin is more trusted.
		case s.origins[key] < model.PathFromDistribution:
			err = errors.Join(err, drivers.Invalid(key,
				"only the distribution itself may name a path on the hypervisor, and its first directory must not be a variable: "+
					"elsewhere specify a URL, or the name of a volume of the pool"))
		case transport == viaUnix && s.origins[key] < model.PathFromAdministrator:
			err = errors.Join(err,
				drivers.Invalid(key, "the path is on the server's own machine, so a cluster administrator must set it: "+
					"ask one, or specify a URL, or the name of a volume of the pool"))
		}
	}

	return err
}

func (s source) newHash() hash.Hash {
	switch s.algorithm {
	case "sha256":
		return sha256.New()
	case "sha512":
		return sha512.New()
	}

	return nil
}

// installerDownloads returns those files of the installer that are not on the hypervisor.
func (s source) installerDownloads() []download {
	all := []download{{keyKernel, s.kernel, partKernel}, {keyInitrd, s.initrd, partInitrd}}
	return slices.DeleteFunc(all, func(d download) bool { return !isURL(d.url) })
}

// completeImage returns the volume of an image that Muster created, or nil if no marker says that it is complete.
func (p *pool) completeImage(name string) (*volume, error) {
	if markers, err := p.list(name + okInfix); len(markers) == 0 {
		return nil, err
	}

	return p.get(name)
}

// verifiedImage is completeImage, but also returns nil if the image was modified after it was verified.
func (p *pool) verifiedImage(name string) (*volume, error) {
	markers, err := p.list(name + okInfix)
	if len(markers) == 0 {
		return nil, err
	}

	marker, markerErr := p.s.getVolume(markers[0])
	v, err := p.get(name)
	if marker == nil || v == nil || seconds(v.modified) > seconds(marker.modified) {
		return nil, cmp.Or(markerErr, err)
	}

	return v, nil
}

// stat returns the size and the modification time of a file of the hypervisor, in any directory.
func (p *pool) stat(file string) (size uint64, modified string, err error) {
	in := func(dir *pool) error {
		v, err := dir.find(path.Base(file))
		if err != nil {
			return err
		}

		if v == nil {
			return drivers.Final(fmt.Errorf("the machine's base image %s does not exist: restore it", file))
		}

		modified = v.modified
		size, err = p.s.fileSize(v.ref)
		return err
	}

	if path.Dir(file) == p.dir {
		err = in(p)
	} else {
		err = p.s.inDir(path.Dir(file), in)
	}

	return size, modified, err
}

// checkImage returns an error if the base image of a machine's disk has changed. The disk holds only the blocks that
// differ from the image, so the guest would read a mixture of two file systems, and damage its own.
func (s *session) checkImage(m metadata) error {
	if m.Image == "" {
		return nil
	}

	p, err := s.openPool()
	if err != nil {
		return err
	}

	size, modified, err := p.stat(m.Image)
	if err != nil || (size == m.ImageSize && modified == m.ImageTime) {
		return err
	}

	return drivers.Final(fmt.Errorf(
		"the machine's base image %s has changed, and would corrupt its disk: restore the original file of %d bytes, "+
			"then run: touch -d @%s %[1]s", m.Image, m.ImageSize, m.ImageTime))
}

// withBase calls use with the volume of the machine's base image, or with nil if the image has not been downloaded yet.
// An image outside the machine's pool is reached through a temporary pool, which exists only while use runs.
func (p *plan) withBase(use func(*volume) error) error {
	in := func(pool *pool) error {
		v, err := p.findBase(pool)
		if err != nil {
			return err
		}

		return use(v)
	}

	if !path.IsAbs(p.image) || path.Dir(p.image) == p.pool.dir {
		return in(p.pool)
	}

	opened := false
	err := p.inDir(path.Dir(p.image), func(pool *pool) error {
		opened = true
		return in(pool)
	})
	if !opened && isRefusal(err) && !strings.Contains(err.Error(), "already") { // another call may have just opened it
		return drivers.Invalid(keyImage, "%s", explain(err))
	}

	return err
}

// findBase returns the volume of the machine's base image in pool. For an image with a URL, it returns nil until the
// download is complete and verified. Any other image must exist, must be a disk image, and, if Muster created it, must
// be an image of the caller's organization. Otherwise the error is final.
func (p *plan) findBase(pool *pool) (*volume, error) {
	if isURL(p.image) {
		return pool.verifiedImage(p.imageName(p.checksum))
	}

	name := path.Base(p.image)
	get := pool.find

	// Muster encodes the owner in the names of its volumes. This check keeps a tenant from booting a machine's disk or
	// another organization's image.
	if parsed, isMusters := parseVolumeName(name); isMusters || isLoopName(name) {
		if parsed.key != imageKey || !p.owns(parsed) {
			return nil, drivers.Invalid(keyImage, "%s is not an image of this organization", name)
		}

		get = pool.completeImage
	}

	v, err := get(name)
	switch {
	case err != nil:
		return nil, err
	case v == nil:
		return nil, drivers.Invalid(keyImage,
			"the image %s does not exist on the hypervisor: copy it there, or specify a URL", pool.path(name))
	case v.format == formatDir:
		return nil, drivers.Invalid(keyImage,
			"%s is a directory: make an image of it with: mke2fs -t ext4 -d %[1]s %[1]s.img 4G", v.path)
	case v.format == "iso":
		return nil, drivers.Invalid(keyImage, "%s is an ISO file: specify a disk image, or an installer in %s and %s",
			v.path, keyKernel, keyInitrd)
	}

	return v, nil
}
