package freemarker

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"regexp"
	"strings"
)

// dataBuiltin looks up Muster's own template built-ins (functions written as value?name), which help with configuration
// files and do not exist in FreeMarker. It returns false for other names.
func dataBuiltin(name string) (builtin, bool) {
	switch name {
	case "to_json":
		return builtin{fn: func(c *call) *Value { return Text(c.json(c.v)) }}, true
	case "to_yaml":
		return builtin{fn: func(c *call) *Value { return Text(c.r.captured(func() { c.writeYAML(c.v, 0) })) }}, true
	case "base64":
		return onText(func(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }), true
	case "sha256":
		return builtin{fn: func(c *call) *Value {
			s := c.text()

			// The result is short, so count the input against the rendering's limit instead.
			c.r.charge(c.x.start, len(s))
			return Text(fmt.Sprintf("%x", sha256.Sum256([]byte(s))))
		}}, true
	case "shell_quote":
		return onText(func(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }), true
	case "entries":
		return builtin{fn: (*call).entries}, true
	case "to_object":
		return builtin{fn: (*call).toObject}, true
	case "merge":
		return builtin{
			min: 1,
			max: 1,
			fn: func(c *call) *Value {
				other := c.arg(0)

				// This fails unless the operand is an object.
				c.object()
				if !other.isObject() {
					c.r.fail(c.x.args[0], Type, "?merge needs an object here, and %s is %s", c.r.code(c.x.args[0]), other.kindName())
				}

				return c.merge(c.v, other, 0)
			},
		}, true
	case "version_at_least":
		return builtin{min: 1, max: 1, fn: (*call).versionAtLeast}, true
	case "unique":
		return builtin{fn: (*call).unique}, true
	case "flatten":
		return builtin{fn: func(c *call) *Value { return List(c.flatten(nil, c.list(), 0)...) }}, true
	}

	return builtin{}, false
}

// captured calls write and returns its output instead of adding it to the rendering.
func (r *renderer) captured(write func()) string {
	defer func(before *strings.Builder) { r.out = before }(r.out)

	r.out = &strings.Builder{}
	write()
	return r.out.String()
}

func (c *call) json(v *Value) string {
	return c.r.captured(func() { c.r.writeJSON(c.x.start, c.x.of, v, 0) })
}

// enter counts one step of a recursive walk over a value, and fails if depth exceeds MaxDataDepth.
func (c *call) enter(depth int) {
	c.r.step(c.x.start)
	if depth > MaxDataDepth {
		c.fail(Limit, "lists and objects nest deeper than %d", MaxDataDepth)
	}
}

// object returns the keys of the value, which must be an object.
func (c *call) object() []string {
	if !c.v.isObject() {
		c.failType("objects")
	}

	return c.v.keys()
}

// keys returns the keys of an object, and none for other values.
func (v *Value) keys() []string {
	if v == nil || v.kind != kindObject {
		return nil
	}

	return v.obj.keys
}

// Strings that every version of YAML reads as strings without quotes match plainYAML, but not wordsOfYAML.
var (
	plainYAML   = regexp.MustCompile(`^[A-Za-z/][\w./-]*$`)
	wordsOfYAML = regexp.MustCompile(`^(?i:y|n|yes|no|on|off|true|false|null)$`)
)

// scalarYAML returns a value as YAML on one line.
func (c *call) scalarYAML(v *Value) string {
	if v != nil && v.kind == kindText && plainYAML.MatchString(v.text) && !wordsOfYAML.MatchString(v.text) {
		return v.text
	}

	var b strings.Builder
	for _, r := range c.json(v) {
		if needsYAMLEscape(r) {
			fmt.Fprintf(&b, `\u%04x`, r)
		} else {
			b.WriteRune(r)
		}
	}

	return b.String()
}

// isBlock reports whether a value takes lines of its own in YAML.
func isBlock(v *Value) bool {
	return v != nil && (v.kind == kindList || v.kind == kindObject) && v.size() > 0
}

