package sitedir

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/typo"
)

// SiteFile is the file that makes a folder a site.
const SiteFile = "muster.yaml"

// SiteOptions are the options of ReadSite.
type SiteOptions struct {
	// Getenv returns the variables for !env. If it is nil, !env and !file give masks.
	Getenv func(name string) string
	// CheckTemplates checks the templates of a valid application, given the contents of its files by name. It may be nil.
	CheckTemplates func(app *model.Application, contents map[string][]byte) error
}

// IsSite reports whether a folder is a site.
func IsSite(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, SiteFile))
	return err == nil
}

// ReadSite reads a site folder, and translates it to objects. It needs no server. The error is a *model.Error with code
// Invalid, and a message with file and line for each of the first mistakes.
func ReadSite(dir string, how SiteOptions) (*Tree, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "the folder cannot be read: %s", err)
	}
	defer func() { _ = root.Close() }()

	r := &siteReader{
		how:    how,
		reader: reader{root: root, dir: dir, layout: archive.NewLayout(), tree: &Tree{complete: map[string]bool{}}},
	}

	top, err := r.assemble()
	if errors.Is(err, fs.ErrNotExist) {
		return nil, model.Errorf(model.Invalid, "%s is no site, since it has no %s: create one with muster init",
			dir, SiteFile)
	}

	if err := cmp.Or(err, r.err()); err != nil {
		return nil, err
	}

	r.check(top, siteShape(), "")
	if r.err() != nil {
		return nil, r.err()
	}

	if err := cmp.Or(r.translate(top), r.err()); err != nil {
		return nil, err
	}

	return r.tree, nil
}

// siteReader reads a site.
type siteReader struct {
	reader
	mistakes
	how SiteOptions
}

// document reads a YAML file.
func (r *siteReader) document(name string) (*node, error) {
	text, err := r.file(name, maxDocument)
	if err != nil {
		return nil, err
	}

	return r.parse(path.Join(r.dir, name), text), nil
}

// assemble returns muster.yaml with all that is split off into other files.
func (r *siteReader) assemble() (*node, error) {
	top, err := r.document(SiteFile)
	if err != nil || (top.kind != "object" && top.kind != "null") {
		return top, err
	}

	entries, err := r.list(".")
	if err != nil {
		return nil, err
	}

	keys := siteShape().keys
	types := r.layout.Children(r.layout.Organization())
	for _, e := range entries {
		key, isYAML := cutYAML(e.Name())
		at := &node{file: path.Join(r.dir, e.Name()), line: 1}
		switch near := typo.Nearest(key, keys); {
		case e.Name() == SiteFile || key == "" || key[0] == '.':
		case isYAML && near == key && top.get(key) != nil:
			r.add(at, "%q is also in %s: keep one", key, top.get(key).at())
		case isYAML && near == key:
			part, err := r.document(e.Name())
			if err != nil {
				return nil, err
			}

			top.set(key, part)
		case slices.ContainsFunc(types, func(t model.Type) bool { return t.Path == e.Name() }):
		case near == key:
			r.add(at, "%q cannot be split off in this way: write it in %s, or in %s.yaml", key, SiteFile, key)
		case (isYAML || e.IsDir()) && near != "":
			r.add(at, "a site has no such file or folder: did you mean %q?", near+strings.TrimPrefix(e.Name(), key))
		case isYAML || e.Name() == archive.Definition:
			r.tree.ignored = append(r.tree.ignored, e.Name())
		}
	}

	for _, t := range types {
		if err := r.addFolder(top, t); err != nil {
			return nil, err
		}
	}

	r.addLibrary(top)
	return top, nil
}

func cutYAML(name string) (base string, ok bool) {
	if base, ok = strings.CutSuffix(name, ".yaml"); ok {
		return base, true
	}

	return strings.CutSuffix(name, ".yml")
}

// addFolder adds the objects in the folder of a collection: each is NAME.yaml, or a folder NAME with TYPE.yaml, files
// and trees.
func (r *siteReader) addFolder(top *node, t model.Type) error {
	entries, err := r.list(t.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	for _, e := range entries {
		name, isYAML := cutYAML(e.Name())
		file := path.Join(t.Path, e.Name())
		folder := ""
		if e.IsDir() {
			name = e.Name()
			folder = file
			file = path.Join(file, t.Name+".yaml")
		}

		if e.Name()[0] == '.' || (!isYAML && strings.HasPrefix(name, "README")) {
			continue
		}

		if _, err := r.root.Lstat(file); err != nil || (!isYAML && !e.IsDir()) {
			r.add(&node{file: path.Join(r.dir, t.Path, e.Name()), line: 1},
				"each %s is a file NAME.yaml, or a folder with %s.yaml: rename or remove this", t.Title, t.Name)
			continue
		}

		n, err := r.document(file)
		if err != nil {
			return err
		}

		n.folder = folder
		r.addObject(top, t.Path, name, n)
	}

	return err
}

// addObject adds an object to a collection of muster.yaml.
func (r *siteReader) addObject(top *node, key, name string, n *node) {
	if top.get(key) == nil {
		top.set(key, &node{file: n.file, line: 1, kind: "object"})
	}

	switch all := top.get(key); {
	case all.kind != "object": // check reports it
	case all.fields[name] != nil:
		r.add(n, "%q is also described in %s: keep one", name, all.fields[name].at())
	default:
		all.set(name, n)
	}
}
