package yamldoc

import (
	"bytes"
	"encoding/json"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

const (
	// maxFlowWidth is the longest list, in bytes, that is written on one line.
	maxFlowWidth = 72
	// maxBlockDepth is the deepest level that is indented. Without a limit, indentation could multiply a document's size.
	maxBlockDepth = 12
)

// Tagged is a value with a YAML tag, for Encode.
type Tagged struct {
	Tag   string
	Value any
}

// Encode returns decoded JSON, which may contain Tagged values, as YAML. It keeps the order of keys.
func Encode(value any) ([]byte, error) {
	var text bytes.Buffer
	out := yaml.NewEncoder(&text)
	out.SetIndent(2)
	err := out.Encode(toYAML(value, 0))
	return text.Bytes(), err
}

func toYAML(value any, depth int) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode}
	switch value := value.(type) {
	case Tagged:
		n = toYAML(value.Value, depth)
		n.Tag = value.Tag
	case []any:
		n.Kind = yaml.SequenceNode
		for _, item := range value {
			n.Content = append(n.Content, toYAML(item, depth+1))
		}

		if fitsOnOneLine(n.Content) || depth > maxBlockDepth {
			n.Style = yaml.FlowStyle
		}
	case *ordered.Object:
		n.Kind = yaml.MappingNode
		for _, key := range value.Keys() {
			n.Content = append(n.Content, toYAML(key, depth+1), toYAML(value.Get(key), depth+1))
		}

		if depth > maxBlockDepth {
			n.Style = yaml.FlowStyle
		}
	case string:
		n.Tag = "!!str"
		n.Value = value
		if needsEscapes(value) || (depth > maxBlockDepth && strings.Contains(value, "\n")) {
			n.Style = yaml.DoubleQuotedStyle
		}
	case json.Number:
		n = ordered.NumberToYAML(value)
	default:
		n.Value = string(model.ToJSON(value))
	}

	return n
}

// needsEscapes reports whether the style that the encoder would choose changes a string. The encoder writes the merge
// key without quotes, misaligns blocks that start with white space, and writes unusual line breaks as they are.
func needsEscapes(text string) bool {
	return text == "<<" || strings.TrimLeft(text, " \t\n") != text || strings.ContainsAny(text, "\r\u0085\u2028\u2029")
}

func fitsOnOneLine(items []*yaml.Node) bool {
	width := 0
	for _, item := range items {
		if item.Kind != yaml.ScalarNode || strings.Contains(item.Value, "\n") {
			return false
		}

		width += len(item.Value) + len(", ")
	}

	return width <= maxFlowWidth
}
