package standalone

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"unicode/utf8"

	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
)

// local is the name of the organization and of the environment in templates.
const local = "local"

// description is an in-memory imitation of the orchestrator's state, with one application on one host, so that the
// ordinary planner can work on it.
type description struct {
	rows         *state.Static
	app          *model.ApplicationRow
	installation *model.InstallationRow
	contents     map[string][]byte // of the application's files, uploaded and rendered, by digest
	warnings     []string
}

// load reads and validates the application for "muster-agent apply" or "check", along with the contents of its files.
// path is a document, a directory, or "-" for stdin. It returns an in-memory imitation of the orchestrator's state, in
// which this machine is the only host and has the application installed, so that the ordinary planner can be used.
func load(path string, stdin io.Reader) (*description, error) {
	file, err := findDocument(path)
	if err != nil {
		return nil, err
	}

	text, err := readInput(file, stdin)
	if err != nil {
		return nil, err
	}

	input, err := appyaml.ReadFile(file, text, "")
	if err != nil {
		return nil, err
	}

	// Values keep their JSON text, which is searched and hashed. Optional escapes must not survive, or reformatting a
	// document would run its handlers.
	hasOptionalEscapes := bytes.Contains(text, []byte(`\u`)) || bytes.Contains(text, []byte(`\/`))
	if !input.IsJSON() || hasOptionalEscapes {
		text = model.ToJSON(input.Document)
	}

	doc, err := parseApplication(text)
	if err != nil {
		return nil, input.Locate(err)
	}

	hostname, err := os.Hostname()
	if err != nil {
		return nil, fmt.Errorf("read the host name: %w", err)
	}

	org := &model.OrganizationRow{ID: model.NewID(), Name: local}
	env := &model.EnvironmentRow{Object: model.NewObject(org.ID, org.ID, local)}
	host := &model.HostRow{Object: model.NewObject(org.ID, env.ID, hostname)}
	d := &description{
		rows:     state.NewStatic(),
		app:      &model.ApplicationRow{Document: doc},
		warnings: input.Warnings(),
		contents: make(map[string][]byte, len(doc.Files)),
	}
	d.app.Object = model.NewObject(org.ID, org.ID, doc.Name)
	d.app.Files = make(map[string]model.FileState, len(doc.Files))

	d.installation = &model.InstallationRow{ID: model.NewID(), OrgID: org.ID, HostID: host.ID, AppID: d.app.ID}
	d.rows.Add(org, env, host, d.app, d.installation)
	if err := plan.CheckApplication(d.rows, d.app); err != nil {
		return nil, input.Locate(err)
	}

	return d, d.loadContents(filepath.Dir(file))
}

// findDocument returns path, or the application's document in it if path is a directory.
func findDocument(path string) (string, error) {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return path, nil //nolint:nilerr // reading it reports the error
	}

	// An exported organization has a definition of its own, so look for its applications first.
	apps, _ := fs.Glob(os.DirFS(path), "applications/*/"+archive.Definition) // the pattern is valid
	if len(apps) > 1 {
		return "", fmt.Errorf("%s has %d applications: name one, such as %s",
			path, len(apps), filepath.Join(path, filepath.Dir(apps[0])))
	}

	for _, name := range append(apps, archive.Definition, "application.yaml", "definition.yaml", "definition.yml") {
		if _, err := os.Stat(filepath.Join(path, name)); !errors.Is(err, fs.ErrNotExist) {
			return filepath.Join(path, name), nil
		}
	}

	return "", fmt.Errorf("%s has no %s: specify the directory of an exported application, or its JSON or YAML file",
		path, archive.Definition)
}

// readInput reads a file, or stdin for "-".
func readInput(file string, stdin io.Reader) ([]byte, error) {
	if file == "-" {
		return io.ReadAll(stdin)
	}

	return os.ReadFile(file)
}

// parseApplication decodes and validates an application's JSON document. It rejects fields that would be ignored, and
// passwords that an export has masked, because the mask would otherwise be applied as the password.
func parseApplication(text []byte) (doc model.Application, err error) {
	if doc, err = appformat.Decode(text); err != nil {
		return doc, err
	}

	if unused := model.FindUnusedParts(reflect.TypeOf(doc), text); unused.Messages != nil {
		return doc, &unused
	}

	for i, u := range doc.Users {
		if u.Password == archive.Mask {
			return doc, model.InvalidAt(model.ItemPath("users", i)+".password",
				"the export has masked the password of user %q: write its hash there, or remove the field",
				u.Name)
		}
	}

	for i, r := range doc.Repositories {
		if strings.Contains(r.Location, archive.Mask) {
			return doc, model.InvalidAt(model.ItemPath("repositories", i)+".location",
				"the export has masked the password of repository %q: write it there", r.Name)
		}
	}

	return doc, doc.Validate()
}

