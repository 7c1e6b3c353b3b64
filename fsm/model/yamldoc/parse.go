package yamldoc

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"sort"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// Limits of the input, which aliases can make much larger than its text.
const (
	defaultMaxNodes = 1_000_000
	bytesPerNode    = 64 // a long string counts as several nodes
	maxDepth        = 100
	maxMistakes     = 20
)

// Limits of the parser's work.
const (
	maxSearchedBytes = 256 << 10  // the largest file in which syntaxError searches for the exact line
	maxCommentVisits = 10_000_000 // see checkParsingCost
)

// tagDirective matches %TAG after anything that YAML takes for the start of a line.
var tagDirective = regexp.MustCompile(`(?:^|[\n\r\x{85}\x{2028}\x{2029}\x{feff}])%TAG`)

// Mistakes collects the errors in one or more files, so that the user sees several at a time. The zero value is ready
// to use.
type Mistakes struct {
	// MaxNodes limits the total size of the parsed files. The default is one million.
	MaxNodes int
	// MaxMessages limits the mistakes that Err lists. The default is 20.
	MaxMessages int
	// CheckTag checks a value that has a tag such as !env. If it is nil, Check refuses all tags.
	CheckTag func(n *Node, s *Shape, place string)

	messages []Message
	count    int
	nodes    int  // read so far
	isFull   bool // a limit was exceeded, so nothing more is read
}

// Add records a mistake at the position of n.
func (m *Mistakes) Add(n *Node, format string, args ...any) {
	m.count++
	if m.hasEnough() {
		return
	}

	if message := n.Messagef(format, args...); !slices.Contains(m.messages, message) {
		m.messages = append(m.messages, message)
	}
}

func (m *Mistakes) hasEnough() bool { return len(m.messages) == cmp.Or(m.MaxMessages, maxMistakes) }

// Count returns how many mistakes were added, including the ones that Err omits.
func (m *Mistakes) Count() int { return m.count }

// Err returns an Invalid error with the first mistakes, or nil if there are none.
func (m *Mistakes) Err() error {
	if m.messages == nil {
		return nil
	}

	invalid := &model.Error{Code: model.Invalid, Line: m.messages[0].Line}
	for _, message := range m.messages {
		invalid.Messages = append(invalid.Messages, message.Text)
	}

	return invalid
}

// Messages returns the mistakes that Err lists, with their positions.
func (m *Mistakes) Messages() []Message { return slices.Clone(m.messages) }

// Parse returns the document of a file. After a syntax error it is null.
func (m *Mistakes) Parse(file string, text []byte) *Node {
	empty := &Node{File: file, Line: 1, Kind: "null"}
	if line, problem := checkParsingCost(text); problem != "" {
		m.Add(&Node{File: file, Line: line}, "%s", problem)
		return empty
	}

	docs, err := decodeYAML(text)
	switch {
	case err != nil:
		line, problem := syntaxError(text, err)
		m.Add(&Node{File: file, Line: line},
			"this is not YAML (%s): indent with spaces, align the keys of each object, "+
				`and quote strings that begin with * or { or contain ": "`, problem)
	case len(docs) > 1:
		m.Add(&Node{File: file, Line: docs[1].Line}, "there is a second document: put each document in its own file")
	case len(docs) == 1:
		return m.convert(file, docs[0], 0)
	}

	return empty
}

// checkParsingCost returns a line and a problem if the parser's work could be out of proportion to the size of text.
// The other limits can't prevent that, because they apply after parsing.
func checkParsingCost(text []byte) (line int, problem string) {
	lineAt := func(offset int) int { return 1 + bytes.Count(text[:offset], []byte("\n")) }

	// The parser copies the prefix of such a directive into each tag that uses it.
	if found := tagDirective.FindIndex(text); found != nil {
		return lineAt(found[1]), "the directive %TAG is not supported: remove it"
	}

	// At the end of each block, the parser looks at the preceding comments again. Each level of blocks needs one more of
	// these characters in a row.
	comments := bytes.Count(text, []byte("#"))
	depth := 0
	for i, c := range text {
		if !strings.ContainsRune(" \t-?:", rune(c)) {
			depth = 0
			continue
		}

		depth++
		if depth*comments > maxCommentVisits {
			return lineAt(i), "the YAML is too deep for this many comments: use less indentation, or fewer comments"
		}
	}

	return 0, ""
}

// decodeYAML returns the nonempty YAML documents in text.
func decodeYAML(text []byte) (docs []*yaml.Node, err error) {
	in := yaml.NewDecoder(bytes.NewReader(text))
	for {
		var doc yaml.Node
		if err := in.Decode(&doc); errors.Is(err, io.EOF) {
			return docs, nil
		} else if err != nil {
			return nil, err
		}

		if top := doc.Content[0]; top.Kind != yaml.ScalarNode || top.Value != "" {
			docs = append(docs, top)
		}
	}
}

