// Package library embeds the applications that come with Muster. See DESIGN.md.
package library

import (
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strings"

	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/systems"
	"github.com/muster-hq/muster/internal/typo"
)

//go:embed applications
var files embed.FS

// definition is the file in an application's directory that declares its parameters and resources.
const definition = "application.yaml"

// Application is an application of the library.
type Application struct {
	Name   string
	Source string // its application.yaml, with comments
}

// Names returns the names of the applications, in alphabetical order.
func Names() []string {
	names, _ := fs.Glob(files, "applications/*/"+definition) // the pattern is valid
	for i, name := range names {
		names[i] = path.Base(path.Dir(name))
	}

	return names
}

// Get returns the application with the given name or ID. Otherwise it returns a NotFound error that suggests a name.
func Get(name string) (Application, error) {
	for _, other := range Names() {
		if strings.EqualFold(name, Application{Name: other}.ID()) {
			name = other
		}
	}

	source, err := files.ReadFile("applications/" + name + "/" + definition)
	if err == nil {
		return Application{Name: name, Source: string(source)}, nil
	}

	if near := typo.Nearest(name, Names()); near != "" {
		return Application{}, model.Errorf(model.NotFound, "the library has no application %.80q: did you mean %q?",
			name, near)
	}

	return Application{}, model.Errorf(model.NotFound, "the library has no application %.80q: use one of %s",
		name, strings.Join(Names(), ", "))
}

// ID returns the id of the application in the store, which follows from its name.
func (a Application) ID() string {
	sum := sha256.Sum256([]byte("library/" + a.Name))
	return fmt.Sprintf("%X", sum[:16])
}

// Files returns the application's directory, with its README.md, application.yaml, templates and scripts.
func (a Application) Files() fs.FS {
	dir, _ := fs.Sub(files, "applications/"+a.Name) // Get has accepted the name
	return dir
}

// ReadSource reads a file in the application's directory, for appyaml.Options.
func (a Application) ReadSource(name string) (file string, content []byte, err error) {
	content, err = fs.ReadFile(a.Files(), name)
	return path.Join(a.Name, name), []byte(futureSource(content)), err
}

// Document returns a copy for an organization: the document with its contents and with CopyOf. The caller may change
// it.
func (a Application) Document() (model.Application, error) {
	opts := appyaml.Options{Name: a.Name, ReadSource: a.ReadSource}
	app, err := appyaml.Read(path.Join(a.Name, definition), []byte(a.Source), opts)
	if err != nil {
		return model.Application{}, fmt.Errorf("application %s of the library: %w", a.Name, err)
	}

	doc, err := model.Decode[model.Application](model.ToJSON(app.Document))
	doc.CopyOf = a.Name + "@" + digest(&doc)
	return doc, err
}

// Guide returns the application's README from its first example on. Its links are relative to the reference page.
func (a Application) Guide() string {
	const fence = "```"
	readme, _ := fs.ReadFile(a.Files(), "README.md") // a test reads them all
	_, guide, _ := strings.Cut(string(readme), fence)
	guide = regexp.MustCompile(`\]\(\.\./([a-z-]+)/README\.md`).ReplaceAllString(guide, "]($1.md")
	return fence + strings.ReplaceAll(guide, "](../../../docs/reference/", "](../")
}

// Text returns Source as it is shown to people, with the guide in a comment at the top.
func (a Application) Text() string {
	var b strings.Builder
	fmt.Fprintf(&b, "# %s, from Muster's library. To configure it, use settings like these:\n#\n", a.Name)
	for line := range strings.Lines(a.Guide()) {
		if !strings.HasPrefix(strings.TrimSpace(line), "```") {
			fmt.Fprintln(&b, strings.TrimSpace("# "+line))
		}
	}

	fmt.Fprintf(&b, "#\n# To get this file with its templates and scripts, run: muster library export %s\n\n", a.Name)
	return b.String() + a.Source
}

// Systems returns the names of the systems that an application of the library supports at a level.
func Systems(doc *model.Application, level systems.Level) []string {
	names := []string{}
	for _, system := range systems.Supported() {
		if system.Level == level && doc.Supports(system) {
			names = append(names, system.Name)
		}
	}

	return names
}
