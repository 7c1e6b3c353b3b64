package ordered

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// maxYAMLNodes is the largest number of nodes in a document, since aliases can make a short text large.
const maxYAMLNodes = 1_000_000

// DecodeYAML decodes one YAML document to JSON values, and keeps the order of keys and the digits of numbers. It
// refuses duplicate keys, unknown tags and a second document. Errors name the line.
func DecodeYAML(text []byte) (any, error) {
	var doc yaml.Node
	if err := UnmarshalYAML(bytes.NewReader(text), &doc); err != nil || doc.IsZero() {
		return nil, err
	}

	left := maxYAMLNodes
	return fromYAML(&doc, &left, 0)
}

// UnmarshalYAML is like yaml.Unmarshal, but returns an error for a second non-empty document instead of ignoring it.
// Empty input leaves into unchanged.
func UnmarshalYAML(r io.Reader, into any) error {
	in := yaml.NewDecoder(r)
	err := in.Decode(into)
	for err == nil {
		var next yaml.Node
		if err = in.Decode(&next); err != nil {
			break
		}

		if first := next.Content[0]; first.Kind != yaml.ScalarNode || first.Value != "" {
			return fmt.Errorf("line %d: there is a second document: keep only one", first.Line)
		}
	}

	if errors.Is(err, io.EOF) {
		return nil
	}

	return err
}

// DecodeText decodes JSON or YAML. If the text is neither, DecodeText returns the JSON error for text that starts like
// a JSON object, and the YAML error otherwise.
func DecodeText(text []byte) (any, error) {
	rest, braced := bytes.CutPrefix(bytes.TrimSpace(text), []byte("{"))
	if !braced {
		return DecodeYAML(text)
	}

	v, notJSON := Decode(text)
	if notJSON == nil {
		return v, nil
	}

	v, err := DecodeYAML(text)
	if err != nil && bytes.HasPrefix(bytes.TrimSpace(rest), []byte(`"`)) {
		return nil, notJSON
	}

	return v, err
}

var (
	// jsonNumber matches a JSON number.
	jsonNumber = regexp.MustCompile(`^-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][+-]?[0-9]+)?$`)
	// plainNumber matches the numbers that templates print as they are written.
	plainNumber = regexp.MustCompile(`^-?(0|[1-9][0-9]*)(\.[0-9]*[1-9])?$`)
)

// fromYAML converts a YAML node to one of the value types listed at Object, expanding aliases. nodesLeft is the number
// of nodes that may still be visited, and depth is the node's nesting level. Both are limited, because aliases can make
// a short document expand exponentially or endlessly.
func fromYAML(n *yaml.Node, nodesLeft *int, depth int) (any, error) {
	*nodesLeft--
	if *nodesLeft < 0 || depth > 100 {
		return nil, fmt.Errorf("line %d: the document is too large, or too deep", n.Line)
	}

	if UnknownTag(n) != "" {
		return nil, fmt.Errorf(
			"line %d: only a site has tags like !env: write the value itself, and quote it if ! is its first character", n.Line)
	}

	switch n.Kind {
	case yaml.DocumentNode:
		return fromYAML(n.Content[0], nodesLeft, depth)
	case yaml.AliasNode:
		return fromYAML(n.Alias, nodesLeft, depth+1)
	case yaml.SequenceNode:
		list := []any{}
		for _, c := range n.Content {
			v, err := fromYAML(c, nodesLeft, depth+1)
			if err != nil {
				return nil, err
			}

			list = append(list, v)
		}

		return list, nil
	case yaml.MappingNode:
		return objectFromYAML(n, nodesLeft, depth)
	}

	v, err := ScalarFromYAML(n)
	if err != nil {
		return nil, fmt.Errorf("line %d: %w", n.Line, err)
	}

	return v, nil
}

