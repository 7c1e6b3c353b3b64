package sitedir

import (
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

// SiteFile is the file that makes a directory a site.
const SiteFile = "muster.yaml"

// SiteOptions are the options of ReadSite.
type SiteOptions struct {
	// Getenv returns the variables for !env. If it is nil, !env and !file give masks.
	Getenv func(name string) string
	// CheckTemplates checks the templates of a valid application, given the contents of its files by name. It may be nil.
	CheckTemplates func(app *model.Application, contents map[string][]byte) error
}

// IsSite reports whether a directory is a site.
func IsSite(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, SiteFile))
	return err == nil
}

// ReadSite reads and validates the site in dir, and translates it into objects. A site is a directory of YAML files,
// with muster.yaml at the top, that describes an organization. ReadSite does not contact a server. If the site is
// invalid, the error is a *model.Error with the code Invalid, which lists the first mistakes with their files and
// lines.
func ReadSite(dir string, how SiteOptions) (*Tree, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "the directory cannot be read: %s", err)
	}

	defer func() { _ = root.Close() }()

	r := &siteReader{
		how:    how,
		nodes:  map[*Object]*node{},
		reader: reader{root: root, dir: dir, layout: archive.NewLayout(), tree: &Tree{Dir: dir, complete: map[string]bool{}}},
	}

	top, err := r.assemble()
	if errors.Is(err, fs.ErrNotExist) {
		return nil, model.Errorf(model.Invalid, "%s is not a site, because it has no %s: create one with muster init",
			dir, SiteFile)
	}

	if err != nil {
		return nil, err
	}

	// Each stage relies on the previous one, so stop at the first stage that finds mistakes.
	if err := r.err(); err != nil {
		return nil, err
	}

	r.check(top, siteShape(), "")
	if r.err() != nil {
		return nil, r.err()
	}

	if err := r.translate(top); err != nil {
		return nil, err
	}

	if err := r.err(); err != nil {
		return nil, err
	}

	return r.tree, nil
}

// siteReader reads a site.
type siteReader struct {
	reader
	mistakes
	how   SiteOptions
	nodes map[*Object]*node // where each translated object is described
}

// document reads a YAML file.
func (r *siteReader) document(name string) (*node, error) {
	text, err := r.file(name, maxDocument)
	if err != nil {
		return nil, err
	}

	return r.parse(path.Join(r.dir, name), text), nil
}

// assemble reads all YAML files of the site and merges them into one document, as if everything were written in
// muster.yaml. Mistakes in the files are recorded in r. The error is for files that cannot be read.
func (r *siteReader) assemble() (*node, error) {
	// If muster.yaml is not a mapping, nothing can be merged into it. The later check of its shape reports that.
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
		if slices.ContainsFunc(types, func(t model.Type) bool { return t.Path == e.Name() }) {
			continue // a collection's directory, which is read below
		}

		if err := r.addTopLevelFile(top, e, keys); err != nil {
			return nil, err
		}
	}

	for _, t := range types {
		if err := r.addCollectionDir(top, t); err != nil {
			return nil, err
		}
	}

	// Add the built-in applications that the site lists by name.
	r.addLibrary(top)
	return top, nil
}

// addTopLevelFile handles an entry next to muster.yaml. A file KEY.yaml provides the value for one of the top-level
// keys. A name that resembles a key is reported as a mistake, because ignoring it would silently drop part of the site.
func (r *siteReader) addTopLevelFile(top *node, e fs.DirEntry, keys []string) error {
	key, isYAML := cutYAML(e.Name())
	if e.Name() == SiteFile || key == "" || key[0] == '.' {
		return nil
	}

	// This node only provides the position for errors.
	at := &node{file: path.Join(r.dir, e.Name()), line: 1}
	nearest := typo.Nearest(key, keys)
	isKey := nearest == key
	switch {
	case isKey && isYAML && top.get(key) != nil:
		r.add(at, "%q is also in %s: keep one", key, top.get(key).at())
	case isKey && isYAML:
		part, err := r.document(e.Name())
		if err != nil {
			return err
		}

		top.set(key, part)
	case isKey:
		r.add(at, "%q cannot be split off in this way: write it in %s, or in %s.yaml", key, SiteFile, key)
	case (isYAML || e.IsDir()) && nearest != "":
		r.add(at, "a site has no such file or directory: did you mean %q?", nearest+strings.TrimPrefix(e.Name(), key))
	case isYAML || e.Name() == archive.Definition:
		r.tree.ignored = append(r.tree.ignored, e.Name())
	}

	return nil
}

func cutYAML(name string) (base string, ok bool) {
	if base, ok = strings.CutSuffix(name, ".yaml"); ok {
		return base, true
	}

	return strings.CutSuffix(name, ".yml")
}

// addCollectionDir adds the objects in the directory for type t, such as applications/, to top. Each object is either a
// file NAME.yaml, or a directory NAME that holds TYPE.yaml and the object's files and trees. The directory is optional.
func (r *siteReader) addCollectionDir(top *node, t model.Type) error {
	entries, err := r.list(t.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	// After any other error, entries is empty and the error is returned at the end.
	for _, e := range entries {
		name, isYAML := cutYAML(e.Name())
		file := path.Join(t.Path, e.Name())
		dir := ""
		if e.IsDir() {
			name = e.Name()
			dir = file
			file = path.Join(file, t.Name+".yaml")
		}

		if e.Name()[0] == '.' || (!isYAML && strings.HasPrefix(name, "README")) {
			continue
		}

		if _, err := r.root.Lstat(file); err != nil || (!isYAML && !e.IsDir()) {
			r.add(&node{file: path.Join(r.dir, t.Path, e.Name()), line: 1},
				"each %s is a file NAME.yaml, or a directory with %s.yaml: rename or remove this", t.Title, t.Name)
			continue
		}

		n, err := r.document(file)
		if err != nil {
			return err
		}

		n.dir = dir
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
