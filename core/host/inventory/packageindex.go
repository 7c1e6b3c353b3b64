package inventory

import (
	"encoding/gob"
	"errors"
	"io"
	"unique"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// PackageIndex is a compact copy of the package lists that a node has decoded. After a restart, loading it takes a
// fraction of the time that decoding the documents would. It identifies lists by their digests, so it can be incomplete
// but never wrong.
type PackageIndex struct {
	Packages [][2]string         // a name and its versions
	Lists    map[string][]uint32 // positions in Packages, by the digest of the document
}

// packageDocuments returns the documents of packages of all hosts in the cluster.
func packageDocuments(r state.Reader) (all []*model.DocumentRow) {
	for _, orgID := range state.Keys[model.OrganizationRow](r, model.AllOrganizations) {
		for _, hostID := range state.Keys[model.HostRow](r, model.HostsOfOrganization(orgID)) {
			if d, ok := Get(r, hostID, model.DocumentPackages); ok {
				all = append(all, d)
			}
		}
	}

	return all
}

// NewPackageIndex returns an index of the lists that are already decoded.
func NewPackageIndex(r state.Reader) *PackageIndex {
	index := &PackageIndex{Lists: map[string][]uint32{}}
	positions := map[unique.Handle[installed]]uint32{}
	for _, d := range packageDocuments(r) {
		packages, isDecoded := d.Decoded.Load().(*Packages)
		if !isDecoded {
			continue
		}

		list := make([]uint32, len(*packages))
		for i, entry := range *packages {
			position, isKnown := positions[entry]
			if !isKnown {
				position = uint32(len(index.Packages))
				positions[entry] = position
				index.Packages = append(index.Packages, [2]string{entry.Value().name, entry.Value().versions})
			}

			list[i] = position
		}

		index.Lists[d.Latest.Digest] = list
	}

	return index
}

// Write writes the index in the format that LoadPackageIndex reads.
func (x *PackageIndex) Write(w io.Writer) error { return gob.NewEncoder(w).Encode(x) }

// LoadPackageIndex reads an index, and caches its lists in the documents that still have the same content. The caller
// must have authenticated the input, because the lists are not compared with their digests.
func LoadPackageIndex(from io.Reader, r state.Reader) error {
	var index PackageIndex
	if err := gob.NewDecoder(from).Decode(&index); err != nil {
		return err
	}

	entries := make(Packages, len(index.Packages))
	for i, pkg := range index.Packages {
		entries[i] = unique.Make(installed{name: pkg[0], versions: pkg[1]})
	}

	lists := map[string]*Packages{}
	for digest, positions := range index.Lists {
		packages := make(Packages, len(positions))
		for i, position := range positions {
			if int(position) >= len(entries) {
				return errors.New("a list refers to a package that the index lacks")
			}

			packages[i] = entries[position]
		}

		lists[digest] = &packages
	}

	for _, d := range packageDocuments(r) {
		if packages := lists[d.Latest.Digest]; packages != nil {
			d.Decoded.Store(packages)
		}
	}

	return nil
}
