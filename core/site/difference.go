package site

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/internal/redact"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/textdiff"
)

// Actions of a Difference.
const (
	Create = "create" // only the directory has the object
	Update = "update" // both have the object, with differences
	Delete = "delete" // only the server has the object
)

// Difference is an object that differs between the server and the directory.
type Difference struct {
	Action string
	Path   string
	Fields []Field // of an update

	local, server *Object
	isRebuild     bool // it destroys a machine that the same apply creates again
}

// Field is one difference in an object. It never contains a secret.
type Field struct {
	// See model.SiteField.
	Name           string
	Server, Folder any
	Diff           string

	// list is the list that differs, and item is the name of the item in it. For a file's content, list is contentPart,
	// and for a tree it is treePart. Both are empty for a field of the object's own document.
	list, item string
	extra      bool // only the server has it

	// texts has the server's and the site's version of a text file, for withLines.
	texts [][]byte
}

const contentPart = "content"

// maxDiffed is the size of two versions of a file, in bytes, up to which a difference shows their lines.
const maxDiffed = 1 << 20

// Title returns a human-readable name for the object, such as "host Dev/web1".
func (d *Difference) Title() string { return cmp.Or(d.local, d.server).Title() }

// Compare returns the differences between a local tree and the server's tree.
//
// The differences are in an order in which they can be applied: creations and updates first, then deletions in reverse
// order of creation. An object is only deleted if the local tree lists its collection completely.
func Compare(local, server *Tree) []Difference {
	return compareTrees(local, server, nil)
}

