package site

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/siterecord"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// Comparison is a site compared with an organization.
type Comparison struct {
	// Refusal is the reason why the site must not be applied, or nil.
	Refusal error

	org     Organization
	request model.SiteRequest
	budget  *budget
	owners

	differences []Difference
	result      model.SiteComparison // Result adds the differences
	ids         map[string]string    // of the compared and created objects, by path
	included    []string             // IDs of the compared objects, machines and settings
	unclaimed   map[string]string    // paths of what the site declares and the caller may not make it own, by ID
	forgotten   []string             // IDs of deleted objects and settings that the site's record drops
	dependents  map[string]bool      // whether the caller may deploy to all dependents of an environment, by its ID
	erasable    map[*Object]bool     // the hosts that the request names in Destroy
	next        siterecord.Ownership
	secrets     secretPlan
	adoption    adoptionPlan
}

// Compare compares a site with the organization. It returns an Invalid or TooLarge error for a bad request, and a
// Conflict error if the locked version of a library application is not available.
//
// A content counts as missing unless an object that the site declares has it now. The organization stores other
// contents too, such as rendered files, and admitting that would confirm a guess at the secrets in them.
func (org Organization) Compare(ctx context.Context, req model.SiteRequest) (*Comparison, error) {
	memory := &budget{ctx: ctx}
	if err := memory.spendOnRequest(req, org.BodyBytes); err != nil {
		return nil, err
	}

	local, base, err := decodeRequest(org.Row.Name, req)
	if err != nil {
		return nil, err
	}

	c := &Comparison{org: org, request: req, budget: memory, owners: readOwners(org.State, org.Row.ID, req)}
	if req.Hotfix == "" {
		c.inferRenames(local)
	}

	wanted := &interest{hosts: map[string][]string{}, contents: map[TypedName]bool{}, owners: c.owners}
	wanted.addSettings(local)
	wanted.add(local)
	wanted.add(base)

	l := &loader{Organization: org, interest: wanted, unmasks: true, budget: memory}
	l.loaded = func(o *Object) error { return memory.spend(objectBytes + o.documentBytes) }
	if err := l.load(); err != nil {
		return nil, err
	}

	c.result.Missing, err = fillContents(memory, slices.Concat(local.Objects, base.Objects), l.contents, req.Contents)
	if err != nil {
		return nil, err
	}

	if len(c.result.Missing) > 0 {
		c.Refusal = model.Errorf(model.Conflict, "the request lacks the content with the digest %.64q, which may have "+
			"changed on the server; nothing was done: compare the site again", c.result.Missing[0])
		return c, nil
	}

	server := l.tree.withRenames(local).Only(req.Only...)
	if err := c.keepLockedCopies(local, server); err != nil {
		return nil, err
	}

	if req.Hotfix != "" {
		// If the environment lacks a version that the base has locked, compareHotfix has a better error.
		_ = c.keepLockedCopies(base, server)
		c.compareHotfix(Hotfix{Base: base, Edited: local}, server)
	} else {
		c.giveUpAdopted(local, server)
		c.compare(local, server)
		c.planOwnership(local, server)
		c.noteAdoptions(server)
		c.refuseOverwrites()
	}

	c.planSecrets(local, base, server)
	c.planAdoptedSettings(server)
	c.refuseLostSecrets(local)
	if err := memory.spendOnDifferences(c.differences); err != nil {
		return nil, err
	}

	return c, nil
}

// decodeRequest returns the selected part of a request's site, and the base of its hotfix, which may be empty.
func decodeRequest(org string, req model.SiteRequest) (local, base *Tree, err error) {
	switch {
	case len(req.Only)+len(req.Destroy)+len(req.Merged)+len(req.Override) > maxListed:
		return nil, nil, model.Errorf(model.Invalid,
			"only, destroy, merged, override: specify at most %d together", maxListed)
	case len(strings.Join(req.Only, "")) > maxOnlyBytes:
		return nil, nil, model.Errorf(model.Invalid, "only: specify at most %d bytes of paths", maxOnlyBytes)
	case (req.Hotfix == "") != (req.Before == nil):
		return nil, nil, model.Errorf(model.Invalid, "hotfix, before: specify both or neither")
	case req.Hotfix != "" && (req.TakeOver || len(req.Only)+len(req.Destroy)+len(req.Exported) > 0):
		return nil, nil, model.Errorf(model.Invalid, "a hotfix has only its edits: omit takeOver, only, destroy and exported")
	}

	if local, err = decodeDeclared(org, req.Objects); err != nil {
		return nil, nil, err
	}

	base = &Tree{}
	if req.Hotfix != "" {
		base, err = decodeDeclared(org, req.Before)
	}

	return local.Only(req.Only...), base, err
}

// CompareWithNothing returns the comparison of a site with an organization that does not exist yet.
func CompareWithNothing(local *Tree) model.SiteComparison {
	c := &Comparison{}
	c.Refusal = c.keepLockedCopies(local, &Tree{})
	c.compare(local, &Tree{})
	return c.describe(nil)
}

