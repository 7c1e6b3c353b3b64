package libvirt

import (
	"cmp"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/hex"
	"errors"
	"hash"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/drivers"
)

// source says where a machine's operating system comes from: an image, an installer, or neither.
type source struct {
	image, algorithm, checksum string
	kernel, initrd             string
	files                      []string
	boot                       map[string]string // the settings for kernel, initrd and parameters, by key
}

func isURL(text string) bool { return strings.Contains(text, "://") }

func parseSource(d *drivers.Distribution) (source, error) {
	if d == nil {
		return source{}, nil
	}
	s := settings(d.Settings)
	src := source{image: strings.TrimPrefix(s.text(keyImage), "file://"), files: d.Files, boot: map[string]string{}}
	for _, key := range []string{keyKernel, keyInitrd, keyArgs} {
		if s[key] != nil {
			src.boot[key] = s.text(key)
		}
	}
	if src.image == "" {
		src.kernel, src.initrd = belowMirror(s, keyKernel), belowMirror(s, keyInitrd)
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
		return src, invalid(keyChecksum, "give sha256:DIGITS or sha512:DIGITS as the image's publisher lists them, or compute them with: %s", command)
	}
	return src, nil
}

// checkBoot refuses values with which the operator of one host would reach other machines.
func (s source) checkBoot() (err error) {
	for _, key := range slices.Sorted(maps.Keys(s.boot)) {
		name := path.Base(path.Clean(s.boot[key]))
		if _, ours := parseVolumeName(name); ours || isLoopName(name) || strings.Contains(s.boot[key], partEnrol+dirSuffix) {
			err = errors.Join(err, invalid(key, "it names a volume of another machine or an image"))
		}
		// Exported templates do not escape these values.
		if strings.Contains(s.boot[key], "<") || key != keyArgs && !isURL(s.boot[key]) && strings.ContainsAny(s.boot[key], `&'"`) {
			err = errors.Join(err, invalid(key, "give a value without XML"))
		}
	}
	return err
}

func belowMirror(s settings, key string) string {
	place, mirror := s.text(key), s.text(keyMirror)
	if place == "" || mirror == "" || isURL(place) {
		return place
	}
	return strings.TrimSuffix(mirror, "/") + "/" + strings.TrimPrefix(place, "/")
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

// completeImage returns an image of Muster, or nil unless it is complete.
func (p *pool) completeImage(name string) (*volume, error) {
	if markers, err := p.list(name + okInfix); len(markers) == 0 {
		return nil, err
	}
	return p.get(name)
}

// withBase calls use with the volume of the image, or with nil if it has yet to be downloaded.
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
	if !opened && refused(err) && !strings.Contains(err.Error(), "already") { // another call may have just opened it
		return invalid(keyImage, "%s", explain(err))
	}
	return err
}

func (p *plan) findBase(pool *pool) (*volume, error) {
	if isURL(p.image) {
		return pool.completeImage(p.imageName(p.checksum))
	}
	name, get := path.Base(p.image), pool.get
	if n, ours := parseVolumeName(name); ours || isLoopName(name) {
		if n.key != imageKey || !p.owns(n) {
			return nil, invalid(keyImage, "%s is not an image of this organization", name)
		}
		get = pool.completeImage
	}
	v, err := get(name)
	if v == nil && err == nil { // libvirt does not notice a file that was copied into the directory
		refreshErr := p.rpc.StoragePoolRefresh(pool.ref, 0)
		v, err = get(name)
		err = cmp.Or(err, wrap("look for the image", refreshErr))
	}
	switch {
	case err != nil:
		return nil, err
	case v == nil:
		return nil, invalid(keyImage, "the image %s does not exist on the hypervisor: copy it there, or give a URL", pool.path(name))
	case v.format == formatDir:
		return nil, invalid(keyImage, "%s is a directory: make an image of it with: mke2fs -t ext4 -d %[1]s %[1]s.img 4G", v.path)
	case v.format == "iso":
		return nil, invalid(keyImage, "%s is an ISO file: give a disk image, or an installer in %s and %s", v.path, keyKernel, keyInitrd)
	}
	return v, nil
}
