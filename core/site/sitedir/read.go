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

	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/typo"
)

// SiteFile is the file that makes a directory a site.
const SiteFile = "muster.yaml"

// maxMistakes is how many mistakes ReadSite lists.
const maxMistakes = 500

// SiteOptions are the options of ReadSite.
type SiteOptions struct {
	// Getenv returns the variables for !env. If it is nil, !env and !file give masks.
	Getenv func(name string) string
	// Vault decrypts the files of !vault. If it is nil, !vault gives a mask.
	Vault *Vault
	// SOPS decrypts the files of !sops. If it is nil, !sops gives a mask.
	SOPS *SOPS
	// Trust limits which files and Git servers the site may use.
	Trust Trust
	// IsCommit means that the directory is a copy of a Git commit, so that none of its files count as ignored.
	IsCommit bool
	// CacheDir is the directory below which applications from Git are cached. The default is the user's cache directory.
	CacheDir string
	// CheckTemplates checks the templates of a valid application, given the contents of its files by name. It may be nil.
	CheckTemplates func(app *model.Application, contents map[string][]byte) error
}

// IsSite reports whether a directory is a site.
func IsSite(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, SiteFile))
	return err == nil
}

// ReadSite reads and validates the site in dir, and translates it into objects. It does not contact a Muster server,
// but fetches the applications that come from Git unless they are cached. If the site is invalid, the error is a
// *model.Error with the code Invalid, which lists the first mistakes with their files and lines.
func ReadSite(dir string, how SiteOptions) (*Site, error) {
	tree, err := ReadSitePartly(dir, how)
	if err != nil {
		return nil, err
	}

	return tree, nil
}

// ReadSitePartly is like ReadSite, but may return a tree together with the mistakes, so that the caller can look for
// more of them. Such a tree must never be applied, because it may lack objects.
func ReadSitePartly(dir string, how SiteOptions) (*Site, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "the directory cannot be read: %s", err)
	}

	defer root.Close()

	guard, err := newGuard(dir, how.Trust)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "the directory cannot be read: %s", err)
	}

	r := &siteReader{
		how:       how,
		nodes:     map[*site.Object]*yamldoc.Node{},
		origins:   map[*yamldoc.Node]origin{},
		sopsFiles: map[string]*sopsFile{},
		reader: reader{
			root:     root,
			dir:      dir,
			guard:    guard,
			layout:   archive.NewSiteLayout(),
			tree:     &Site{Tree: &site.Tree{}, Dir: dir},
			sources:  map[string]bool{},
			isCommit: how.IsCommit,
		},
	}

	defer r.closeFetched()

	r.CheckTag = r.checkTag
	r.MaxMessages = maxMistakes
	top, err := r.assemble()
	if errors.Is(err, fs.ErrNotExist) {
		return nil, model.Errorf(model.Invalid, "%s is not a site, because it has no %s: create one with muster init",
			dir, SiteFile)
	}

	if err != nil {
		return nil, err
	}

	// Each stage relies on the previous one, so stop at the first stage that finds mistakes. Mistakes inside an
	// application only stop the work on that application.
	if r.Count() > r.inApplications {
		return nil, r.Err()
	}

	r.Check(top, siteShape(), "")
	r.fetchApplications(top)
	r.expandApplications(top)
	r.reportStrays()
	if r.Count() > r.inApplications {
		return nil, r.Err()
	}

	// A file may be unreadable only because of an earlier mistake.
	if err := r.translate(top); err != nil {
		return nil, cmp.Or(r.Err(), err)
	}

	r.tree.warnings = append(r.tree.warnings, guard.warnings()...)
	r.tree.Mistakes = r.Messages()
	return r.tree, r.Err()
}

// Declaration is an object as a site declares it.
type Declaration struct {
	*site.Object
	Node *yamldoc.Node // its YAML; for an application, with the short forms expanded
	Dir  string        // the directory with its files and trees, or ""

	FromLibrary bool // it is a library application, whose nodes all have the position of its name in the site
	IsInvalid   bool // ReadSitePartly has found a mistake in it
	IsBroken    bool // it is an application that could not be translated, so Object has no document
}

// declare records the declaration of o, which n describes.
func (r *siteReader) declare(o *site.Object, n *yamldoc.Node, isInvalid bool) {
	from := r.origins[n]
	d := Declaration{
		Object:      o,
		Node:        n,
		FromLibrary: from.fromLibrary,
		IsInvalid:   isInvalid,
		IsBroken:    from.isBroken,
	}

	if from.root != nil {
		d.Dir = path.Join(from.root.Name(), from.dir)
	} else if from.dir != "" {
		d.Dir = path.Join(r.dir, from.dir)
	}

	r.tree.Declarations = append(r.tree.Declarations, d)
}

// markBroken marks an application as broken if there are more mistakes now than the count before.
func (r *siteReader) markBroken(app *yamldoc.Node, before int) {
	if r.Count() > before {
		from := r.origins[app]
		from.isBroken = true
		r.origins[app] = from
		r.inApplications += r.Count() - before
	}
}

// siteReader reads a site.
type siteReader struct {
	reader
	yamldoc.Mistakes
	how   SiteOptions
	nodes map[*site.Object]*yamldoc.Node // where each translated object is described

	origins   map[*yamldoc.Node]origin // by the node that describes an object
	sopsFiles map[string]*sopsFile     // by path
	strays    []stray
	fetched   []*os.Root // of the applications from Git

	inApplications int // how many of the mistakes have broken an application
}

