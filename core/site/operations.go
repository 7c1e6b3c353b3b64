package site

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/state"
)

// Operation names an endpoint of the API with its arguments. A site reads and writes through the endpoints, so that it
// needs the same permissions and passes the same checks as single requests.
type Operation struct {
	Route  string
	Level  string            // the type of the object, for a route that several types share
	Params map[string]string // the parameters in the route's path
	Flag   string            // a query parameter that is true, or ""
	Body   []byte

	// These take the place of an uploaded body.
	Files map[string][]byte `json:"-"` // by name
	Tree  *filetree.Tree    `json:"-"` // Body has its entries, which identify it for a plan's ID

	MayErase  bool // a provisioning may install a physical server
	FreesHost bool // a destruction takes the machine from its host immediately

	object  *Object
	creates bool // the result is the object's document
	// restores has the earlier values of the secrets that it writes, by key.
	restores map[string]*model.FormerSecretRow
}

// Digest identifies what operations write. It encodes one at a time, because many can share one large content.
func Digest(ops []Operation) string {
	var digests []string
	for _, op := range ops {
		files := map[string]string{}
		for name, content := range op.Files {
			files[name] = state.Digest(content)
		}

		removed := map[string]time.Time{}
		for key, former := range op.restores {
			removed[key] = former.Removed
		}

		digests = append(digests, state.Digest(model.ToJSON([]any{op, files, removed})))
	}

	return state.Digest(model.ToJSON(digests))
}

// op returns an operation on the object.
func (o *Object) op(route string) Operation {
	op := Operation{Route: route, Params: map[string]string{}, object: o}
	switch word, _, _ := strings.Cut(route, "."); {
	case word == "settings" && o.Type.Name == "hostgroup":
		op.Route = "hostgroups." + route
	case slices.Contains([]string{"settings", "files", "parameters", "thumb"}, word):
		op.Level = o.Type.Name
	}

	for at := o; at != nil; at = at.Owner {
		op.Params[at.Type.Param] = at.Name
	}

	return op
}

// itemOp returns an operation on one of the object's settings, files, parameters or trees.
func (o *Object) itemOp(list, verb, item string) Operation {
	op := o.op(list + "." + verb)
	op.Params[map[string]string{"settings": "key", "files": "file", "parameters": "param", "trees": "tree"}[list]] = item
	return op
}

func (op Operation) withFlag(name string) Operation {
	op.Flag = name
	return op
}

func (op Operation) withBody(doc any) Operation {
	op.Body = model.ToJSON(doc)
	return op
}

// withTitle prefixes the first message of a *model.Error, and returns other errors unchanged.
func withTitle(title string, err error) error {
	var e *model.Error
	if !errors.As(err, &e) || len(e.Messages) == 0 {
		return err
	}

	out := *e
	out.Messages = append([]string{fmt.Sprintf("%.300s: %s", title, e.Messages[0])}, e.Messages[1:]...)
	return &out
}

// Operations returns the operations that apply the differences, in order. The ones that provision hosts are separate,
// because they must follow the delivery of the edits. It returns a TooLarge error if they take too much memory.
func (c *Comparison) Operations() (edits, provisions []Operation, err error) {
	var renames, applications []Operation
	for _, d := range c.differences {
		if d.local != nil {
			if err := c.budget.spendOnWrite(d.local); err != nil {
				return nil, nil, err
			}
		}

		if d.renames() {
			old := d.server.beforeRename
			renames = append(renames, old.op(old.Type.Route+".update").withBody(map[string]string{"name": d.local.Name}))
			d.Fields = d.Fields[1:]
		}

		switch {
		case d.machine() != nil && d.Action == Create:
			provisions = append(provisions, c.machineOperation(d))
		case d.machine() != nil:
			edits = append(edits, c.machineOperation(d))
		case d.Action == Delete:
			edits = append(edits, d.server.deletion(c.owned)...)
		case d.local.Type.Name == "application":
			applications = append(applications, d.operations()...)
		default:
			edits = append(edits, d.operations()...)
		}
	}

	c.addRestorations(edits)

	// Everything else uses the new names, and settings are checked against the applications' new parameters.
	return slices.Concat(renames, applications, edits), provisions, nil
}

// deletion returns the operations that delete a server's object. owned is what the site owns.
func (o *Object) deletion(owned set) (ops []Operation) {
	// An installation stays if a role assigns its application, but must not keep the site's settings.
	settings := Items(o.Doc, "settings")
	for _, key := range ItemNames(o.Doc, "settings") {
		if o.Type.Name == "context" && owned[idIn(settings[key])] {
			ops = append(ops, o.itemOp("settings", "delete", key))
		}
	}

	return append(ops, o.op(o.Type.Route+".delete"))
}

// operations returns the operations that create or update an object. Its contents come last, because a tree may reuse
// the paths of deleted files.
func (d *Difference) operations() (ops []Operation) {
	o := d.local
	switch {
	case d.Action == Create || d.replacesObject():
		ops = append(ops, o.creation())
	case o.Whole && o.Type.Files && len(d.Fields) > 0:
		ops = append(ops, o.op(o.Type.Route+".update").withFlag("parts").withBody(o.WithInlineContents(o.Doc)))
	default:
		ops = d.updates()
	}

	return append(ops, d.uploads()...)
}