// syntaxError returns the line that causes the parse error err, and the error's message without a position. The parser
// only reports where the enclosing object starts, so syntaxError searches for the shortest prefix of text that fails
// with the same message.
func syntaxError(text []byte, err error) (line int, problem string) {
	prefix := regexp.MustCompile(`^yaml: (?:line (\d+): )?`)
	problem = prefix.ReplaceAllString(err.Error(), "")
	from := 1
	if found := prefix.FindStringSubmatch(err.Error()); found != nil && found[1] != "" {
		from, _ = strconv.Atoi(found[1]) // it has only digits
	}

	if len(text) > maxSearchedBytes {
		return from, problem
	}

	lines := bytes.SplitAfter(text, []byte("\n"))
	from = min(from, len(lines))
	return from + sort.Search(len(lines)-from, func(i int) bool {
		_, err := decodeYAML(bytes.Join(lines[:from+i], nil))
		return err != nil && prefix.ReplaceAllString(err.Error(), "") == problem
	}), problem
}

// convert turns a parsed YAML value into a node, expanding aliases. Aliases can make a small file expand exponentially,
// so the number of nodes and the depth are limited. Problems are recorded in m, and the result is never nil.
func (m *Mistakes) convert(file string, source *yaml.Node, depth int) *Node {
	n := &Node{File: file, Line: source.Line, Kind: "null"}
	if !m.reserve(n, 1+(len(source.Value)+len(source.Tag))/bytesPerNode, depth) {
		return n
	}

	if source.Kind == yaml.AliasNode {
		return m.convert(file, source.Alias, depth+1)
	}

	n.Tag = ordered.UnknownTag(source)
	switch source.Kind {
	case yaml.SequenceNode:
		n.Kind = "array"
		for _, item := range source.Content {
			if m.isFull {
				break
			}

			n.Items = append(n.Items, m.convert(file, item, depth+1))
		}
	case yaml.MappingNode:
		m.convertFields(n, source, depth)
	default:
		n.Scalar, n.problem = ordered.ScalarFromYAML(source)
		n.spelling = source.Value
		n.Kind = kindOf(n.Scalar)
		if n.problem != nil {
			n.Kind = "number"
		}

		n.Block = source.Style&yaml.LiteralStyle != 0
		n.Blank = n.Kind == "null" && source.Value == ""
	}

	return n
}

// reserve counts nodes toward the limits, and reports whether they fit. Otherwise it records a mistake at n, and sets
// isFull. Every loop must then stop, because an alias to an enclosing value repeats that value at each level.
func (m *Mistakes) reserve(n *Node, nodes, depth int) bool {
	m.nodes += nodes
	if !m.isFull && (m.nodes > cmp.Or(m.MaxNodes, defaultMaxNodes) || depth > maxDepth) {
		m.isFull = true
		m.Add(n, "the YAML is too large, or too deep: use fewer aliases")
	}

	return !m.isFull
}

// convertFields fills n with the keys of the YAML mapping y, and reports duplicate keys. It resolves merge keys ("<<")
// last, so that explicit keys take precedence wherever they appear.
func (m *Mistakes) convertFields(n *Node, y *yaml.Node, depth int) {
	n.Kind = "object"
	n.Fields = map[string]*Node{}
	var merged []*Node
	for pair := range slices.Chunk(y.Content, 2) {
		key := pair[0]
		if !m.reserve(n, (len(key.Value)+len(key.Tag))/bytesPerNode, depth) {
			return
		}

		value := m.convert(n.File, pair[1], depth+1)

		// Errors point to the key, because a nested value starts on a later line.
		value.Line = key.Line
		switch first := n.Fields[key.Value]; {
		case key.ShortTag() == "!!merge" && value.Kind == "array":
			merged = append(merged, value.Items...)
		case key.ShortTag() == "!!merge":
			merged = append(merged, value)
		case key.Kind == yaml.MappingNode && y.Style&yaml.FlowStyle != 0:
			m.Add(value, `a key must be a string: quote a value that begins with {, and write "${NAME}" for {{ NAME }}`)
		case key.Kind != yaml.ScalarNode:
			m.Add(value, "a key must be a string: quote a value that begins with {")
		case first != nil:
			m.Add(value, "the key %.200q is already in line %d: keep one", key.Value, first.Line)
		default:
			n.Set(key.Value, value)
		}
	}

	for _, from := range merged { // "<<" adds the keys that are missing
		if !m.reserve(from, len(from.Keys), depth) {
			return
		}

		if from.Kind != "object" || from.Tag != "" {
			m.Add(from, "<< must refer to an object without a tag")
		}

		for _, key := range from.Keys {
			if n.Fields[key] == nil {
				n.Set(key, from.Fields[key])
			}
		}
	}
}

// kindOf returns the type of a decoded JSON value, as JSON Schema names it.
func kindOf(v any) string {
	switch v.(type) {
	case nil:
		return "null"
	case string:
		return "string"
	case bool:
		return "boolean"
	case []any:
		return "array"
	case *ordered.Object:
		return "object"
	}

	if strings.ContainsAny(fmt.Sprint(v), ".eE") {
		return "number"
	}

	return "integer"
}
