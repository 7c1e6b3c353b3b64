package site

import (
	"cmp"
	"context"
	"encoding/base64"
	"maps"
	"reflect"
	"slices"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxExportBytes limits the JSON of an export, which is encoded in memory.
const maxExportBytes = 64 << 20

// Export returns everything in the organization that a site can declare. If withSecrets is set, the objects with masks
// also have their unmasked documents. It returns a TooLarge error if the organization is too large.
func (org Organization) Export(ctx context.Context, withSecrets bool) (export model.SiteExport, err error) {
	e := &exporter{state: org.State, objects: map[*Object]model.SiteObject{}, hidden: set{}, contents: Contents{}}
	l := &loader{Organization: org, unmasks: withSecrets, budget: &budget{ctx: ctx}, loaded: e.add}
	if err := l.load(); err != nil {
		return export, err
	}

	for _, o := range l.tree.Objects {
		export.Objects = append(export.Objects, e.objects[o])
	}

	for _, digest := range slices.Sorted(maps.Keys(e.contents)) {
		export.Contents = append(export.Contents, append([]byte{}, e.contents[digest]...))
	}

	// An export that lacks some of a site's settings must not pass for that site, because applying it would delete them.
	for _, record := range state.List[model.SiteRow](org.State, model.ObjectsOf(org.Row.ID)) {
		if !slices.ContainsFunc(record.Objects, func(id string) bool { return e.hidden[id] }) {
			export.Applies = append(export.Applies, record.LastApply.ID)
		}
	}

	return export, nil
}

// exporter encodes objects while they are loaded.
type exporter struct {
	state    state.Reader
	objects  map[*Object]model.SiteObject
	contents Contents
	hidden   set // IDs of the settings that the documents omit because the caller may not read them
	bytes    int // of the JSON so far
}

// add encodes an object, and drops its decoded documents, which take many times the memory.
func (e *exporter) add(o *Object) error {
	shown := Items(o.Doc, "settings")
	for _, row := range lookup.SettingRows(e.state, idIn(o.Doc)) {
		e.hidden[row.ID] = shown[row.Name] == nil
	}

	spec.DropUnknownFields(reflect.TypeOf(o.Type.New()), o.Doc)
	spec.DropUnknownFields(reflect.TypeOf(o.Type.New()), cmp.Or(o.unmasked, o.Doc))
	contents := Contents{}
	e.objects[o] = o.encode(contents)
	o.Doc = nil
	o.unmasked = nil
	o.Machine = nil

	e.bytes += len(model.ToJSON(e.objects[o]))
	for digest, content := range contents {
		if _, ok := e.contents[digest]; !ok {
			e.contents[digest] = content
			e.bytes += base64.StdEncoding.EncodedLen(len(content))
		}
	}

	if e.bytes > maxExportBytes {
		return model.Errorf(model.TooLarge, "the export has more than %d MiB: move large files into packages",
			maxExportBytes>>20)
	}

	return nil
}
