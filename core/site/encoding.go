package site

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/jsonsize"
)

// Limits of a site in a request.
const (
	maxObjects       = 100_000
	maxObjectBytes   = 4 << 20   // of one document
	maxObjectValues  = 500_000   // of one document
	maxComparedBytes = 256 << 20 // of all files, in the site and on the server each
	maxListed        = 1000      // paths in Only, hosts in Destroy, and reported missing secrets
	maxOnlyBytes     = 32 << 10  // of all paths in Only, which are compared with every object
)

// Contents has the contents of files by their digests.
type Contents map[string][]byte

func (all Contents) add(content []byte) (digest string) {
	digest = state.Digest(content)
	all[digest] = content
	return digest
}

// Encode returns the objects as the API has them, and adds their files to contents. It includes the objects that Only
// has filtered out.
func (t *Tree) Encode(contents Contents) (objects []model.SiteObject) {
	for _, o := range t.all().Objects {
		objects = append(objects, o.encode(contents))
	}

	return objects
}

func (o *Object) encode(contents Contents) model.SiteObject {
	encoded := model.SiteObject{
		Type:        o.Type.Name,
		Name:        o.fullName(),
		Document:    model.ToJSON(o.Doc),
		Files:       map[string]string{},
		Trees:       map[string][]model.TreeEntry{},
		Machine:     o.WantsMachine || o.Machine != nil,
		Defaults:    o.UsesDefaults,
		OnlyNamed:   o.OnlyNamed,
		RenamedFrom: o.RenamedFrom,
		Source:      o.Source,
		Lock:        o.Lock,
	}

	if o.unmasked != nil {
		encoded.Unmasked = model.ToJSON(o.unmasked)
	}

	for name, content := range o.Contents {
		encoded.Files[name] = contents.add(content)
	}

	for name, tree := range o.Trees {
		encoded.Trees[name] = append([]model.TreeEntry{}, tree.Entries...)
		maps.Copy(contents, tree.Contents)
	}

	return encoded
}

// DecodeExport returns the tree of an exported organization. Names become paths, so it doesn't trust the server.
// It returns an Invalid error for a field from a newer version, which a site could not express.
func DecodeExport(ctx context.Context, org string, export model.SiteExport) (*Tree, error) {
	tree, err := decode(org, export.Objects)
	if err != nil {
		return nil, err
	}

	for _, o := range tree.Objects {
		if err := spec.CheckKnownFields(o.Title(), reflect.TypeOf(o.Type.New()), o.Doc); err != nil {
			return nil, err
		}
	}

	missing, err := fillContents(&budget{ctx: ctx}, tree.Objects, Contents{}, export.Contents)
	if len(missing) > 0 {
		return nil, model.Errorf(model.Invalid, "the export lacks the content with the digest %.64q", missing[0])
	}

	return tree, err
}

// decode reverses Encode, except that the objects have no contents until fillContents adds them.
func decode(org string, objects []model.SiteObject) (*Tree, error) {
	if len(objects) == 0 || len(objects) > maxObjects {
		return nil, model.Errorf(model.Invalid, "specify 1 to %d objects, starting with the organization", maxObjects)
	}

	tree := &Tree{Organization: org}
	types := model.Types()
	byName := map[TypedName]*Object{}
	paths := set{}
	for _, encoded := range objects {
		title := fmt.Sprintf("%.40s %.200q", encoded.Type, encoded.Name)
		i := slices.IndexFunc(types, func(t model.Type) bool { return t.Name == encoded.Type && !t.Local })
		if i < 0 {
			return nil, model.Errorf(model.Invalid, "%s: a site has no objects of this type", title)
		}

		ownerName, name := path.Split(encoded.Name)
		owner := byName[TypedName{types[i].Owner, strings.TrimSuffix(ownerName, "/")}]
		if types[i].Owner == "" && encoded.Name == "" {
			name = org
		} else if owner == nil {
			return nil, model.Errorf(model.Invalid, "%s: list its owner first, and omit the organization's name", title)
		}

		o := NewObject(types[i], owner, name)
		if err := o.decode(encoded); err != nil {
			return nil, model.Errorf(model.Invalid, "%s: %v", title, err)
		}

		if paths[o.home] {
			return nil, model.Errorf(model.Invalid, "%s is listed twice: keep one", o.Title())
		}

		paths[o.home] = true
		byName[TypedName{encoded.Type, encoded.Name}] = o
		tree.Objects = append(tree.Objects, o)
	}

	return tree, nil
}

