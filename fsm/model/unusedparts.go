package model

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/muster-hq/muster/internal/typo"
)

// maxUnused is how many parts of a document UnusedParts names.
const maxUnused = 5

// UnusedParts finds the parts of a JSON document that would silently have no effect, such as unknown fields and handler
// triggers that can never fire. t is the Go type that the document decodes into. It returns one message for each of the
// first maxUnused findings. It doesn't report invalid JSON or wrong types, which the decoder does.
func UnusedParts(t reflect.Type, doc []byte) []string { return FindUnusedParts(t, doc).Messages }

// FindUnusedParts is like UnusedParts, but returns the messages with their paths, as an Invalid error. It has no
// messages if every part is used.
func FindUnusedParts(t reflect.Type, doc []byte) Error {
	w := unusedFinder{dec: jsontext.NewDecoder(bytes.NewBuffer(doc)), fields: map[reflect.Type][]field{}}
	if t != nil {
		_ = w.value(t) // the decoder reports it
	}

	return Error{Code: Invalid, Messages: w.found, Paths: w.paths}
}

// unusedFinder walks a document as a token stream, so that a large document doesn't have to be decoded into memory.
type unusedFinder struct {
	dec    *jsontext.Decoder
	fields map[reflect.Type][]field
	found  []string
	paths  []string // of each message in found
}

func (w *unusedFinder) report(at jsontext.Pointer, text string) {
	if at != "" {
		text = JSONPlace(at) + ": " + text
	}

	if len(w.found) < maxUnused {
		w.found = append(w.found, text)
		w.paths = append(w.paths, jsonPath(at))
	}
}

// value reads the next JSON value and checks it against the Go type t, descending into objects and lists. It skips
// values that don't match the type, and everything once enough has been found.
func (w *unusedFinder) value(t reflect.Type) error {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}

	switch kind := w.dec.PeekKind(); {
	case len(w.found) == maxUnused:
	case kind == '{' && t.Kind() == reflect.Struct:
		return w.object(t)
	case kind == '[' && t.Kind() == reflect.Slice:
		_, err := w.dec.ReadToken()
		for err == nil && w.dec.PeekKind() != ']' {
			err = w.value(t.Elem())
		}

		if err != nil {
			return err
		}

		_, err = w.dec.ReadToken()
		return err
	}

	return w.dec.SkipValue()
}

// object reads the JSON object that is next in the stream and checks it against the struct type t, to warn about input
// that would have no effect. Problems go to w.report. The error is only for invalid JSON.
func (w *unusedFinder) object(t reflect.Type) error {
	if w.fields[t] == nil {
		w.fields[t] = fieldsOf(nil, reflect.New(t).Elem())
	}

	sources := 0 // how many of a setting's link and property fields are set
	_, err := w.dec.ReadToken()
	for err == nil && w.dec.PeekKind() != '}' {
		var token jsontext.Token
		if token, err = w.dec.ReadToken(); err != nil {
			return err
		}

		name := token.String()
		isSource := t == reflect.TypeFor[Setting]() && (name == "link" || name == "property")
		if !isSource || w.dec.PeekKind() != '"' {
			err = w.member(t, name)
			continue
		}

		if token, err = w.dec.ReadToken(); err == nil && token.String() != "" {
			sources++
		}
	}

	if err != nil {
		return err
	}

	_, err = w.dec.ReadToken() // the closing brace
	if sources == 2 {
		w.report(w.dec.StackPointer(), "with both link and property, neither counts: keep one")
	}

	return err
}

// member reads and checks the value of the named member of an object that has the struct type t.
func (w *unusedFinder) member(t reflect.Type, name string) error {
	known := w.fields[t]
	i := slices.IndexFunc(known, func(f field) bool { return f.name == name })
	switch {
	case i < 0:
		if len(w.found) < maxUnused && !isComodITField(t, name) {
			w.report(w.dec.StackPointer().Parent(), unknownField(name, known))
		}

		return w.dec.SkipValue()
	case t == reflect.TypeFor[Handler]() && name == "on":
		return w.triggers()
	case name == "schema" && w.dec.PeekKind() == '{':
		return w.schema()
	}

	return w.value(known[i].value.Type())
}

