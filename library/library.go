// Package library embeds the applications that come with Muster. See DESIGN.md.
package library

import (
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/systems"
	"github.com/muster-hq/muster/internal/typo"
)

//go:embed applications/*.yaml
var files embed.FS

// Application is an application of the library.
type Application struct {
	Name   string
	Source string // its YAML file, with comments
}

// Names returns the names of the applications, sorted by their files.
func Names() []string {
	names, _ := fs.Glob(files, "applications/*.yaml") // the pattern is valid
	for i, name := range names {
		names[i] = strings.TrimSuffix(path.Base(name), ".yaml")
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

	source, err := files.ReadFile("applications/" + name + ".yaml")
	if err == nil {
		return Application{Name: name, Source: futureSource(source)}, nil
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

// Document returns a copy for an organization: the document with its contents and with CopyOf. The caller may change
// it.
func (a Application) Document() (model.Application, error) {
	app, err := appyaml.Read(a.Name+".yaml", []byte(a.Source), appyaml.Options{Name: a.Name})
	if err != nil {
		return model.Application{}, fmt.Errorf("application %s of the library: %w", a.Name, err)
	}

	doc, err := model.Decode[model.Application](model.ToJSON(app.Document))
	doc.CopyOf = a.Name + "@" + digest(&doc)
	return doc, err
}

// Guide returns the comment at the top of the file, which is Markdown and begins with an example.
func (a Application) Guide() string {
	var b strings.Builder
	for line := range strings.Lines(a.Source) {
		text, ok := strings.CutPrefix(line, "#")
		if !ok {
			break
		}

		b.WriteString(strings.TrimPrefix(text, " "))
	}

	return b.String()
}

// Text returns Source as it is shown to people. Its comment has a heading in place of Markdown's code fences.
func (a Application) Text() string {
	var b strings.Builder
	fmt.Fprintf(&b, "# %s, from Muster's library. To configure it, use settings like these:\n#\n", a.Name)
	for line := range strings.Lines(a.Source) {
		if !strings.HasPrefix(line, "# ```") {
			b.WriteString(line)
		}
	}

	return b.String()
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