// compare is like the function Compare for a site, which may describe only part of an organization. It only deletes
// what the site owns. Even among those objects, it spares hosts with machines that it does not own, and objects that
// contain something that must stay.
func (c *Comparison) compare(local, server *Tree) {
	// Applications that roles installed follow from those roles, so they are not compared.
	current := *server
	current.Objects = slices.DeleteFunc(slices.Clone(server.Objects), isByRole)

	c.included = server.ids()
	c.next.Fields = map[string]model.OwnedFields{}
	c.ids = map[string]string{}
	for _, o := range server.Objects {
		c.ids[o.home] = idIn(o.Doc)
	}

	desired := &Tree{complete: server.complete}
	onServer := current.byPath()
	for _, o := range local.Objects {
		desired.Objects = append(desired.Objects, c.withOmittedFields(o.desiredFor(onServer[o.home], c.foreign), onServer))
	}

	// Compare deletes every object that desired lacks, so add a placeholder for each one that must stay.
	inSite := local.byPath()
	unwanted := unwantedMachines(&current, inSite, c.owned)
	protected := c.owned.protectedObjects(current.Objects, unwanted, c.foreign)
	for _, o := range current.Objects {
		if inSite[o.home] != nil || protected[o] == nil {
			continue
		}

		desired.Objects = append(desired.Objects, c.withOmittedFields(o.withoutContent(), onServer))
		if c.owned.has(o) {
			c.spare(o, protected)
		}
	}

	for _, d := range withRenameFields(compareTrees(desired, &current, c.budget), desired, onServer) {
		// Drop the deletions of settings, files and parameters that the site does not own, with a warning if the site
		// describes their object. That can leave an update with nothing to do.
		if d.Action == Update {
			c.spareForeignItems(&d, inSite[d.Path] != nil)
		}

		if d.Action != Update || len(d.Fields) > 0 {
			c.differences = append(c.differences, d)
		}
	}

	c.addMachines(local, onServer, unwanted)
	c.refuseStaleName(local.all(), server.all(), c.owned, c.foreign)
	c.refuseMissingSecrets(local.Objects, onServer)
}

// refuseMissingSecrets sets c.Refusal if some of a site's objects have a mask that would be stored as the secret.
func (c *Comparison) refuseMissingSecrets(objects []*Object, onServer map[string]*Object) {
	var missing []string
	for _, o := range objects {
		missing = append(missing, o.MissingSecrets(onServer[o.home])...)
	}

	if len(missing) > 0 && c.Refusal == nil {
		c.result.MissingSecrets = missing[:min(len(missing), maxListed)]
		c.Refusal = model.Errorf(model.Conflict,
			"the site has masked secrets whose values the server does not provide: %s; nothing was done: write the values "+
				"into the site, set them with muster secret set, or remove them", model.SomeNames(missing))
	}
}

func (c *Comparison) warn(format string, args ...any) {
	c.result.Warnings = append(c.result.Warnings, fmt.Sprintf(format, args...))
}

// refuseStaleName sets c.Refusal if the site seems to name an object that another site has renamed. The site would
// create an empty object with the earlier name and use that instead, so hosts would lose applications or settings.
func (c *Comparison) refuseStaleName(local, server *Tree, owned, foreign set) {
	used := map[TypedName]bool{}
	for _, o := range server.Objects {
		if owned.has(o) || owned.hasSettingOf(o) {
			for _, name := range slices.Concat(o.UsedNames(), o.applicationNames()) {
				used[name] = true
			}
		}
	}

	inSite := local.byPath()
	for _, o := range server.Objects {
		if !IsRenamable(o.Type) || inSite[o.home] != nil || !foreign.has(o) || !used[TypedName{o.Type.Name, o.Name}] {
			continue
		}

		for _, d := range c.differences {
			if d.Action == Create && d.local.OnlyNamed && d.local.Type.Name == o.Type.Name {
				c.Refusal = model.Errorf(model.Conflict, "%s does not exist, and the site would use it instead of %s, "+
					"which another site owns; nothing was done: if that site has renamed it, use the new name; "+
					"to create a new %s, declare a field such as description", d.Title(), o.Title(), o.Type.Title)
			}
		}
	}
}

// applicationNames returns the applications that a role assigns, or the one that an installation is of.
func (o *Object) applicationNames() (used []TypedName) {
	switch o.Type.Name {
	case "context":
		used = append(used, TypedName{"application", o.Name})
	case "role":
		for _, name := range NamesIn(o.Doc.Get("applications")) {
			used = append(used, TypedName{"application", name})
		}
	}

	return used
}

// desiredFor returns the site's object o in the form in which it is compared with the server's object, which may be
// nil. foreign is what other sites own.
func (o *Object) desiredFor(server *Object, foreign set) *Object {
	if !o.refersTo(server, foreign) {
		return o
	}

	reference := o.withoutContent()
	reference.Source = o.Source
	if o.Type.Settings {
		reference.Doc.SetValueForKey("settings", o.Doc.Get("settings"))
	}

	return reference
}

