package sitedir

import (
	"encoding/json"
	"maps"
	"math/big"
	"path"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/aymanbagabas/go-udiff"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// Actions of a Difference.
const (
	Create = "create" // only the folder has the object
	Update = "update" // both have the object, with differences
	Delete = "delete" // only the server has the object
)

// Difference is an object that differs between the server and the folder.
type Difference struct {
	Action string  `json:"action"`
	Kind   string  `json:"kind"`
	Path   string  `json:"path"`
	Fields []Field `json:"fields,omitempty"` // of an update

	local, server *Object
	all           []*Object // of the server, also outside of the compared part
}

// Field is one difference in an object. It never contains a secret.
type Field struct {
	Name   string `json:"field"` // "description", "settings/port", "files/nginx.conf content"
	Server any    `json:"server,omitempty"`
	Folder any    `json:"folder,omitempty"`
	Diff   string `json:"diff,omitempty"` // for texts of several lines: a diff from the server's to the folder's

	list, item string // a list and the name of an item; or contentPart and the name of the content
	extra      bool   // only the server has it
}

const contentPart = "content"

// Title returns the object's name for people, like "host Dev/web1".
func (d *Difference) Title() string {
	if d.local != nil {
		return d.local.Title()
	}

	return d.server.Title()
}

// Extra reports whether the difference is only that the server has more, so that applying it means deleting.
func (d *Difference) Extra() bool {
	return d.Action == Delete ||
		(d.Action == Update && !slices.ContainsFunc(d.Fields, func(f Field) bool { return !f.extra }))
}

// Compare compares a folder with a server; server is nil if the organization does not exist. The differences are in the
// order in which they can be applied: first creations and updates, then deletions, innermost first.
func Compare(local, server *Tree) []Difference {
	have := map[string]*Object{}
	if server != nil {
		have = server.byPath()
	}

	var out []Difference
	for _, o := range usedFirst(local.Objects) {
		d := Difference{Action: Create, Kind: o.Type.Title, Path: o.home, local: o, server: have[o.home]}
		if d.server != nil {
			d.Action = Update
			d.Fields = fields(o, d.server)
		}

		if d.server == nil || len(d.Fields) > 0 {
			out = append(out, d)
		}
	}

	if server == nil {
		return out
	}

	want := local.byPath()
	deleted := map[*Object]bool{}
	var last []Difference
	for _, o := range usedFirst(server.Objects) {
		if o.owner == nil || want[o.home] != nil {
			continue
		}

		deleted[o] = deleted[o.owner] || local.complete[collection(o.owner, o.Type)]
		if deleted[o] && !deleted[o.owner] { // otherwise it is deleted with its owner
			last = append(last, Difference{
				Action: Delete,
				Kind:   o.Type.Title,
				Path:   o.home,
				server: o,
				all:    server.all().Objects,
			})
		}
	}

	slices.Reverse(last)
	return append(out, last...)
}

// serverFields are set only by the server, in any document.
func serverFields() []string {
	return []string{
		"uuid", "version", "organization", "canonicalName", "created", "creator", "canPull",
		"canPush", "publishedAs", "purchasedAs", "locked",
		"nextRun", "lastRun", "lastError", "lastRollout", "lastResult",
	}
}

// isServerField reports whether the server sets a field of an item. The version of a package is a string, and is not
// such a field.
func isServerField(key string, value any) bool {
	_, text := value.(string)
	return slices.Contains(serverFields(), key) && !(key == "version" && text)
}

// optionalFields are those for which false or 0 differs from no value.
var optionalFields = sync.OnceValue(spec.OptionalFields)

// isSetOnOneSide reports whether only one of two values of an optional field is set.
func isSetOnOneSide(key string, a, b any) bool {
	return (a == nil) != (b == nil) && optionalFields()[key]
}

// sent reports whether a field is compared and sent as a whole.
func (o *Object) sent(field string) bool {
	return !slices.Contains(o.Type.Computed, field) && !slices.Contains(serverFields(), field) && !o.embeds(field)
}

// embeds reports whether a field is a list whose items are compared and sent one by one.
func (o *Object) embeds(field string) bool {
	return (field == "settings" && o.Type.Settings) || ((field == "files" || field == "parameters") && o.Type.Files)
}

// fields returns the differences of one object.
func fields(local, server *Object) []Field {
	var out []Field
	for _, key := range local.Doc.Keys() {
		a := server.plain(key)
		b := local.plain(key)
		if local.whole && isProcedure(local.Type) {
			a = rewrite(key, a, withoutRanks)
		}

		switch {
		case local.embeds(key) && b != nil:
			out = append(out, itemFields(key, server.Doc, local)...)
		case key == "labels" && local.Type.Name == "host": // replaced as a whole, and no key has a special meaning
			if !equal(a, b) && (a != nil || !isEmpty(b)) {
				out = append(out, newField(Field{Name: key}, a, b))
			}
		case local.sent(key) &&
			(!matches(a, b) || isSetOnOneSide(key, a, b) || ((local.whole || key == "waves") && !matches(b, a))):
			shownA := local.withoutSecrets(key, a)
			shownB := local.withoutSecrets(key, b)
			out = append(out, newField(Field{Name: key}, shownA, shownB))
		}
	}

	for _, name := range slices.Sorted(maps.Keys(local.Contents)) {
		a := server.Contents[name]
		b := local.Contents[name]
		if !isContent(name) || string(a) == string(b) {
			continue
		}

		out = append(out, contentField(Field{Name: name, list: contentPart, item: name}, a, b))
	}

	for _, name := range slices.Sorted(maps.Keys(local.trees)) {
		out = append(out, treeFields(name, server.trees[name], local.trees[name])...)
	}

	return out
}

// contentField adds two contents to a difference, or their sizes if they are binary.
func contentField(f Field, server, folder []byte) Field {
	f.Name += " content"
	if utf8.Valid(server) && utf8.Valid(folder) {
		return newField(f, string(server), string(folder))
	}

	return newField(f, len(server), len(folder))
}

// isContent reports whether a file of an object can be uploaded separately.
func isContent(name string) bool {
	return name == archive.PictureFile || path.Dir(name) == archive.FilesFolder
}

// newField adds the values to a difference.
func newField(f Field, server, folder any) Field {
	a, okA := server.(string)
	b, okB := folder.(string)
	if okA && okB && strings.Contains(a+b, "\n") {
		f.Diff = udiff.Unified("server", "folder", a, b)
	} else {
		f.Server = server
		f.Folder = folder
	}

	return f
}

// plain returns a field without what the server adds: the host groups of an orchestration or a pipeline are reduced to
// names, and a driver to its class.
func (o *Object) plain(key string) any {
	v := o.Doc.Get(key)
	switch {
	case o.Type.Name == "platform" && key == "driver":
		return field(v, "className")
	case isProcedure(o.Type):
		return rewrite(key, v, groupsAsNames)
	}

	return v
}

// itemFields compares the items of a list.
func itemFields(list string, server *ordered.Object, o *Object) []Field {
	var out []Field
	local := o.Doc
	whole := o.whole && list != "settings"
	old := items(server, list)
	is := items(local, list)
	for _, name := range order(local, list) {
		a := old[name]
		b := is[name]
		f := Field{Name: list + "/" + name, list: list, item: name}
		if list == "settings" {
			b = statedSetting(b)
		}

		switch {
		case list == "settings" && a == nil && isUnknownSecret(b):
		case list == "settings" && a != nil && !isEmpty(b.Get("generate")) &&
			!b.Has("value") && isSecret(a) && sameSource(a, b):
			// It is generated once.
		case a == nil:
			out = append(out, newField(f, nil, withoutSecrets(b)))
		case !matches(a, b), whole && !matches(b, a), list == "settings" && o.source != "" && !sameSource(a, b):
			out = append(out, newField(f, withoutSecrets(a), withoutSecrets(b)))
		}
	}

	for _, name := range order(server, list) {
		if is[name] == nil {
			out = append(out, Field{
				Name:   list + "/" + name,
				Server: withoutSecrets(old[name]),
				list:   list,
				item:   name,
				extra:  !whole,
			})
		}
	}

	if whole && out == nil && !slices.Equal(order(server, list), order(local, list)) {
		out = append(out, Field{Name: "order of " + list, Server: order(server, list), Folder: order(local, list)})
	}

	return out
}

// sameSource reports whether two settings get their values in the same way.
func sameSource(a, b *ordered.Object) bool {
	return !slices.ContainsFunc([]string{"link", "property", "hosts", "sealed"}, func(key string) bool {
		return isEmpty(a.Get(key)) != isEmpty(b.Get(key))
	})
}

// statedSetting returns a setting without what the server supplies. An export has that, too.
func statedSetting(s *ordered.Object) *ordered.Object {
	s = s.Clone()
	s.RemoveValueForKey("generated")
	s.RemoveValueForKey("problem")
	if !isEmpty(s.Get("hosts")) {
		s.RemoveValueForKey("value")
	}

	return s
}

// isSecret reports whether a setting or parameter is secret.
func isSecret(item *ordered.Object) bool {
	return field(item.Get("schema"), "secret") == true || field(item.Get("schema"), "password") == true
}

// isUnknownSecret reports whether a setting is a secret without its value.
func isUnknownSecret(setting *ordered.Object) bool {
	v, ok := setting.ValueForKey("value")
	return v == archive.Mask ||
		(isSecret(setting) && !ok && isEmpty(setting.Get("generate")) && sameSource(setting, ordered.New()))
}

// withoutSecrets returns a value without secrets and without fields that the server sets. A plain setting becomes its
// value.
func withoutSecrets(v any) any {
	switch v := v.(type) {
	case []any:
		out := make([]any, len(v))
		for i := range v {
			out[i] = withoutSecrets(v[i])
		}

		return out
	case *ordered.Object:
		if hosts, ok := v.Get("hosts").(string); ok && v.Has("key") {
			return tagHosts + " " + hosts
		}

		if sealed, ok := v.Get("sealed").(string); ok && v.Has("key") { // its end differs for each value
			return tagSealed + " ..." + sealed[max(len(sealed)-8, 0):]
		}

		value, ok := v.ValueForKey("value")
		if ok && v.Has("key") && !v.Has("name") && v.Get("link") == nil && v.Get("property") == nil {
			if isSecret(v) || holdsSecret(v) {
				return archive.Mask
			}

			return value
		}

		out := ordered.New()
		for _, key := range v.Keys() {
			switch item := v.Get(key); {
			case isServerField(key, item):
			case !isEmpty(item) && (isCredential(key) || (key == "value" && (isSecret(v) || holdsSecret(v) || hiddenPair(v)))):
				out.SetValueForKey(key, archive.Mask)
			default:
				out.SetValueForKey(key, withoutSecrets(item))
			}
		}

		return out
	}

	return v
}

// withoutSecrets returns a field's value without secrets.
func (o *Object) withoutSecrets(key string, v any) any {
	if !slices.Contains(o.Type.Secrets, key) && !isCredential(key) {
		return withoutSecrets(v)
	}

	if isEmpty(v) {
		return nil
	}

	return archive.Mask
}

// isCredential reports whether a field is secret in any object.
func isCredential(name string) bool {
	return slices.Contains([]string{"token", "password", "secretKey", "signingSecret"}, name)
}

// hiddenPair reports whether an object is a header or parameter of a webhook with a secret value.
func hiddenPair(v *ordered.Object) bool {
	name, _ := v.Get("name").(string)
	marked, pair := v.Get("secret").(bool)
	return pair && model.Pair{Name: name, Secret: marked}.Hidden()
}

// matches reports whether the server's value equals the folder's. Fields that the folder does not have are ignored, and
// null, false, 0 and empty values are equal. Values and schemas of settings and parameters are compared exactly, and so
// are the entries of "resources". Masked values are unknown, so they are always equal.
func matches(server, local any) bool {
	switch b := local.(type) {
	case *ordered.Object:
		a, ok := server.(*ordered.Object)
		if !ok {
			break
		}

		keys := b.Keys()
		isEntry := b.Has("collection")
		if isEntry {
			keys = slices.Concat(keys, a.Keys())
		}

		return !slices.ContainsFunc(keys, func(key string) bool {
			old := a.Get(key)
			is := b.Get(key)
			switch {
			case key == "risky" && ((old == true && equal(is, ordered.New())) || (is == true && equal(old, ordered.New()))):
				return false
			case isEntry, key == "risky", key == "when", key == "each":
				return !equal(old, is)
			case isServerField(key, is) && isServerField(key, old):
				return false
			case isSetOnOneSide(key, old, is):
				return true
			case key == "value" || key == "schema":
				return old != archive.Mask && is != archive.Mask && !equal(old, is)
			}

			return !matches(old, is)
		})
	case []any:
		if a, ok := server.([]any); ok {
			return slices.EqualFunc(a, b, matches)
		}
	}

	return local == archive.Mask || (isEmpty(local) && isEmpty(server)) || equal(server, local)
}

func isEmpty(v any) bool {
	switch v := v.(type) {
	case json.Number:
		return equal(v, json.Number("0"))
	case []any:
		return len(v) == 0
	case *ordered.Object:
		return len(v.Keys()) == 0
	}

	return v == nil || v == "" || v == false
}

// equal compares values exactly: numbers by value, objects regardless of the order of keys.
func equal(a, b any) bool {
	switch a := a.(type) {
	case json.Number:
		b, ok := b.(json.Number)
		if !ok || a == b {
			return ok
		}

		fa, _, errA := big.ParseFloat(a.String(), 10, 512, big.ToNearestEven)
		fb, _, errB := big.ParseFloat(b.String(), 10, 512, big.ToNearestEven)
		return errA == nil && errB == nil && !fa.IsInf() && fa.Cmp(fb) == 0
	case []any:
		b, ok := b.([]any)
		return ok && slices.EqualFunc(a, b, equal)
	case *ordered.Object:
		b, ok := b.(*ordered.Object)
		return ok && len(a.Keys()) == len(b.Keys()) && !slices.ContainsFunc(a.Keys(), func(k string) bool {
			return !b.Has(k) || !equal(a.Get(k), b.Get(k))
		})
	}

	switch b.(type) {
	case []any, *ordered.Object:
		return false
	}

	return a == b
}

// field returns a field of v; nil if v is not an object.
func field(v any, key string) any {
	if o, ok := v.(*ordered.Object); ok {
		return o.Get(key)
	}

	return nil
}

// idOf returns the field that identifies the items of a list.
func idOf(list string) string {
	if list == "settings" {
		return "key"
	}

	return "name"
}

// items returns the items of a list by name.
func items(doc *ordered.Object, list string) map[string]*ordered.Object {
	out := map[string]*ordered.Object{}
	all, _ := doc.Get(list).([]any)
	for _, item := range all {
		if name, ok := field(item, idOf(list)).(string); ok {
			out[name] = item.(*ordered.Object)
		}
	}

	return out
}

// order returns the names of the items of a list in order.
func order(doc *ordered.Object, list string) []string {
	var out []string
	all, _ := doc.Get(list).([]any)
	for _, item := range all {
		if name, ok := field(item, idOf(list)).(string); ok {
			out = append(out, name)
		}
	}

	return out
}
