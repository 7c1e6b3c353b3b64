// Package yamldoc reads the YAML that people write, and reports their mistakes by file and line. Sites and applications
// both use it.
//
// Mistakes.Parse turns text into a tree of nodes, and Mistakes.Check compares the tree with a Shape. Always check a
// tree before you use its values, because only its shape says whether 1.10 is a string or a mistake.
package yamldoc

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/fsm/model/ordered"
)

// Node is a value of a YAML file with its position. Aliases and merges are resolved.
type Node struct {
	File  string
	Line  int    // line of the value's key, if it has one
	Tag   string // such as "!env"; "" for the tags of YAML itself
	Kind  string // as JSON Schema names it
	Blank bool   // nothing is written, not even null
	Block bool   // the string's lines follow Line in File unchanged, as after "|"

	// Implied means that the document lacks the node, which was added for something else at its position.
	Implied bool

	Scalar any
	Items  []*Node
	Keys   []string
	Fields map[string]*Node

	spelling string // the scalar as it was written
	problem  error  // why the scalar is only valid as a string
}

// At returns the position for messages.
func (n *Node) At() string {
	line := strconv.Itoa(max(n.Line, 1))
	if n.File == "" {
		return "line " + line
	}

	return n.File + ":" + line
}

// AtLine returns a node with the position of a line in the string n, counted from 1. If the string's lines differ from
// the file's lines, it returns the position of n.
func (n *Node) AtLine(line int) *Node {
	at := &Node{File: n.File, Line: n.Line}
	if n.Block {
		at.Line += line
	}

	return at
}

// AtOffset is like AtLine, for a byte offset in the string n.
func (n *Node) AtOffset(offset int) *Node {
	return n.AtLine(1 + strings.Count(n.Text()[:min(offset, len(n.Text()))], "\n"))
}

// Get returns a field, or nil if it is missing or null. n may be nil.
func (n *Node) Get(key string) *Node {
	if n == nil || n.Fields[key] == nil || n.Fields[key].Kind == "null" {
		return nil
	}

	return n.Fields[key]
}

// List returns the items of a field, or nil if the field is not a list. n may be nil.
func (n *Node) List(key string) []*Node {
	if list := n.Get(key); list != nil {
		return list.Items
	}

	return nil
}

// Set replaces a field, or adds it at the end.
func (n *Node) Set(key string, value *Node) {
	if n.Fields == nil {
		n.Kind = "object"
		n.Fields = map[string]*Node{}
	}

	if n.Fields[key] == nil {
		n.Keys = append(n.Keys, key)
	}

	n.Fields[key] = value
}

// Remove removes a field. It returns the field's value, or nil if the field is missing or null.
func (n *Node) Remove(key string) *Node {
	value := n.Get(key)
	delete(n.Fields, key)
	n.Keys = slices.DeleteFunc(slices.Clone(n.Keys), func(other string) bool { return other == key })
	return value
}

// Text returns a string, and "" for other values. n may be nil.
func (n *Node) Text() string {
	if n == nil {
		return ""
	}

	text, _ := n.Scalar.(string)
	return text
}

// NewScalar returns a node for a string, a json.Number or a boolean. The new node has the position of n.
func (n *Node) NewScalar(value any) *Node {
	return &Node{File: n.File, Line: n.Line, Kind: kindOf(value), Scalar: value}
}

// NewList returns a list with the position of n.
func (n *Node) NewList(items ...*Node) *Node {
	return &Node{File: n.File, Line: n.Line, Kind: "array", Items: items}
}

// NewObject returns an empty object with the position of n.
func (n *Node) NewObject() *Node {
	return &Node{File: n.File, Line: n.Line, Kind: "object", Fields: map[string]*Node{}}
}

// Value returns the node as decoded JSON, with the types that ordered.Object lists. It ignores tags.
func (n *Node) Value() any {
	switch n.Kind {
	case "array":
		list := make([]any, len(n.Items))
		for i, item := range n.Items {
			list[i] = item.Value()
		}

		return list
	case "object":
		object := ordered.New()
		for _, key := range n.Keys {
			object.SetValueForKey(key, n.Fields[key].Value())
		}

		return object
	}

	return n.Scalar
}

// Find returns the first node within n that has a string as its value or key, or nil.
func (n *Node) Find(text string) *Node {
	if n.Text() == text {
		return n
	}

	if n.Fields[text] != nil {
		return n.Fields[text]
	}

	inner := slices.Clone(n.Items)
	for _, key := range n.Keys {
		inner = append(inner, n.Fields[key])
	}

	for _, child := range inner {
		if found := child.Find(text); found != nil {
			return found
		}
	}

	return nil
}

// Follow returns the node at a path such as files[1].mode. If there is none, it returns the last node on the way.
func (n *Node) Follow(path string) *Node {
	for _, step := range strings.FieldsFunc(path, func(r rune) bool { return strings.ContainsRune(".[]", r) }) {
		next := n.Fields[step]
		if i, err := strconv.Atoi(step); err == nil && i >= 0 && i < len(n.Items) {
			next = n.Items[i]
		}

		if next == nil {
			break
		}

		n = next
	}

	return n
}

// Message is a text about a line of a file.
type Message struct {
	File string
	Line int
	Text string // starts with the position, if there is one
}

// Messagef returns a message about the position of n.
func (n *Node) Messagef(format string, args ...any) Message {
	return Message{File: n.File, Line: max(n.Line, 1), Text: n.At() + ": " + fmt.Sprintf(format, args...)}
}