// origin says where the description of an object comes from.
type origin struct {
	dir         string // the object's own directory, with its files and trees, or ""
	sourceDir   string // the directory of its YAML file; "" for the top of the site
	fromLibrary bool   // it is a library application that the site only names
	hasNoFormat bool   // it is an application whose YAML has no "format"
	isBroken    bool   // it is an application whose YAML has mistakes, so it can't be translated

	// For an application from Git, these take the place of the reader's fields.
	root    *os.Root
	sources map[string]bool
}

func (r *siteReader) closeFetched() {
	for _, root := range r.fetched {
		_ = root.Close()
	}
}

// stray is an entry of a directory such as applications/ that does not describe an object of that type.
type stray struct {
	path     string
	expected model.Type
}

// reportStrays reports the stray entries, except for the templates that applications have read.
func (r *siteReader) reportStrays() {
	if r.inApplications > 0 { // a broken application may not have read its templates
		return
	}

	for _, s := range r.strays {
		if !r.sources[s.path] {
			r.Add(&yamldoc.Node{File: path.Join(r.dir, s.path), Line: 1},
				"each %s is a file NAME.yaml, or a directory with %s.yaml: rename or remove this",
				s.expected.Title, s.expected.Name)
		}
	}
}

// addError adds the messages of an error about the object that n describes.
func (r *siteReader) addError(n *yamldoc.Node, title string, err error) {
	if invalid, ok := errors.AsType[*model.Error](err); ok {
		for i := range invalid.Messages {
			r.Add(appyaml.Locate(n, invalid, i), "%s: %s", title, appyaml.AsWritten(n, invalid, i))
		}
	} else if err != nil {
		r.Add(n, "%s: %v", title, err)
	}
}

// document reads a YAML file.
func (r *siteReader) document(name string) (*yamldoc.Node, error) {
	text, err := r.file(name, maxDocument)
	if err != nil {
		return nil, err
	}

	before := r.Count()
	n := r.Parse(path.Join(r.dir, name), text)
	if n.Kind == "null" && r.Count() == before {
		r.Add(n, emptyFile)
	}

	return n, nil
}

// assemble reads all YAML files of the site and merges them into one document, as if everything were written in
// muster.yaml. Mistakes in the files are recorded in r. The error is for files that cannot be read.
func (r *siteReader) assemble() (*yamldoc.Node, error) {
	// If muster.yaml is not a mapping, nothing can be merged into it. The later check of its shape reports that.
	top, err := r.document(SiteFile)
	if err != nil || (top.Kind != "object" && top.Kind != "null") {
		return top, err
	}

	entries, err := r.list(".")
	if err != nil {
		return nil, err
	}

	keys := siteShape().Keys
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

	r.addLibrary(top)
	return top, r.readLock()
}

// addTopLevelFile handles an entry next to muster.yaml. A file KEY.yaml provides the value for one of the top-level
// keys. A name that resembles a key is reported as a mistake, because ignoring it would silently drop part of the site.
func (r *siteReader) addTopLevelFile(top *yamldoc.Node, e fs.DirEntry, keys []string) error {
	key, isYAML := cutYAML(e.Name())
	if e.Name() == SiteFile || key == "" || key[0] == '.' {
		return nil
	}

	// This node only provides the position for errors.
	at := &yamldoc.Node{File: path.Join(r.dir, e.Name()), Line: 1}
	nearest := typo.Nearest(key, keys)
	isKey := nearest == key
	switch {
	case isKey && isYAML && top.Get(key) != nil:
		r.Add(at, "%q is also in %s: keep one", key, top.Get(key).At())
	case isKey && isYAML:
		part, err := r.document(e.Name())
		if err != nil {
			return err
		}

		top.Set(key, part)
	case isKey:
		r.Add(at, "%q cannot be split off in this way: write it in %s, or in %s.yaml", key, SiteFile, key)
	case (isYAML || e.IsDir()) && nearest != "":
		r.Add(at, "a site has no such file or directory: did you mean %q?", nearest+strings.TrimPrefix(e.Name(), key))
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
func (r *siteReader) addCollectionDir(top *yamldoc.Node, t model.Type) error {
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
			r.strays = append(r.strays, stray{path.Join(t.Path, e.Name()), t})
			continue
		}

		before := r.Count()
		n, err := r.document(file)
		if err != nil {
			return err
		}

		r.origins[n] = origin{dir: dir, sourceDir: path.Dir(file)}
		if t.Name == "application" {
			r.markBroken(n, before)
		}

		r.addObject(top, t.Path, name, n)
	}

	return err
}

// addObject adds an object to a collection of muster.yaml.
func (r *siteReader) addObject(top *yamldoc.Node, key, name string, n *yamldoc.Node) {
	if top.Get(key) == nil {
		top.Set(key, &yamldoc.Node{File: n.File, Line: 1, Kind: "object"})
	}

	switch all := top.Get(key); {
	case all.Kind != "object": // check reports it
	case all.Fields[name] != nil:
		r.Add(n, "%q is also described in %s: keep one", name, all.Fields[name].At())
	default:
		all.Set(name, n)
	}
}
