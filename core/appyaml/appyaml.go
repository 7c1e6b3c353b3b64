// Package appyaml converts between an application's YAML, with its short forms, and the API's document. See DESIGN.md.
package appyaml

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

const (
	// maxNodes limits the size of an application with its aliases resolved. It leaves room for model.MaxFiles files.
	maxNodes = 250_000
	// maxSource is the size of the largest file for "source", in bytes.
	maxSource = 16 << 20
)

// Application is an application that was read from text.
type Application struct {
	Document *ordered.Object // for the API; it has not been validated
	// ImpliesFormat means that the text is YAML without "format", so Document has Muster's format by default.
	ImpliesFormat bool

	file string
	node *yamldoc.Node // nil for JSON
}

// Read expands an application's YAML. file is the name for messages, and may be empty. The error is Invalid, and lists
// the first mistakes with their lines.
func Read(file string, text []byte, opts Options) (*Application, error) {
	m := yamldoc.Mistakes{MaxNodes: cmp.Or(opts.MaxNodes, maxNodes)}
	node := m.Parse(file, text)
	if m.Count() == 0 && node.Kind != "object" {
		m.Add(node, "this is not an application: write KEY: VALUE on each line, such as packages: [nginx]")
	}

	impliesFormat := node.Get(appformat.Key) == nil
	if m.Count() == 0 {
		Expand(&m, node, opts)
	}

	if err := m.Err(); err != nil {
		return nil, err
	}

	doc := node.Value().(*ordered.Object)
	return &Application{Document: doc, ImpliesFormat: impliesFormat, file: file, node: node}, nil
}

// ReadFile reads an application from the text of a file, or of standard input if file is "-". JSON is the API's
// document and stays as it is. YAML is expanded, and can read sources from the file's directory. Unless the YAML has a
// name, the application gets the given name, or else the file's name. The error is Invalid.
func ReadFile(file string, text []byte, name string) (*Application, error) {
	if isJSON(file, text) {
		doc, err := ordered.DecodeObject(text)
		if err != nil {
			return nil, model.Errorf(model.Invalid, "%s: %v", file, err)
		}

		return &Application{Document: doc, file: file}, nil
	}

	if file == "-" {
		return Read("", text, Options{Name: name})
	}

	return Read(file, text, Options{Name: cmp.Or(name, nameOfFile(file)), ReadSource: sourcesIn(filepath.Dir(file))})
}

// IsJSON reports whether the application was read from JSON, so that its text already is the API's document.
func (a *Application) IsJSON() bool { return a.node == nil }

// isJSON decides by the file's extension, or else by how the text starts. JSON is also valid YAML, but it has a
// different meaning, so JSON with a syntax error must not be read as YAML.
func isJSON(file string, text []byte) bool {
	switch strings.ToLower(filepath.Ext(file)) {
	case ".json":
		return true
	case ".yaml", ".yml":
		return false
	}

	return regexp.MustCompile(`^\{\s*["}]`).Match(bytes.TrimSpace(text))
}

// nameOfFile returns NAME for both NAME.yaml and NAME/application.yaml.
func nameOfFile(file string) string {
	name := strings.TrimSuffix(filepath.Base(file), filepath.Ext(file))
	if absolute, err := filepath.Abs(file); err == nil && (name == "application" || name == "definition") {
		return filepath.Base(filepath.Dir(absolute))
	}

	return name
}

// CheckSource returns an error if the path of a file that YAML includes leads through a hidden file or a symbolic link.
// Such a file's content appears in plans and on hosts, so a pull request could otherwise read .git/config or .env. A
// file that doesn't exist is left to the caller.
func CheckSource(root *os.Root, name string) error {
	for part := filepath.Clean(name); part != "." && part != filepath.Dir(part); part = filepath.Dir(part) {
		if strings.HasPrefix(filepath.Base(part), ".") {
			return fmt.Errorf("%s is hidden, and may hold credentials: use a name that doesn't start with a dot", part)
		}

		if info, err := root.Lstat(part); err == nil && info.Mode()&fs.ModeSymlink != 0 {
			return fmt.Errorf("%s must be a plain file or directory, not a symbolic link", part)
		}
	}

	return nil
}

// sourcesIn returns an Options.ReadSource for a directory.
func sourcesIn(dir string) func(name string) (string, []byte, error) {
	return func(name string) (string, []byte, error) {
		file := filepath.Join(dir, name)
		root, err := os.OpenRoot(dir)
		if err != nil {
			return file, nil, err
		}

		defer root.Close()

		if err := CheckSource(root, name); err != nil {
			return file, nil, err
		}

		info, err := root.Stat(name)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return file, nil, MissingSource(file)
		case err != nil:
			return file, nil, err
		case !info.Mode().IsRegular() || info.Size() > maxSource:
			return file, nil, fmt.Errorf("%s must be a plain file of at most %d bytes", file, maxSource)
		}

		content, err := root.ReadFile(name)
		return file, content, err
	}
}

// MissingSource returns the error for a source that does not exist.
func MissingSource(file string) error {
	return fmt.Errorf("%s does not exist: create it, or correct the path", file)
}

// Locate adds the file and line to each message of an Invalid error about the application. It returns other errors, and
// nil, unchanged.
func (a *Application) Locate(err error) error {
	invalid, ok := errors.AsType[*model.Error](err)
	if !ok || invalid.Code != model.Invalid {
		return err
	}

	located := &model.Error{Code: model.Invalid}
	for i, message := range invalid.Messages {
		if a.node != nil {
			message = AsWritten(a.node, invalid, i)
		}

		text := a.positionOf(invalid, i) + ": " + message
		located.Messages = append(located.Messages, strings.TrimPrefix(text, ": "))
	}

	return located
}

// positionOf returns the file and line that err.Messages[i] refers to, or only the file if the line is unknown.
func (a *Application) positionOf(err *model.Error, i int) string {
	if a.node == nil {
		return a.file
	}

	if found := Locate(a.node, err, i); found != a.node {
		return found.At()
	}

	return a.file
}

// Lines returns the line in the YAML for each field of the document, each item of its lists, and each field of those
// items. The keys are paths such as "files.0.mode". It returns nil for JSON.
func (a *Application) Lines() map[string]int {
	if a.node == nil {
		return nil
	}

	lines := map[string]int{}
	for key, field := range a.node.Fields {
		lines[key] = field.Line
		for i, item := range field.Items {
			path := fmt.Sprintf("%s.%d", key, i)
			lines[path] = item.Line
			for name, value := range item.Fields {
				lines[path+"."+name] = value.Line
			}
		}
	}

	return lines
}
