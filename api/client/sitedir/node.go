package sitedir

import (
	"bytes"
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

// Limits of a site, since aliases can make a short text large.
const (
	maxNodes    = 1_000_000
	maxDepth    = 100
	maxMistakes = 20
)

// node is a value of a YAML file with its position. Aliases and merges are resolved.
type node struct {
	file   string
	line   int    // line of the value's key, if it has one
	tag    string // such as "!env"; "" for the tags of YAML itself
	kind   string // as JSON Schema names it
	blank  bool   // nothing is written, not even null
	scalar any
	items  []*node
	keys   []string
	fields map[string]*node
	// dir is the directory with the files and trees of the object that this node describes, or "".
	dir string
	// fromLibrary means that the node describes an application that the site only names under "library".
	fromLibrary bool
}

// at returns the position for messages.
func (n *node) at() string { return n.file + ":" + strconv.Itoa(n.line) }

// get returns a field, or nil if it is missing or null. n may be nil.
func (n *node) get(key string) *node {
	if n == nil || n.fields[key] == nil || n.fields[key].kind == "null" {
		return nil
	}

	return n.fields[key]
}

func (n *node) set(key string, value *node) {
	if n.fields == nil {
		n.kind = "object"
		n.fields = map[string]*node{}
	}

	if n.fields[key] == nil {
		n.keys = append(n.keys, key)
	}

	n.fields[key] = value
}

// text returns a string, and "" for other values. n may be nil.
func (n *node) text() string {
	if n == nil {
		return ""
	}

	text, _ := n.scalar.(string)
	return text
}

// find returns the first node within n that has a string as its value or key, or nil.
func (n *node) find(text string) *node {
	if n.text() == text {
		return n
	}

	if n.fields[text] != nil {
		return n.fields[text]
	}

	inner := slices.Clone(n.items)
	for _, key := range n.keys {
		inner = append(inner, n.fields[key])
	}

	for _, child := range inner {
		if found := child.find(text); found != nil {
			return found
		}
	}

	return nil
}

// entry returns the item of a list of resources that is called COLLECTION/NAME, or nil.
func (n *node) entry(label string) *node {
	for _, item := range n.items {
		collection := item.fields["collection"]
		name := item.fields["name"]
		if collection != nil && name != nil && collection.text()+"/"+name.text() == label {
			return item
		}
	}

	return nil
}

// locate returns the node within n that a validation message refers to, so that the message can be given a line number.
// It is a heuristic: it follows the path at the start of the message, such as files[1].mode, and then searches there
// for the first two strings that the message quotes. If nothing matches, it returns n.
func (n *node) locate(message string) *node {
	best := n

	// Messages about an orchestration count its operations from 1, so translate that into a path.
	number := 0
	if _, err := fmt.Sscanf(message, "operation %d:", &number); err == nil {
		message = fmt.Sprintf("applicationsOperations[%d]", number-1)
	}

	path := regexp.MustCompile(`^[A-Za-z]+(\[\d+\]|\.[A-Za-z]+)*`).FindString(message)
	for _, step := range strings.FieldsFunc(path, func(r rune) bool { return strings.ContainsRune(".[]", r) }) {
		if i, err := strconv.Atoi(step); err == nil && i < len(best.items) {
			best = best.items[i]
		} else if best.fields[step] != nil {
			best = best.fields[step]
		}
	}

	within := best
	for _, quoted := range regexp.MustCompile(`"([^"]+)"`).FindAllStringSubmatch(message, 2) {
		found := within.find(quoted[1])

		// An entry of "resources" is quoted as TYPE/NAME, which is not a string in the file.
		if found == nil && within.fields["resources"] != nil {
			found = within.fields["resources"].entry(quoted[1])
		}

		if found != nil {
			best = found
		}
	}

	return best
}

// mistakes collects the errors found in a site, so that the user sees several at a time.
type mistakes struct {
	messages []string
	nodes    int // read so far
}

func (m *mistakes) add(n *node, format string, args ...any) {
	if text := n.at() + ": " + fmt.Sprintf(format, args...); len(m.messages) < maxMistakes &&
		!slices.Contains(m.messages, text) {
		m.messages = append(m.messages, text)
	}
}

// addError adds the messages of an error about the object that n describes.
func (m *mistakes) addError(n *node, title string, err error) {
	var e *model.Error
	if !errors.As(err, &e) {
		if err != nil {
			m.add(n, "%s: %v", title, err)
		}

		return
	}

	for _, text := range e.Messages {
		m.add(n.locate(text), "%s: %s", title, text)
	}
}

func (m *mistakes) err() error {
	if m.messages == nil {
		return nil
	}

	return &model.Error{Code: model.Invalid, Messages: m.messages}
}

// parse returns the document of a file. After a syntax error it is null.
func (m *mistakes) parse(file string, text []byte) *node {
	empty := &node{file: file, line: 1, kind: "null"}
	docs, err := decodeYAML(text)
	switch {
	case err != nil:
		line, problem := syntaxError(text, err)
		m.add(&node{file: file, line: line},
			"this is not YAML (%s): indent with spaces, align the keys of each object, "+
				`and quote strings that begin with * or { or contain ": "`, problem)
	case len(docs) > 1:
		m.add(&node{file: file, line: docs[1].Line}, "there is a second document: put each document in its own file")
	case len(docs) == 1:
		return m.convert(file, docs[0], 0)
	}

	return empty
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

	lines := bytes.SplitAfter(text, []byte("\n"))
	from = min(from, len(lines))
	return from + sort.Search(len(lines)-from, func(i int) bool {
		_, err := decodeYAML(bytes.Join(lines[:from+i], nil))
		return err != nil && prefix.ReplaceAllString(err.Error(), "") == problem
	}), problem
}

// convert turns a parsed YAML value into a node, expanding aliases. Aliases can make a small file expand exponentially,
// so the number of nodes and the depth are limited. Problems are recorded in m, and the result is never nil.
func (m *mistakes) convert(file string, source *yaml.Node, depth int) *node {
	n := &node{file: file, line: source.Line, kind: "null"}
	m.nodes++
	if m.nodes > maxNodes || depth > maxDepth {
		m.nodes = maxNodes // ends all further work
		m.add(n, "the site is too large, or too deep: use fewer aliases")
		return n
	}

	if source.Kind == yaml.AliasNode {
		return m.convert(file, source.Alias, depth+1)
	}

	n.tag = ordered.UnknownTag(source)
	switch source.Kind {
	case yaml.SequenceNode:
		n.kind = "array"
		for _, item := range source.Content {
			n.items = append(n.items, m.convert(file, item, depth+1))
		}
	case yaml.MappingNode:
		m.convertFields(n, source, depth)
	default:
		var err error
		if n.scalar, err = ordered.ScalarFromYAML(source); err != nil {
			m.add(n, "%v", err)
		}

		n.kind = kindOf(n.scalar)
		n.blank = n.scalar == nil && source.Value == ""
	}

	return n
}

// convertFields fills n with the keys of the YAML mapping y, and reports duplicate keys. It resolves merge keys ("<<")
// last, so that explicit keys take precedence wherever they appear.
func (m *mistakes) convertFields(n *node, y *yaml.Node, depth int) {
	n.kind = "object"
	n.fields = map[string]*node{}
	var merged []*node
	for pair := range slices.Chunk(y.Content, 2) {
		key := pair[0]
		value := m.convert(n.file, pair[1], depth+1)

		// Errors point to the key, because a nested value starts on a later line.
		value.line = key.Line
		switch first := n.fields[key.Value]; {
		case key.ShortTag() == "!!merge" && value.kind == "array":
			merged = append(merged, value.items...)
		case key.ShortTag() == "!!merge":
			merged = append(merged, value)
		case key.Kind != yaml.ScalarNode:
			m.add(value, "a key must be a string: quote a value that begins with {")
		case first != nil:
			m.add(value, "the key %q is already in line %d: keep one", key.Value, first.line)
		default:
			n.set(key.Value, value)
		}
	}

	for _, from := range merged { // "<<" adds the keys that are missing
		if from.kind != "object" {
			m.add(from, "<< must refer to an object")
		}

		for _, key := range from.keys {
			if n.fields[key] == nil {
				n.set(key, from.fields[key])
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
