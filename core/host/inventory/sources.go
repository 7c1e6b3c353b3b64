package inventory

import (
	"cmp"
	"unique"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// sources is the form of the document "sources" that its row caches. Hosts share the packages.
type sources struct {
	packages []unique.Handle[patch.Package]
	rest     patch.Sources // without packages
}

// UnmarshalJSON parses and validates the document.
func (s *sources) UnmarshalJSON(data []byte) (err error) {
	if s.rest, err = patch.ParseSources(data); err != nil {
		return err
	}

	s.packages = make([]unique.Handle[patch.Package], len(s.rest.Packages))
	for i, p := range s.rest.Packages {
		s.packages[i] = unique.Make(p)
	}

	s.rest.Packages = nil
	return nil
}

// SourcesIn returns the latest value of a host's document "sources".
func SourcesIn(r state.Reader, d *model.DocumentRow) patch.Sources {
	s := decodedRow[sources](r, d)
	if s == nil {
		return patch.Sources{}
	}

	doc := s.rest
	doc.Packages = make([]patch.Package, len(s.packages))
	for i, p := range s.packages {
		doc.Packages[i] = p.Value()
	}

	return doc
}

// sourcesAmong returns the decoded document "sources" among a host's documents, or nil.
func sourcesAmong(r state.Reader, documents []*model.DocumentRow) *sources {
	for _, d := range documents {
		if d.Command == model.DocumentSources && d.Latest.Version > 0 {
			return decodedRow[sources](r, d)
		}
	}

	return nil
}

// DecodePackages decodes a host's documents "packages" and "sources", so that later readers find them cached.
func DecodePackages(r state.Reader, hostID string) {
	decoded[Packages](r, hostID, model.DocumentPackages)
	decoded[sources](r, hostID, model.DocumentSources)
}

// SourceVersions returns the versions in which a host has a source package, if its binary packages have other names.
// documents are the host's documents. scanned is the number of packages that it has looked at.
func SourceVersions(r state.Reader, documents []*model.DocumentRow, name string) (versions []string, scanned int) {
	s := sourcesAmong(r, documents)
	if s == nil {
		return nil, 0
	}

	for _, handle := range s.packages {
		if handle.Value().Source == name {
			versions = append(versions, cmp.Or(handle.Value().SourceVersion, handle.Value().Version))
		}
	}

	return versions, len(s.packages)
}
