package inventory

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/dispatch/wire"
)

const formatNames = "output, list, json, yaml, string, raw, pylist or pydict"

// maxDepth is the deepest nesting of a value.
const maxDepth = 64

var errTooLarge = fmt.Errorf("it is larger than %d MiB or nested more than %d levels deep",
	wire.MaxDocument>>20, maxDepth)

// parserOf returns the function that turns a command's output into a JSON value, or nil for an unknown result_format.
func parserOf(format string) func(output string) (any, error) {
	switch format {
	case "output", "list":
		return parseLines
	case "string", "raw":
		return func(output string) (any, error) { return output, nil }
	case "json":
		return parseJSON
	case "yaml":
		return parseYAML
	case "pylist", "pydict":
		return parsePython
	}

	return nil
}

func parseLines(output string) (any, error) {
	lines := []string{}
	for line := range strings.Lines(output) {
		lines = append(lines, strings.TrimSpace(line))
	}

	return lines, nil
}

func parseJSON(output string) (value any, err error) {
	d := json.NewDecoder(strings.NewReader(output))
	d.UseNumber()
	if err := d.Decode(&value); errors.Is(err, io.EOF) {
		return nil, errors.New("it is empty")
	} else if err != nil {
		return nil, err
	}

	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return nil, errors.New("more text follows the first value")
	}

	return value, nil
}

// parseYAML converts one YAML document to a JSON value. It ignores custom tags such as Facter's !ruby/sym. Empty
// output, a second document, and a value that is too large once its aliases are expanded are errors.
func parseYAML(output string) (any, error) {
	var root yaml.Node
	d := yaml.NewDecoder(strings.NewReader(output))
	if err := d.Decode(&root); errors.Is(err, io.EOF) {
		return nil, errors.New("it is empty")
	} else if err != nil {
		return nil, err
	}

	// Only empty documents may follow.
	for {
		var next yaml.Node
		if err := d.Decode(&next); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, err
		}

		if first := next.Content[0]; first.Kind != yaml.ScalarNode || first.Value != "" { // a final --- begins no document
			return nil, fmt.Errorf("a second document begins in line %d: print one document, such as a list", first.Line)
		}
	}

	c := yamlConverter{bytesLeft: wire.MaxDocument}
	value := c.convert(root.Content[0], 0)
	if c.bytesLeft < 0 {
		return nil, errTooLarge
	}

	return value, nil
}

// yamlConverter converts nodes to JSON values. It counts their size, since aliases can multiply it.
type yamlConverter struct{ bytesLeft int }

// convert returns the JSON value of a node, with aliases and merge keys expanded. If the value is too large or too
// deeply nested, it makes c.bytesLeft negative, and the result must be discarded.
func (c *yamlConverter) convert(n *yaml.Node, depth int) any {
	c.bytesLeft -= len(n.Value) + 4 // the extra bytes make empty nodes count too
	if c.bytesLeft < 0 || depth > maxDepth {
		c.bytesLeft = -1
		return nil
	}

	switch n.Kind {
	case yaml.AliasNode:
		return c.convert(n.Alias, depth+1)
	case yaml.SequenceNode:
		list := make([]any, len(n.Content))
		for i, child := range n.Content {
			list[i] = c.convert(child, depth+1)
		}

		return list
	case yaml.MappingNode:
		object := map[string]any{}
		for i := 0; i+1 < len(n.Content); i += 2 {
			key := n.Content[i]
			value := c.convert(n.Content[i+1], depth+1)
			if key.Tag == "!!merge" {
				mergeInto(object, value)
			} else {
				object[fmt.Sprint(c.convert(key, depth+1))] = value
			}
		}

		return object
	}

	switch n.Tag {
	case "!!null":
		return nil
	case "!!bool":
		return strings.EqualFold(n.Value, "true")
	case "!!int", "!!float": // as written, so that version 5.10 does not become 5.1
		value, _ := parseJSON(n.Value)
		if number, ok := value.(json.Number); ok {
			return number
		}
	}

	return n.Value
}

// mergeInto adds the keys that object lacks from another object, or from a list of them.
func mergeInto(object map[string]any, from any) {
	switch from := from.(type) {
	case []any:
		for _, other := range from {
			mergeInto(object, other)
		}
	case map[string]any:
		for key, value := range from {
			if _, ok := object[key]; !ok {
				object[key] = value
			}
		}
	}
}

// parsePython parses a list or dictionary, written either as JSON or as a Python literal. It translates a literal to
// YAML's flow style and parses that. Strings are quoted again, and between them tuples become lists, None becomes null,
// and the markers u, b and L are dropped.
func parsePython(output string) (any, error) {
	rest := strings.TrimSpace(output)
	if rest == "" || !strings.ContainsAny(rest[:1], "[({") {
		return nil, errors.New("it is neither a list nor a dictionary")
	}

	if value, err := parseJSON(rest); err == nil {
		return value, nil
	}

	syntax := strings.NewReplacer("(", "[", ")", "]", "None", "null", ":", ": ", "L", "")
	var flow strings.Builder

	// Each round translates the text up to the next string, and then that string.
	for {
		at := strings.IndexAny(rest, `'"`)
		if at < 0 {
			return parseYAML(flow.String() + syntax.Replace(rest))
		}

		flow.WriteString(syntax.Replace(strings.TrimRight(rest[:at], "ub")))
		quote := rest[at]
		var text []rune
		for rest = rest[at+1:]; rest == "" || rest[0] != quote; {
			r, _, tail, err := strconv.UnquoteChar(rest, quote)
			if err != nil {
				return nil, errors.New("a string is not closed or has an unknown escape")
			}

			text = append(text, r)
			rest = tail
		}

		flow.WriteString(strconv.Quote(string(text)))
		rest = rest[1:]
	}
}