// creation returns the operation that creates an object with its settings, parameters and file definitions.
func (o *Object) creation() Operation {
	op := o.op(o.Type.Route + ".create").withBody(o.WithInlineContents(o.ownDoc(true)))
	op.creates = true
	delete(op.Params, o.Type.Param) // the path ends with the collection
	if o.Type.Single {
		op.Route = o.Type.Route + ".set"
	}

	if o.UsesDefaults {
		op.Flag = "default"
	}

	return op
}

// ownDoc returns the object's document without the fields that the server sets. Unless it is for a new object, it also
// lacks the lists whose items have operations of their own.
func (o *Object) ownDoc(isNew bool) *ordered.Object {
	doc := ordered.New()
	for _, key := range o.Doc.Keys() {
		if o.isOwnField(key) || (isNew && (key == o.Type.NameField || o.embeds(key))) {
			doc.SetValueForKey(key, o.Doc.Get(key))
		}
	}

	return doc
}

// updates returns the operations that change an object part by part. Files and parameters are written before the
// document that may refer to them, and deleted after it.
func (d *Difference) updates() (ops []Operation) {
	o := d.local
	lists := map[string]map[string]*ordered.Object{}
	for _, list := range []string{"settings", "files", "parameters"} {
		lists[list] = Items(o.Doc, list)
	}

	stored := Items(d.server.Doc, "settings")
	var settings []any
	var deletions []Operation
	for _, f := range d.Fields {
		switch item := lists[f.list][f.item]; {
		case f.extra:
			deletions = append(deletions, o.itemOp(f.list, "delete", f.item))
		case item == nil: // a file's content, or a field of the document
		case f.list == "settings":
			settings = append(settings, settingBody(item, stored[f.item]))
		case f.Server == nil:
			ops = append(ops, o.op(f.list+".create").withBody(item))
		default:
			ops = append(ops, o.itemOp(f.list, "update", f.item).withBody(item))
		}
	}

	if slices.ContainsFunc(d.Fields, func(f Field) bool { return f.list == "" }) {
		ops = append(ops, o.op(o.Type.Route+".update").withBody(o.ownDoc(false)))
	}

	if len(settings) > 0 {
		body := map[string]any{"newOrUpdatedSettings": settings}
		ops = append(ops, o.op("settings.bulk").withFlag("no_delete").withBody(body))
	}

	return append(ops, deletions...)
}

// settingBody returns a setting in the form in which it is written. A mask keeps the stored secret. stored is the
// server's version of the setting, or nil.
func settingBody(setting, stored *ordered.Object) *ordered.Object {
	// The server keeps an addition unless the request says otherwise.
	if stored != nil && stored.Get("add") == true && setting.Get("add") != true {
		setting = setting.Clone()
		setting.SetValueForKey("add", false)
	}

	if isUnknownSecret(setting) {
		setting = setting.Clone()
		setting.SetValueForKey("value", archive.Mask)
	}

	return setting
}

// uploads returns the operations that store the new or changed contents that are not part of the object's document.
func (d *Difference) uploads() (ops []Operation) {
	o := d.local
	differs := map[[2]string]bool{}
	for _, f := range d.Fields {
		differs[[2]string{f.list, f.item}] = true
	}

	isNeeded := func(list, item string) bool { return d.Action == Create || differs[[2]string{list, item}] }
	files := o.op("files.content.set")
	files.Files = map[string][]byte{}
	for name, content := range o.Contents {
		switch {
		case !isNeeded(contentPart, name) || o.IsInline(name):
		case name == archive.PictureFile:
			picture := o.op("thumb.set")
			picture.Body = content
			ops = append(ops, picture)
		default:
			files.Files[path.Base(name)] = content
		}
	}

	if len(files.Files) > 0 {
		ops = append(ops, files)
	}

	for _, name := range slices.Sorted(maps.Keys(o.Trees)) {
		if isNeeded(treePart, name) {
			tree := o.itemOp("trees", "content.set", name).withBody(o.Trees[name].Entries)
			tree.Tree = o.Trees[name]
			ops = append(ops, tree)
		}
	}

	return ops
}

// maxOperations is how many operations one transaction of a site may have.
const maxOperations = 1000

// Run passes operations to write, which returns the endpoint's result. It notes what they create, so that the site owns
// it. Indirect effects, such as the applications that a role installs on hosts, do not count.
func (c *Comparison) Run(tx *state.Tx, ops []Operation, write func(Operation) (any, error)) error {
	if len(ops) > maxOperations {
		return model.Errorf(model.TooLarge, "these are %d writes, and the limit is %d", len(ops), maxOperations)
	}

	before := tx.Snapshot()
	for _, op := range ops {
		o := op.object
		result, err := orchestrate.WithFormerSecrets(tx, op.restores, func() (any, error) { return write(op) })
		if err != nil {
			return withTitle(strings.TrimPrefix(o.Source+": "+o.Title(), ": "), err)
		}

		if op.creates {
			doc, _ := model.Decode[struct {
				UUID string `json:"uuid"`
			}](model.ToJSON(result)) // every document has an ID
			c.ids[o.home] = doc.UUID
			c.next.Gained = append(c.next.Gained, doc.UUID)
			c.recordFields(o, o.declaredFields())
		}

		if err := c.finishRestoration(tx, op); err != nil {
			return err
		}
	}

	written := state.WrittenSince(tx, before, mayHoldSecrets)
	c.secrets.deleted = append(c.secrets.deleted, c.deletedSecrets(before, tx.Untracked(), written)...)
	return nil
}
