package appyaml

import (
	"io/fs"
	"path"
	"unicode/utf8"

	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// keySource is the key that names a file in the application's directory.
const keySource = "source"

// allowSource lets {source: FILE} replace a string that may be a script.
func allowSource(s *yamldoc.Shape) {
	s.Or = &yamldoc.Shape{Kind: "object", Fields: map[string]*yamldoc.Shape{}}
	s.Or.Set(keySource, &yamldoc.Shape{
		Kind:     "string",
		Unquoted: true,
		Doc:      "The file with this string, relative to the application's directory.",
	})
}

// allowRiskySources calls allowSource for the programs under "risky", if s has that field.
func allowRiskySources(s *yamldoc.Shape) {
	if s.Fields["risky"] != nil {
		allowSource(s.Fields["risky"].Fields["check"].Item)
		allowSource(s.Fields["risky"].Fields["undo"].Item)
	}
}

// expandScripts replaces each {source: FILE} within n with the file's content, wherever the shape s allows that form.
func (x *expander) expandScripts(n *yamldoc.Node, s *yamldoc.Shape, place string) {
	if s == nil {
		return
	}

	if n.Kind == "object" && s.Or != nil && s.Or.Fields[keySource] != nil {
		source := n.Get(keySource)
		if source == nil {
			x.fail(n, place, "write a string, or {source: FILE} to read it from a file")
		} else if content := x.readSource(source, place+"."+keySource, "write the script here"); content != nil {
			*n = *content
		}

		return
	}

	for i, item := range n.Items {
		x.expandScripts(item, s.Item, itemPlace(place, i))
	}

	for _, key := range n.Keys {
		inner := s.Item
		if s.Fields != nil {
			inner = s.Fields[key]
		}

		x.expandScripts(n.Fields[key], inner, place+"."+key[:min(len(key), 80)])
	}
}

// expandSources replaces each file's "source" with the content that it names.
func (x *expander) expandSources() {
	for i, file := range x.app.List("files") {
		source := file.Remove(keySource)
		if source == nil {
			continue
		}

		place := itemPlace("files", i) + "." + keySource
		if file.Get("content") != nil {
			x.fail(source, place, "the file also has content: keep one")
		} else if content := x.readSource(source, place, "write the template under content"); content != nil {
			file.Set("content", content)
		}
	}
}

// readSource returns the content of the file that source names, or records a mistake and returns nil. inline says what
// to do if the application has no directory.
func (x *expander) readSource(source *yamldoc.Node, place, inline string) *yamldoc.Node {
	name := path.Clean(source.Text())
	switch {
	case x.ReadSource == nil:
		x.fail(source, place, "this application is not read from a directory: %s instead", inline)
		return nil
	case resourcetype.IsTemplate(name):
		x.fail(source, place, "a source can't be a template: list each file with its own source, or use a tree")
		return nil
	case !fs.ValidPath(name):
		x.fail(source, place, "%.200q is outside the application's directory: move the file there, and use a relative path",
			source.Text())
		return nil
	}

	file, content, err := x.ReadSource(name)
	if err != nil {
		x.fail(source, place, "%v", err)
		return nil
	}

	if !utf8.Valid(content) {
		x.fail(source, place, "%s is not UTF-8 text, so it cannot be a template: put binary files in a tree", file)
		return nil
	}

	// With this position, an error in the content points to its line in the source.
	return &yamldoc.Node{File: file, Block: true, Kind: "string", Scalar: string(content)}
}
