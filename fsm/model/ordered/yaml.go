package ordered

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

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

var (
	// jsonNumber matches a JSON number.
	jsonNumber = regexp.MustCompile(`^-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][+-]?[0-9]+)?$`)
	// plainNumber matches the numbers that templates print as they are written.
	plainNumber = regexp.MustCompile(`^-?(0|[1-9][0-9]*)(\.[0-9]*[1-9])?$`)
)

// UnknownTag returns the tag that is written before a value, or "" if there is none or it names a type of JSON.
func UnknownTag(n *yaml.Node) string {
	if n.Style&yaml.TaggedStyle == 0 ||
		slices.Contains([]string{"!!str", "!!int", "!!float", "!!bool", "!!null", "!!map", "!!seq"}, n.ShortTag()) {
		return ""
	}

	return n.ShortTag()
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