func (o *Object) decode(encoded model.SiteObject) (err error) {
	o.Whole = IsWhole(o.Type)
	o.digests = encoded.Files
	o.WantsMachine = encoded.Machine
	o.UsesDefaults = encoded.Defaults
	o.OnlyNamed = encoded.OnlyNamed
	o.RenamedFrom = encoded.RenamedFrom
	o.Source = encoded.Source
	o.Lock = encoded.Lock
	for name, entries := range encoded.Trees {
		o.Trees[name] = &filetree.Tree{Entries: entries}
	}

	if len(encoded.Document) > maxObjectBytes {
		return fmt.Errorf("the document is larger than %d bytes", maxObjectBytes)
	}

	if o.Doc, err = ordered.DecodeObject([]byte(cmp.Or(string(encoded.Document), "{}"))); err != nil {
		return err
	}

	if encoded.Unmasked != nil {
		if o.unmasked, err = ordered.DecodeObject(encoded.Unmasked); err != nil {
			return err
		}
	}

	o.Doc.SetValueForKey(o.Type.NameField, o.Name)
	if o.Type.Settings && o.Doc.Get("settings") == nil {
		o.Doc.SetValueForKey("settings", []any{})
	}

	for name := range o.digests {
		isFile := o.Type.Files && path.Dir(name) == archive.FilesDir
		if !isFile && (!o.Type.Picture || name != archive.PictureFile) {
			return fmt.Errorf("it cannot have the content %.200q", name)
		}
	}

	return model.CheckName(o.Type.Title, o.Name)
}

// decodeDeclared is like decode for the objects of a request. It also refuses what the comparison would ignore.
func decodeDeclared(org string, objects []model.SiteObject) (*Tree, error) {
	for _, o := range objects {
		if err := jsonsize.Check("the document", o.Document, maxObjectValues); err != nil {
			return nil, model.Errorf(model.TooLarge, "%.40s %.200q: %v: split it", o.Type, o.Name, err)
		}
	}

	tree, err := decode(org, objects)
	if err != nil {
		return nil, err
	}

	for _, o := range tree.Objects {
		if err := o.checkDeclared(); err != nil {
			return nil, model.Errorf(model.Invalid, "%s: %v", o.Title(), err)
		}
	}

	return tree, nil
}

func (o *Object) checkDeclared() error {
	if err := json.Unmarshal(model.ToJSON(o.Doc), o.Type.New()); err != nil {
		return err
	}

	for _, key := range o.Type.Computed {
		if key != o.Type.NameField && !IsEmpty(o.Doc.Get(key)) {
			return fmt.Errorf("the document cannot set %q: omit it", key)
		}
	}

	settings, _ := o.Doc.Get("settings").([]any)
	switch unused := o.UnusedParts().Messages; {
	case len(unused) > 0:
		return errors.New(unused[0])
	case len(Items(o.Doc, "settings")) < len(settings):
		return errors.New("each setting needs a key of its own")
	case o.Lock.Digest != "" && !o.IsFromLibrary():
		return errors.New("only a library application with onlyNamed and copyOf can have a lock: omit it")
	case o.WantsMachine && o.Type.Name != "host", o.UsesDefaults && o.Type.Name != "platform",
		o.RenamedFrom != "" && !IsRenamable(o.Type), len(o.Trees) > 0 && o.Type.Name != "application", o.unmasked != nil:
		return errors.New("one of machine, defaults, renamedFrom, trees and unmasked does not apply to it: omit that")
	}

	return nil
}

// fillContents adds the contents that decoded objects name, from known and sent. If some are in neither, it only
// returns their digests.
func fillContents(memory *budget, objects []*Object, known Contents, sent [][]byte) (missing []string, err error) {
	for _, content := range sent {
		known.add(content)
	}

	// A short request can name one large content many times, so every use counts.
	size := 0
	for _, o := range objects {
		for _, digest := range o.contentDigests() {
			content, ok := known[digest]
			size += len(content)
			if ok {
				continue
			}

			missing = append(missing, digest)
			if err := memory.spend(encodingCopies * jsonsize.Escaped(digest)); err != nil {
				return nil, err
			}
		}
	}

	if size > maxComparedBytes {
		return nil, errTooManyBytes()
	}

	if len(missing) > 0 {
		return slices.Compact(slices.Sorted(slices.Values(missing))), nil
	}

	for _, o := range objects {
		if err := o.fill(memory, known); err != nil {
			return nil, err
		}
	}

	return nil, nil
}

// fill adds the contents of a decoded object, which must all be in known, and builds its trees.
func (o *Object) fill(memory *budget, known Contents) (err error) {
	for name, digest := range o.digests {
		o.Contents[name] = known[digest]
	}

	for name, tree := range o.Trees {
		if o.Trees[name], err = filetree.FromEntries(tree.Entries, known); err != nil {
			return err
		}

		if err := memory.spendOnTree(name, o.Trees[name]); err != nil {
			return err
		}
	}

	return nil
}

// contentDigests returns the digests of the files of a decoded object, including the files in its trees.
func (o *Object) contentDigests() []string {
	digests := slices.Collect(maps.Values(o.digests))
	for _, tree := range o.Trees {
		for _, entry := range tree.Entries {
			if entry.IsFile() {
				digests = append(digests, entry.Digest)
			}
		}
	}

	return digests
}

func errTooManyBytes() error {
	return model.Errorf(model.TooLarge, "the files have more than %d MiB together", maxComparedBytes>>20)
}
