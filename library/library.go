// Package library embeds the applications that come with Muster. See DESIGN.md.
package library

import (
	"embed"
	"encoding/json"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/ordered"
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

// Get returns an application. The error is NotFound, and proposes a name.
func Get(name string) (Application, error) {
	source, err := files.ReadFile("applications/" + name + ".yaml")
	if err == nil {
		return Application{Name: name, Source: string(source)}, nil
	}
	if near := typo.Nearest(name, Names()); near != "" {
		return Application{}, model.Errorf(model.NotFound, "the library has no application %.80q: did you mean %q?", name, near)
	}
	return Application{}, model.Errorf(model.NotFound, "the library has no application %.80q: use one of %s", name, strings.Join(Names(), ", "))
}

// JSON returns the document with its contents, as the API takes it.
func (a Application) JSON() ([]byte, error) {
	v, err := ordered.DecodeYAML([]byte(a.Source))
	if err != nil {
		return nil, fmt.Errorf("application %s of the library: %w", a.Name, err)
	}
	return json.Marshal(v)
}

// Document returns the document with its contents. The caller may change it.
func (a Application) Document() (model.Application, error) {
	text, err := a.JSON()
	if err != nil {
		return model.Application{}, err
	}
	return model.Decode[model.Application](text)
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