// isComodITField reports whether name is a ComodIT field that Muster stores but doesn't use. These are the fields about
// ComodIT's store, and a file's parameters. They appear in exports from the ComodIT client, so they must not be
// reported as unknown.
func isComodITField(t reflect.Type, name string) bool {
	if t == reflect.TypeFor[File]() {
		return name == "parameters"
	}

	return slices.Contains([]reflect.Type{reflect.TypeFor[Application](),
		reflect.TypeFor[Distribution](), reflect.TypeFor[Platform]()}, t) &&
		slices.Contains([]string{"url", "documentation", "license", "price", "canPull",
			"canPush", "publishedAs", "purchasedAs"}, name)
}

// unknownField returns the message for an unknown field. It suggests a similar field if there is one, and otherwise
// lists all fields that a user can set.
func unknownField(name string, known []field) string {
	var names []string
	for _, f := range known {
		// A numeric version is the object's revision. A string version, such as a package's, is up to the user.
		isRevision := f.name == "version" && f.value.Kind() != reflect.String
		setByServer := f.readOnly || f.name == "uuid" || f.name == "organization" || isRevision
		if !setByServer {
			names = append(names, f.name)
		}
	}

	if near := typo.Nearest(fmt.Sprintf("%.40s", name), names); near != "" {
		return fmt.Sprintf("there is no field %.40q: is %q meant?", name, near)
	}

	return fmt.Sprintf("there is no field %.40q: remove it, or use one of %s", name, strings.Join(names, ", "))
}

// triggers reads a handler's "on" list, which names the settings whose changes trigger it, and reports keys that can
// never match a setting: wildcards, which are not expanded, and unknown names with the reserved underscore prefix.
func (w *unusedFinder) triggers() error {
	if w.dec.PeekKind() != '[' {
		return w.dec.SkipValue()
	}

	_, err := w.dec.ReadToken()
	for err == nil && w.dec.PeekKind() == '"' {
		var token jsontext.Token
		if token, err = w.dec.ReadToken(); err != nil {
			return err
		}

		switch key := token.String(); {
		// There are enough warnings already.
		case len(w.found) == maxUnused:
		case strings.ContainsAny(key, "*?"):
			w.report(w.dec.StackPointer(),
				fmt.Sprintf("%.40q is not expanded as a pattern, so the handler would not run: list each key", key))
		case strings.HasPrefix(key, "_") && key != "_install" && key != "_uninstall" &&
			!strings.HasPrefix(key, "_application["):
			w.report(w.dec.StackPointer(),
				fmt.Sprintf("no setting is named %.40q, so the handler would not run: use a key, _install or _uninstall", key))
		}
	}

	if err != nil {
		return err
	}

	// Consume the closing bracket.
	_, err = w.dec.ReadToken()
	return err
}

// schema reads a JSON schema and reports likely misspellings of "secret" and "final". A schema may have any keywords,
// so a typo would otherwise leave the value unprotected without any warning.
func (w *unusedFinder) schema() error {
	_, err := w.dec.ReadToken()
	for err == nil && w.dec.PeekKind() != '}' {
		var token jsontext.Token
		if token, err = w.dec.ReadToken(); err != nil {
			return err
		}

		name := token.String()
		for _, keyword := range []string{"secret", "final"} {
			if len(name) <= len(keyword)+1 && len(w.found) < maxUnused && typo.Likely(name, keyword) {
				w.report(w.dec.StackPointer().Parent(), fmt.Sprintf("there is no keyword %q: is %q meant?", name, keyword))
			}
		}

		err = w.dec.SkipValue()
	}

	if err != nil {
		return err
	}

	_, err = w.dec.ReadToken()
	return err
}