// loadContents adds the contents of the application's files and trees to the state. dir is the directory of the
// application's document.
func (d *description) loadContents(dir string) error {
	doc := &d.app.Document
	source := func(i int) string {
		return filepath.Join(dir, archive.FilesDir, archive.FileName(doc.Files[i].Name, ""))
	}

	// An application may have thousands of files, so read and hash them in parallel. The function always returns true, so
	// that all are read.
	contents := make([][]byte, len(doc.Files))
	digests := make([]string, len(doc.Files))
	errs := make([]error, len(doc.Files))
	firstFailure(len(doc.Files), func(i int) bool {
		if inline := doc.Files[i].Content; inline != nil {
			contents[i] = []byte(*inline)
		} else {
			contents[i], errs[i] = os.ReadFile(source(i))
		}

		digests[i] = d.rows.AddContent(contents[i])
		return true
	})

	for i, content := range contents {
		file := &doc.Files[i]
		file.Content = nil // as on a server, contents are stored by digest and not in the document

		err := errs[i]
		if errors.Is(err, fs.ErrNotExist) {
			d.warnMissingContent(file, source(i))
			continue
		}

		if err != nil {
			return err
		}

		if err := d.setContent(file, content, digests[i]); err != nil {
			return err
		}
	}

	for i := range doc.Trees {
		if err := d.loadTree(dir, &doc.Trees[i]); err != nil {
			return err
		}
	}

	if len(doc.Resources()) == 0 {
		d.warnings = append(d.warnings, fmt.Sprintf("application %q declares no resources", doc.Name))
	}

	return nil
}

// setContent sets the content of one of the application's files. The state must have it already.
func (d *description) setContent(file *model.File, content []byte, digest string) error {
	// The planner finds the mistakes in templates that are valid UTF-8.
	if !utf8.Valid(content) {
		if err := plan.CheckTemplate(d.rows, d.app.OrgID, file, content); err != nil {
			return err
		}
	}

	d.app.Files[file.Name] = model.FileState{Content: digest}
	d.contents[digest] = content
	return nil
}

// markPlainFiles declares the files without any template syntax as verbatim, so that the planner does not parse, render
// and hash them only to get the same content. It modifies the expanded application, which nothing outside this run
// shares.
func (d *description) markPlainFiles() {
	app := d.expanded()
	for i := range app.Document.Files {
		file := &app.Document.Files[i]
		start, end := file.Marks()
		hasDefaultMarks := start == "${" && end == "}" // IsPlain doesn't look for other delimiters
		if hasDefaultMarks && freemarker.IsPlain(d.contents[app.Files[file.Name].Content]) {
			file.Literal = true
		}
	}
}

// warnMissingContent warns that a file will be empty because source does not exist. If the application is a template,
// only its expansion can tell whether the file needs content, so there is no warning.
func (d *description) warnMissingContent(file *model.File, source string) {
	if d.app.Document.Behavior.SeparateParts {
		d.warnings = append(d.warnings, fmt.Sprintf("%s is described as empty, since %s does not exist", file.Path, source))
	}
}

// loadTree loads a tree, which is a whole directory declared as one resource of an application. It reads the directory
// or archive with the tree's files, adds them to the application as ordinary resources, and validates their templates.
// A missing tree counts as empty and causes a warning.
func (d *description) loadTree(dir string, t *model.Tree) error {
	dir = filepath.Join(dir, archive.TreesDir)
	name := archive.FileName(t.Name, "")
	tree, err := filetree.Read(os.DirFS(dir), name)
	if errors.Is(err, fs.ErrNotExist) {
		d.warnings = append(d.warnings,
			fmt.Sprintf("%s is described as empty, since %s does not exist", t.Path, filepath.Join(dir, name)))
		tree = &filetree.Tree{}
	} else if err != nil {
		return fmt.Errorf("%s: %w", filepath.Join(dir, name), err)
	}

	for _, content := range tree.Contents {
		d.rows.AddContent(content)
	}

	if d.app.Manifests == nil {
		d.app.Manifests = map[string]model.FileState{}
	}

	d.app.Manifests[t.Name] = model.FileState{Content: d.rows.AddContent(model.ToJSON(tree.Entries))}
	d.app.ExpandTree(t, tree.Entries)
	for _, r := range t.Resources() {
		if f, ok := r.(*model.File); ok && !f.Verbatim() { // a verbatim file is not a template
			if err := plan.CheckTemplate(d.rows, d.app.OrgID, f, tree.Contents[d.app.Files[f.Name].Content]); err != nil {
				return err
			}
		}
	}

	return d.app.Check()
}

// addFacts adds the facts of the machine, if the application can read them.
func (d *description) addFacts(read func() (map[string]any, error)) error {
	if !d.app.Document.IsTemplate() || read == nil {
		return nil
	}

	facts, err := read()
	if err != nil {
		return fmt.Errorf("read the facts: %w", err)
	}

	d.rows.Add(&model.FactsRow{
		OrgID:  d.app.OrgID,
		HostID: d.installation.HostID,
		Digest: d.rows.AddContent(model.ToJSON(facts)),
	})

	return nil
}

// expanded returns the application with its templates rendered for this machine. As long as the settings stay the same,
// the planner gets the same value, and so sees changes to it.
func (d *description) expanded() *model.ApplicationRow {
	app, _ := plan.ApplicationOn(revision.ViewOf(d.rows, d.installation.HostID), d.installation) // load has added it
	return app
}

// dropDeclaredOwners clears the owner and group of files and directories if the application itself creates those
// accounts. It is for runs below another root directory, where accounts cannot be created.
func (d *description) dropDeclaredOwners() {
	doc := &d.expanded().Document
	declared := map[string]bool{}
	drop := func(names ...*string) {
		for _, name := range names {
			if declared[*name] {
				*name = ""
			}
		}
	}

	for _, r := range doc.Resources() { // accounts come first
		switch r := r.(type) {
		case *model.UserResource, *model.GroupResource:
			declared[r.Ref().Key] = true
		case *model.File:
			drop(&r.Owner, &r.Group)
		case *model.Directory:
			drop(&r.Owner, &r.Group)
		}
	}
}