// UnknownTag returns the tag that is written before a value, or "" if there is none or it names a type of JSON.
func UnknownTag(n *yaml.Node) string {
	if n.Style&yaml.TaggedStyle == 0 ||
		slices.Contains([]string{"!!str", "!!int", "!!float", "!!bool", "!!null", "!!map", "!!seq"}, n.ShortTag()) {
		return ""
	}

	return n.ShortTag()
}

// objectFromYAML converts a YAML mapping to an *Object, keeping the order of its keys. It returns an error for a
// duplicate key and for a key that is not a scalar. nodesLeft and depth are the limits described at fromYAML.
func objectFromYAML(n *yaml.Node, nodesLeft *int, depth int) (any, error) {
	object := New()
	var merged []*yaml.Node

	// Content alternates between keys and values.
	for i := 0; i+1 < len(n.Content); i += 2 {
		key := n.Content[i]
		value := n.Content[i+1]
		isMerge := key.ShortTag() == "!!merge"
		switch {
		case isMerge && value.Kind == yaml.SequenceNode:
			merged = append(merged, value.Content...)
		case isMerge:
			merged = append(merged, value)
		case key.Kind != yaml.ScalarNode:
			return nil, fmt.Errorf("line %d: a key must be a string", key.Line)
		case object.Has(key.Value):
			return nil, fmt.Errorf("line %d: the key %q is a duplicate", key.Line, key.Value)
		default:
			v, err := fromYAML(value, nodesLeft, depth+1)
			if err != nil {
				return nil, err
			}

			object.SetValueForKey(key.Value, v)
		}
	}

	// Apply merge keys ("<<") last, because the mapping's own keys take precedence wherever they appear.
	for _, source := range merged {
		if err := mergeFromYAML(object, source, nodesLeft, depth+1); err != nil {
			return nil, err
		}
	}

	return object, nil
}

// mergeFromYAML copies the keys that object doesn't have yet from source, which is the value of a "<<" key.
func mergeFromYAML(object *Object, source *yaml.Node, left *int, depth int) error {
	v, err := fromYAML(source, left, depth)
	if err != nil {
		return err
	}

	from, ok := v.(*Object)
	if !ok {
		return fmt.Errorf("line %d: << must refer to an object", source.Line)
	}

	for _, key := range from.Keys() {
		if !object.Has(key) {
			object.SetValueForKey(key, from.Get(key))
		}
	}

	return nil
}

// ScalarFromYAML converts a YAML scalar to a JSON value. A scalar with an unknown tag becomes a string.
//
// It rejects a number that templates would print differently from how it was written, such as the version 1.10 or the
// mode 0o640, because the author probably meant a string. An explicit !!int or !!float tag permits any number that is
// valid JSON.
func ScalarFromYAML(n *yaml.Node) (any, error) {
	switch n.ShortTag() {
	case "!!null":
		return nil, nil
	case "!!bool":
		var b bool
		if n.Decode(&b) != nil {
			return nil, errors.New("this is neither true nor false: remove its tag")
		}

		return b, nil
	case "!!int", "!!float":
		isJSON := jsonNumber.MatchString(n.Value)
		switch {
		case plainNumber.MatchString(n.Value), isJSON && n.Style&yaml.TaggedStyle != 0:
			return json.Number(n.Value), nil
		case !isJSON && strings.HasPrefix(strings.TrimLeft(n.Value, "+-"), "0") && !strings.ContainsAny(n.Value, "xob"):
			return n.Value, nil // keep 0644 as a string: JSON has no such number, and YAML parsers disagree on it
		}

		return nil, errors.New("this number would be printed in another form, as 1.10 becomes 1.1: " +
			"quote it if it is a string, or write it in its shortest decimal form")
	}

	return n.Value, nil
}

// NumberToYAML returns a JSON number as ScalarFromYAML accepts it.
func NumberToYAML(number json.Number) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Value: number.String()}
	if !plainNumber.MatchString(n.Value) {
		n.Tag = "!!float"
		n.Style = yaml.TaggedStyle
	}

	return n
}