// refersTo reports whether the site's object o only names an object that another site owns. A site must name the
// environments of its hosts and the applications of its roles, so two sites could not share any without this rule.
func (o *Object) refersTo(server *Object, foreign set) bool {
	return server != nil && o.OnlyNamed && o.RenamedFrom == "" && foreign.has(server)
}

// spare records why an object that the site owns and no longer declares is not deleted. protected is the result of
// protectedObjects.
func (c *Comparison) spare(o *Object, protected map[*Object]*Object) {
	cause := protected[o]
	if o.Type.Name == "environment" && cause != o {
		// The hosts would lose the environment's settings, and the roles that select them by its name.
		c.Refusal = model.Errorf(model.Conflict, "%s is no longer in the site, but %s; nothing was done: "+
			"to rename the environment, add \"%s: %s\" to the new one; to remove it, move or delete its hosts first",
			o.Title(), protectedReason(cause), KeyRenamedFrom, o.Name)
		return
	}

	if o.Machine != nil || (o.Type.Single && cause == o.Owner) {
		c.next.Lost = append(c.next.Lost, idIn(o.Doc))
	}

	c.warn("%s is no longer in the site, but is not deleted: %s", o.Title(), protectedReason(cause))
}

// spareForeignItems removes from d the deletions of settings, files and parameters that the site does not own. If
// warn is set, it adds a warning for each, except for settings that the server generated or that another site owns.
func (c *Comparison) spareForeignItems(d *Difference, warn bool) {
	settings := Items(d.server.Doc, "settings")
	d.Fields = slices.DeleteFunc(d.Fields, func(f Field) bool {
		// Ownership is tracked for each setting. Files and parameters belong to the owner of their object.
		isSetting := f.list == "settings"
		owned := d.server.Doc
		if isSetting {
			owned = settings[f.item]
		}

		switch {
		case !f.extra:
			return false
		case !isSetting && d.local.UsesDefaults: // the driver has added it
		case c.owned[idIn(owned)]:
			return false
		case warn && owned.Get("generated") != true && !c.foreign[idIn(owned)] && !c.adoption.givenUp[idIn(owned)]:
			c.warn("%s of %s is not in the site, which does not own it, so it stays", f.Name, d.Title())
			c.result.HasAddedSettings = c.result.HasAddedSettings || (isSetting && !holdsSecret(owned))
		}

		return true
	})
}

// isByRole reports whether an object is an application that a host has only because of its roles.
func isByRole(o *Object) bool { return o.Doc.Get("byRole") == true }

// set is a set of strings, usually the IDs of the objects and settings that one or more sites own.
type set map[string]bool

func newSet(members []string) set {
	all := set{}
	for _, member := range members {
		all[member] = true
	}

	return all
}

// hasSettingOf reports whether any setting of an object is owned.
func (own set) hasSettingOf(o *Object) bool {
	for _, setting := range Items(o.Doc, "settings") {
		if own[idIn(setting)] {
			return true
		}
	}

	return false
}

func idIn(doc *ordered.Object) string {
	id, _ := doc.Get("uuid").(string)
	return id
}

func (own set) has(o *Object) bool { return own[idIn(o.Doc)] }

// protectedObjects returns the objects that must not be deleted: hosts with machines, objects that the site does not
// own or in which another site has settings, and the ancestors of these. Each maps to the object that is the reason,
// which for an environment is one of its hosts if possible. foreign is what other sites own.
//
// A host in unwanted, whose machine the site destroys, only protects its ancestors.
func (own set) protectedObjects(objects, unwanted []*Object, foreign set) map[*Object]*Object {
	kept := map[*Object]*Object{}
	for _, o := range objects {
		// A machine keeps the platform and distribution that it was created from.
		if o.Type.Single && o.Owner.isProvisioned && !slices.Contains(unwanted, o.Owner) {
			kept[o] = o.Owner
		}

		isOwn := own.has(o) && !foreign.hasSettingOf(o)
		if o.Machine == nil && isOwn {
			continue
		}

		first := o
		if isOwn && slices.Contains(unwanted, o) {
			first = o.Owner
		}

		for at := first; at != nil; at = at.Owner {
			if kept[at] == nil || (kept[at] == at && at.Type.Name == "environment") {
				kept[at] = o
			}
		}
	}

	return kept
}

func protectedReason(cause *Object) string {
	if cause.Machine != nil {
		return cause.Title() + " has a machine"
	}

	return "the site does not own " + cause.Title() + " or one of its settings"
}

// withoutContent returns a placeholder for o that has only its name and an empty list of settings.
func (o *Object) withoutContent() *Object {
	out := NewObject(o.Type, o.Owner, o.Name)
	out.OnlyNamed = true
	out.Doc = ordered.New()
	out.Doc.SetValueForKey(o.Type.NameField, o.Name)
	if o.Type.Settings {
		out.Doc.SetValueForKey("settings", []any{})
	}

	return out
}
