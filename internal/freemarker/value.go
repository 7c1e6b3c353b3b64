package freemarker

// kind is what a value is.
type kind int

const (
	kindText kind = iota
	kindNumber
	kindBool
	kindList
	kindObject
	kindDate
	kindEmpty  // what `x!` yields: empty text, list and object at once
	kindMacro  // a macro or function of the template
	kindMatch  // the result of ?matches: a boolean and a list
	kindGroups // one match: a string with groups
	kindMarkup // the result of ?interpret
)

// Value is a value in a template's data model. It is immutable, so concurrent renderings can share it. A nil *Value is
// a missing value (null).
type Value struct {
	kind         kind
	text         string
	flag         bool
	num          decimal
	items        []*Value
	isCollection bool         // a list that ?is_collection is true of
	rng          *numberRange // a list that is not kept but counted
	obj          *Object
	extra        any // a date, a macro, an interpreted template
}

// numberRange is a range of integers, such as 1..10.
type numberRange struct {
	from   int64
	step   int64
	size   int64
	open   bool // 1.. : slices to the end, empty as a list
	clamps bool // a..*n: a slice stops at the end instead of failing
}

// Text makes a string.
func Text(s string) *Value { return &Value{kind: kindText, text: s} }

// Bool makes a boolean.
func Bool(b bool) *Value { return &Value{kind: kindBool, flag: b} }

// Int makes a number.
func Int(i int64) *Value { return number(decimalInt(i)) }

// List returns a list of items. It keeps the slice, so the caller must not change it afterward.
func List(items ...*Value) *Value { return &Value{kind: kindList, items: items} }

func number(d decimal) *Value { return &Value{kind: kindNumber, num: d} }

// Object is an object under construction. It keeps keys in the order in which they were first set, and is not safe for
// concurrent modification.
type Object struct {
	keys   []string
	values map[string]*Value
}

// NewObject makes an empty object.
func NewObject() *Object { return &Object{values: map[string]*Value{}} }

// Set sets the value of a key. A nil value is null, which templates treat as missing.
func (o *Object) Set(key string, v *Value) {
	if _, ok := o.values[key]; !ok {
		o.keys = append(o.keys, key)
	}

	o.values[key] = v
}

// Value returns the object as a Value. The caller must not change o afterward.
func (o *Object) Value() *Value { return &Value{kind: kindObject, obj: o} }

func (o *Object) get(key string) *Value { return o.values[key] }

// isList reports whether v can be used as a list.
func (v *Value) isList() bool {
	return v.kind == kindList || v.kind == kindEmpty || v.kind == kindMatch
}

// isBool reports whether v can be used as a boolean.
func (v *Value) isBool() bool { return v.kind == kindBool || v.kind == kindMatch }

func (v *Value) isObject() bool { return v.kind == kindObject || v.kind == kindEmpty }

func (v *Value) isText() bool {
	return v.kind == kindText || v.kind == kindEmpty || v.kind == kindGroups
}

// size is the length of a list or object.
func (v *Value) size() int64 {
	switch {
	case v.rng != nil && v.rng.open:
		return 0
	case v.rng != nil:
		return v.rng.size
	case v.kind == kindObject:
		return int64(len(v.obj.keys))
	}

	return int64(len(v.items))
}

// at returns item i of a list, or nil if i is out of range.
func (v *Value) at(i int64) *Value {
	if i < 0 {
		return nil
	}

	if v.rng != nil {
		if !v.rng.open && i >= v.rng.size {
			return nil
		}

		return Int(v.rng.from + i*v.rng.step)
	}

	if i >= int64(len(v.items)) {
		return nil
	}

	return v.items[i]
}

// ifExistsResult returns v if it is the result of ?if_exists on a missing value, and otherwise nil. That result may
// also be used as false.
func ifExistsResult(v *Value) *Value {
	if v.kind == kindEmpty && v.extra != nil {
		return v
	}

	return nil
}

// kindName is the word for v's kind in error messages.
func (v *Value) kindName() string {
	if v == nil {
		return "nothing"
	}

	return [...]string{
		"a string", "a number", "a boolean", "a list", "an object", "a date", "nothing", "a macro",
		"the result of ?matches", "a match", "an interpreted template",
	}[v.kind]
}