// writeYAML writes v as block-style YAML, indented by depth levels. The caller has already indented the first line, and
// the last line gets no line break.
func (c *call) writeYAML(v *Value, depth int) {
	c.enter(depth)
	if !isBlock(v) {
		c.r.write(c.x.start, c.scalarYAML(v))
		return
	}

	newLine := "\n" + strings.Repeat("  ", depth)
	for i := range v.size() {
		if i > 0 {
			c.r.write(c.x.start, newLine)
		}

		head := "- "
		item := v.at(i)
		if v.kind == kindObject {
			head = c.scalarYAML(Text(v.obj.keys[i])) + ": "
			item = v.obj.get(v.obj.keys[i])

			// A nested list or object starts on the line below its key.
			if isBlock(item) {
				head = strings.TrimSuffix(head, " ") + newLine + "  "
			}
		}

		c.r.write(c.x.start, head)
		c.writeYAML(item, depth+1)
	}
}

func (c *call) entries() *Value {
	keys := c.object()
	c.r.chargeValues(c.x.start, int64(len(keys)))
	c.r.charge(c.x.start, 2*valueBytes*len(keys))
	items := make([]*Value, len(keys))
	for i, key := range keys {
		o := NewObject()
		o.Set("key", Text(key))
		o.Set("value", c.v.obj.get(key))
		items[i] = o.Value()
	}

	return List(items...)
}

func (c *call) toObject() *Value {
	items := c.items()
	o := NewObject()
	c.r.chargeValues(c.x.start, int64(len(items)))
	for i, item := range items {
		if item == nil || item.kind != kindObject || item.obj.get("key") == nil || !item.obj.get("key").isText() {
			c.fail(Type, "?to_object needs objects with a string as key, and item %d is none", i)
		}

		o.Set(item.obj.get("key").text, item.obj.get("value"))
	}

	return o.Value()
}

// merge returns an object with the keys of both base and over. If a key is in both, over takes precedence, except that
// two objects are merged recursively.
func (c *call) merge(base, over *Value, depth int) *Value {
	c.enter(depth)
	c.r.chargeValues(c.x.start, int64(1+len(base.keys())+len(over.keys())))
	o := NewObject()
	for _, key := range base.keys() {
		o.Set(key, base.obj.get(key))
	}

	for _, key := range over.keys() {
		old := o.get(key)
		value := over.obj.get(key)
		if old != nil && value != nil && old.kind == kindObject && value.kind == kindObject {
			value = c.merge(old, value, depth+1)
		}

		o.Set(key, value)
	}

	return o.Value()
}

func (c *call) unique() *Value {
	var items []*Value
	seen := map[string]bool{}
	for _, item := range c.items() {
		if text := c.json(item); !seen[text] {
			c.r.chargeValues(c.x.start, 1)
			seen[text] = true
			items = append(items, item)
		}
	}

	return List(items...)
}

// flatten appends the items of list to the slice to, replacing each nested list with its items.
func (c *call) flatten(to []*Value, list *Value, depth int) []*Value {
	for i := range list.size() {
		c.enter(depth)
		if item := list.at(i); item != nil && item.isList() {
			to = c.flatten(to, item, depth+1)
		} else {
			c.r.chargeValues(c.x.start, 1)
			to = append(to, item)
		}
	}

	c.r.chargeSlots(c.x.start, int64(len(to)))
	return to
}

// versionAtLeast compares the numbers of two versions from the left. A missing number counts as 0.
func (c *call) versionAtLeast() *Value {
	have := c.version(c.text())
	least := c.version(c.textArg(0))
	for have != "" || least != "" {
		var a, b string
		a, have, _ = strings.Cut(have, ".")
		b, least, _ = strings.Cut(least, ".")
		a = strings.TrimLeft(a, "0")
		b = strings.TrimLeft(b, "0")
		if a != b {
			return Bool(len(a) > len(b) || (len(a) == len(b) && a > b))
		}
	}

	return Bool(true)
}

// version returns the digits and dots with which a version begins, after an optional v.
func (c *call) version(s string) string {
	c.r.charge(c.x.start, len(s))
	s = strings.TrimPrefix(s, "v")
	rest := strings.TrimLeft(s, "0123456789.")
	if rest == s || s[0] == '.' || strings.HasPrefix(rest, ":") {
		c.fail(Type, "?version_at_least needs versions that begin with a number and have no epoch, such as 8.2")
	}

	return s[:len(s)-len(rest)]
}

// needsYAMLEscape reports whether r may appear literally in a JSON string, but must be escaped in YAML.
func needsYAMLEscape(r rune) bool {
	switch r {
	case 0x2028, 0x2029, 0xfeff, 0xfffe, 0xffff:
		return true
	}

	return r >= 0x7f && r <= 0x9f
}