// compareTrees is like Compare, but returns nil when the request has ended. The caller must check the budget, which
// may be nil, before it uses the result.
func compareTrees(local, server *Tree, request *budget) []Difference {
	onServer := server.byPath()
	var out []Difference

	// usedFirst moves each role after the roles that its selector refers to, and each environment after its source.
	for _, o := range usedFirst(local.Objects) {
		if request != nil && request.ctx.Err() != nil {
			return nil
		}

		d := Difference{Action: Create, Path: o.home, local: o, server: onServer[o.home]}
		if d.server != nil {
			d.Action = Update
			d.Fields = diffObject(o, d.server)
		}

		if d.server == nil || len(d.Fields) > 0 {
			out = append(out, d)
		}
	}

	inLocal := local.byPath()
	deleted := map[*Object]bool{}
	var deletions []Difference
	for _, o := range usedFirst(server.Objects) {
		// The organization itself, which has no owner, is never deleted.
		if o.Owner == nil || inLocal[o.home] != nil {
			continue
		}

		deleted[o] = deleted[o.Owner] || local.complete[collection(o.Owner, o.Type)]
		if deleted[o] && !deleted[o.Owner] { // otherwise it is deleted with its owner
			deletions = append(deletions, Difference{Action: Delete, Path: o.home, server: o})
		}
	}

	slices.Reverse(deletions)
	return append(out, deletions...)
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

// OptionalFields are those for which false or 0 differs from no value.
var OptionalFields = sync.OnceValue(spec.OptionalFields)

// isSetOnOneSide reports whether only one of two values of an optional field is set.
func isSetOnOneSide(key string, a, b any) bool {
	return (a == nil) != (b == nil) && OptionalFields()[key]
}

// isOwnField reports whether a field is compared and sent as part of the object's own document.
func (o *Object) isOwnField(field string) bool {
	return !slices.Contains(o.Type.Computed, field) && !slices.Contains(serverFields(), field) && !o.embeds(field)
}

// embeds reports whether a field is a list whose items are compared and sent one by one.
func (o *Object) embeds(field string) bool {
	return (field == "settings" && o.Type.Settings) || ((field == "files" || field == "parameters") && o.Type.Files)
}

// diffObject returns the differences between the local and the server's version of one object: first in its document,
// then in its file contents and trees. Keys that the local document lacks are not compared.
func diffObject(local, server *Object) []Field {
	var out []Field
	for _, key := range local.Doc.Keys() {
		out = append(out, diffKey(local, server, key)...)
	}

	// Saving an object that has lost its owner, such as a deleted CI key, takes it over and starts it again. That is only
	// safe if a site declares it, because the server then replaces everything that the old owner has written.
	if server.ownerProblem != "" && !local.OnlyNamed {
		const takeover = "whoever applies this; fields that the site omits are reset"
		out = append(out, Field{Name: "owner", Server: server.ownerProblem, Folder: takeover})
	}

	for _, name := range slices.Sorted(maps.Keys(local.Contents)) {
		current := server.Contents[name]
		desired := local.Contents[name]
		if string(current) == string(desired) {
			continue
		}

		out = append(out, contentField(Field{Name: name, list: contentPart, item: name}, current, desired))
	}

	for _, name := range slices.Sorted(maps.Keys(local.Trees)) {
		out = append(out, diffTree(name, server.Trees[name], local.Trees[name])...)
	}

	return out
}

// diffKey returns the differences in one top-level key of an object's document. A list of settings, files or parameters
// yields one difference per item.
func diffKey(local, server *Object, key string) []Field {
	// plain strips details that the server adds, for example by reducing a driver to its class.
	current := server.plain(key)
	desired := local.plain(key)

	// Secrets are compared, but only their masks are displayed.
	displayed := current
	if server.unmasked != nil && archive.MaskedFields("", current) != nil {
		current = server.unmasked.Get(key)
	}

	if local.embeds(key) && desired != nil {
		return diffList(key, server, local)
	}

	// Labels are compared exactly. mergeLabels has completed the site's, and one named "version" is just a label.
	if key == "labels" && local.Type.Name == "host" {
		if equal(current, desired) || (current == nil && IsEmpty(desired)) {
			return nil
		}

		return []Field{newField(Field{Name: key}, current, desired)}
	}

	if key == appformat.Key && local.Type.Name == "application" {
		current = appformat.Name(server.Doc)
		desired = appformat.Name(local.Doc)
		displayed = current
	}

	// Fields that the server sets or computes cannot be applied, so they never differ.
	if !local.isOwnField(key) {
		return nil
	}

	// matches ignores the keys that its second argument lacks. Where the local value is complete, keys that only the
	// server has are differences too, so it is also called in reverse. For some optional fields, an empty value differs
	// from none, which isSetOnOneSide detects.
	isComplete := local.Whole || key == "waves"
	differs := !matches(current, desired) || isSetOnOneSide(key, current, desired) ||
		(isComplete && !declaresAll(desired, current, displayed)) || local.membershipsDiffer(key, current, desired)

	// A step without options is an empty object, and matches can't tell one of those from another.
	if IsWorkflow(local.Type) && key == "steps" && !IsEmpty(desired) {
		differs = !equal(current, desired)
	}

	if !differs {
		return nil
	}

	return []Field{newField(Field{Name: key}, local.withoutSecrets(key, displayed), local.withoutSecrets(key, desired))}
}

// declaresAll reports whether a site's value has everything in the server's value. masked is the server's value with
// masks for its secrets, which the site may have in their place.
func declaresAll(desired, current, masked any) bool {
	hasSameMasks := slices.Equal(archive.MaskedFields("", desired), archive.MaskedFields("", masked))
	return matches(desired, current) || (hasSameMasks && matches(desired, masked))
}

// membershipsDiffer reports whether a field of the object lists the users or groups of an application, and only
// one of its two values manages the memberships of one of them.
func (o *Object) membershipsDiffer(key string, current, desired any) bool {
	isExact := o.Type.Name == "application" && !appformat.BehaviorOf(o.Doc).IgnoresEmptyGroups
	return isExact && (key == "users" || key == "groups") &&
		!slices.Equal(declaredMemberships(current), declaredMemberships(desired))
}

// declaredMemberships reports for each of an application's users or groups whether it has a list of groups or members.
// An empty list removes all memberships, so it differs from none.
func declaredMemberships(accounts any) (declared []bool) {
	list, _ := accounts.([]any)
	for _, account := range list {
		declared = append(declared, FieldOf(account, "groups") != nil || FieldOf(account, "members") != nil)
	}

	return declared
}

// contentField returns the difference between two contents, with their sizes.
func contentField(f Field, server, local []byte) Field {
	f.Name += " content"
	if len(server)+len(local) <= maxDiffed && utf8.Valid(server) && utf8.Valid(local) {
		f.texts = [][]byte{server, local}
	}

	return newField(f, len(server), len(local))
}

// withLines returns the difference of a text file with its lines instead of its sizes.
func (f Field) withLines() Field {
	server := resourcetype.HideCiphertexts(f.texts[0])
	local := resourcetype.HideCiphertexts(f.texts[1])
	return newField(Field{Name: f.Name}, string(server), string(local))
}

// newField adds the values to a difference.
func newField(f Field, server, local any) Field {
	a, okA := server.(string)
	b, okB := local.(string)
	if !okA || !okB || !strings.Contains(a+b, "\n") {
		f.Server = server
		f.Folder = local
		return f
	}

	var err error
	if f.Diff, err = textdiff.Unified("server", "site", a, b); err != nil {
		f.Diff = "not shown: " + err.Error()
	}

	return f
}

// plain returns a field as it is compared: a platform's driver is reduced to its class, and trees have no "include".
func (o *Object) plain(key string) any {
	v := o.Doc.Get(key)
	if o.Type.Name == "platform" && key == "driver" {
		return FieldOf(v, "className")
	}

	if trees, ok := v.([]any); ok && o.Type.Name == "application" && key == "trees" {
		return withoutIncludes(trees)
	}

	return v
}

// diffList compares one list ("settings", "files" or "parameters") of the server's document with the same list of the
// local object o, matching items by name.
//
// An item that only the server has is normally marked as extra, so it is deleted only if the site owns it. If o
// describes the list completely, such an item is an ordinary difference, and so is a different order.
func diffList(list string, current, o *Object) []Field {
	var out []Field
	server := current.Doc
	local := o.Doc
	isComplete := o.Whole && list != "settings"
	serverItems := Items(server, list)
	unmaskedItems := Items(cmp.Or(current.unmasked, server), list)
	localItems := Items(local, list)
	for _, name := range ItemNames(local, list) {
		serverItem := unmaskedItems[name]
		localItem := localItems[name]
		f := Field{Name: list + "/" + name, list: list, item: name}
		if list == "settings" {
			localItem = WithoutServerValues(localItem)
		} else if localItem.Get("value") == archive.Mask { // the site keeps the stored default
			serverItem = serverItems[name]
		}

		switch {
		case list == "settings" && isAlreadyGenerated(serverItem, localItem):
			// A secret is generated only once.
		case serverItem == nil:
			out = append(out, newField(f, nil, withoutSecrets(localItem)))
		// matches ignores the fields that its second argument lacks, so a complete item is compared in both directions. A
		// setting also differs if its value now comes from another source, such as a link.
		case !matches(serverItem, localItem), isComplete && !matches(localItem, serverItem),
			list == "settings" && !sameSource(serverItem, localItem):
			masked := serverItems[name]
			out = append(out, newField(f, displayedBeside(masked, localItem), displayedBeside(localItem, masked)))
		}
	}

	for _, name := range ItemNames(server, list) {
		if localItems[name] == nil {
			out = append(out, Field{
				Name:   list + "/" + name,
				Server: withoutSecrets(serverItems[name]),
				list:   list,
				item:   name,
				extra:  !isComplete,
			})
		}
	}

	if isComplete && out == nil && !slices.Equal(ItemNames(server, list), ItemNames(local, list)) {
		out = append(out, Field{Name: "order of " + list, Server: ItemNames(server, list), Folder: ItemNames(local, list)})
	}

	return out
}

// displayedBeside is withoutSecrets for one of two versions of a setting or parameter. It also masks the value if only
// the other version is secret, because both may have the same value.
func displayedBeside(item, other *ordered.Object) any {
	isOtherSecret := isSecret(other) || holdsSecret(other) || !IsEmpty(other.Get("sealed"))
	_, isReference := ReferencedKey(item.Get("value"))
	if isOtherSecret && item.Get("value") != nil && !isReference && !haveOnlyReferences(item, other) {
		item = item.Clone()
		item.SetValueForKey("value", archive.Mask)
	}

	return withoutSecrets(item)
}

// haveOnlyReferences reports whether two versions of a setting both have references wherever other has secrets.
func haveOnlyReferences(item, other *ordered.Object) bool {
	marked := item.Clone()
	marked.SetValueForKey("schema", other.Get("schema"))
	return HasOnlyReferences(other) && HasOnlyReferences(marked)
}

// sameSource reports whether two settings get their values in the same way: directly, as an addition, or from a link,
// a property, a host selector or a sealed secret.
func sameSource(a, b *ordered.Object) bool {
	fields := []string{"add", "link", "property", "hosts", "publicKey", "sealed"}
	return !slices.ContainsFunc(fields, func(key string) bool {
		return IsEmpty(a.Get(key)) != IsEmpty(b.Get(key))
	})
}

// WithoutServerValues returns a copy of a setting without the fields that the server fills in, which an export also
// contains.
func WithoutServerValues(s *ordered.Object) *ordered.Object {
	s = s.Clone()
	s.RemoveValueForKey("generated")
	s.RemoveValueForKey("problem")
	if s.Get("add") == false {
		s.RemoveValueForKey("add")
	}

	if !IsEmpty(s.Get("hosts")) {
		s.RemoveValueForKey("value")
	}

	return s
}

// isSecret reports whether a setting or parameter is secret.
func isSecret(item *ordered.Object) bool {
	return FieldOf(item.Get("schema"), "secret") == true || FieldOf(item.Get("schema"), "password") == true
}

// isUnknownSecret reports whether a setting is a secret without its value.
func isUnknownSecret(setting *ordered.Object) bool {
	v, ok := setting.ValueForKey("value")
	return v == archive.Mask ||
		(isSecret(setting) && !ok && IsEmpty(setting.Get("generate")) && sameSource(setting, ordered.New()))
}

// withoutSecrets returns a copy of v that is safe to display: secrets are masked, and fields that the server sets are
// removed. Simple settings are shortened to their value.
func withoutSecrets(v any) any {
	switch v := v.(type) {
	case []any:
		out := make([]any, len(v))
		for i := range v {
			out[i] = withoutSecrets(v[i])
		}

		return out
	case *ordered.Object:
		if short, ok := shortSetting(v); ok {
			return short
		}

		return maskFields(v)
	}

	return v
}

// shortSetting returns the single value that displays a setting, masked if it is secret. It returns false if v is not a
// setting, or is a setting that needs all its fields shown, such as a link.
func shortSetting(v *ordered.Object) (any, bool) {
	if !v.Has("key") {
		return nil, false
	}

	if publicKey := v.Get("publicKey"); !IsEmpty(publicKey) {
		return fmt.Sprintf("%s {select: %v, publicKey: %v}", TagHosts, v.Get("hosts"), publicKey), true
	}

	if hosts, ok := v.Get("hosts").(string); ok {
		return TagHosts + " " + hosts, true
	}

	if sealed, ok := v.Get("sealed").(string); ok {
		// The last characters are enough to tell two sealed values apart.
		return TagSealed + " ..." + sealed[max(len(sealed)-8, 0):], true
	}

	value, ok := v.ValueForKey("value")
	isParameter := v.Has("name")
	if length := v.Get("generate"); length != nil && len(v.Keys()) == 2 {
		return fmt.Sprint(TagGenerate, " ", length), true
	}

	if !ok || isParameter || v.Get("link") != nil || v.Get("property") != nil {
		return nil, false
	}

	if key, isReference := ReferencedKey(value); isReference {
		return TagRef + " " + key, true
	}

	if (isSecret(v) || holdsSecret(v)) && !HasOnlyReferences(v) {
		value = archive.Mask
	}

	if v.Get("add") == true {
		return TagAdd + " " + string(model.ToJSON(value)), true
	}

	return value, true
}

// HasOnlyReferences reports whether a setting has references, and nothing else that its schema marks as secret.
func HasOnlyReferences(setting *ordered.Object) bool {
	value := model.ToJSON(setting.Get("value"))
	keys, _ := model.ReferencedKeys(value)
	return len(keys) > 0 && !model.ParseSecrecy(model.ToJSON(setting.Get("schema"))).HasLiteralSecret(value)
}

// maskFields is withoutSecrets for an object that is displayed with all its fields.
func maskFields(v *ordered.Object) *ordered.Object {
	out := ordered.New()
	for _, key := range v.Keys() {
		item := v.Get(key)
		switch {
		case isServerField(key, item):
			continue
		case !IsEmpty(item) && isSecretField(v, key):
			out.SetValueForKey(key, archive.Mask)
		default:
			out.SetValueForKey(key, withoutSecrets(item))
		}
	}

	return out
}

// isSecretField reports whether the given field of v holds a secret.
func isSecretField(v *ordered.Object, key string) bool {
	if key == "value" {
		return isSecret(v) || holdsSecret(v) || isSecretPair(v)
	}

	return isCredential(key, v.Get(key))
}

// withoutSecrets returns a field's value without secrets.
func (o *Object) withoutSecrets(key string, v any) any {
	if address, ok := v.(string); ok && key == "endpoint" {
		return redact.URLPasswords(address, archive.Mask)
	}

	if !slices.Contains(o.Type.Secrets(), key) && !isCredential(key, v) {
		return withoutSecrets(v)
	}

	if IsEmpty(v) {
		return nil
	}

	return archive.Mask
}

// isCredential reports whether a field is secret in any object. A boolean is a mark, not a secret.
func isCredential(name string, value any) bool {
	_, isMark := value.(bool)
	return !isMark && redact.IsSecretField(name)
}

// isSecretPair reports whether an object is a header or parameter of a webhook with a secret value.
func isSecretPair(v *ordered.Object) bool {
	name, _ := v.Get("name").(string)
	marked, pair := v.Get("secret").(bool)
	return pair && model.Pair{Name: name, Secret: marked}.Hidden()
}

// matches reports whether the server's value satisfies the local value. The comparison is loose: fields that the local
// value lacks are ignored, and null, false, 0 and empty values are all equal. A local mask matches anything, because
// the secret behind it is unknown. See fieldMatches for the fields that are compared exactly.
func matches(server, local any) bool {
	switch local := local.(type) {
	case *ordered.Object:
		if server, ok := server.(*ordered.Object); ok {
			return objectMatches(server, local)
		}
	case []any:
		if server, ok := server.([]any); ok {
			return slices.EqualFunc(server, local, matches)
		}
	}

	return local == archive.Mask || (IsEmpty(local) && IsEmpty(server)) || equal(server, local)
}

// objectMatches is matches for two objects.
func objectMatches(server, local *ordered.Object) bool {
	// An entry of an application's "resources" is compared exactly, including the keys that only the server has.
	keys := local.Keys()
	isResource := local.Has("collection")
	if isResource {
		keys = slices.Concat(keys, server.Keys())
	}

	for _, key := range keys {
		if !fieldMatches(key, server.Get(key), local.Get(key), isResource) {
			return false
		}
	}

	return true
}

// fieldMatches is matches for one field of an object. The comparison is exact if exact is set, and for fields in which
// an empty value has a meaning, such as the value of a setting.
func fieldMatches(key string, server, local any, exact bool) bool {
	switch {
	case key == "risky":
		// Both true and {} mean "risky, with the default options".
		isShorthand := (server == true && equal(local, ordered.New())) || (local == true && equal(server, ordered.New()))
		return isShorthand || equal(server, local)
	case exact, key == "when", key == "each":
		return equal(server, local)
	case isServerField(key, local) && isServerField(key, server):
		return true
	case isSetOnOneSide(key, server, local):
		return false
	case key == "value" || key == "schema":
		return local == archive.Mask || equal(server, local)
	}

	return matches(server, local)
}

// equal reports whether two decoded JSON values are the same. Numbers are compared by value, so 1 equals 1.0, and the
// order of an object's keys does not matter.
func equal(a, b any) bool {
	switch a := a.(type) {
	case json.Number:
		b, ok := b.(json.Number)

		// The time for parsing a number grows with the square of its length.
		const maxDigits = 1000
		if !ok || a == b || len(a)+len(b) > maxDigits {
			return a == b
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

// isAlreadyGenerated reports whether the local setting asks for a generated secret that the server already has. server
// may be nil.
func isAlreadyGenerated(server, local *ordered.Object) bool {
	if server == nil || IsEmpty(local.Get("generate")) || local.Has("value") {
		return false
	}

	return isSecret(server) && sameSource(server, local) && !HasOnlyReferences(server)
}
