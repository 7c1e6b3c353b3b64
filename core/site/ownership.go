package site

import (
	"cmp"
	"maps"
	"path"
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/change/siterecord"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/state"
)

// owners says which objects and settings the sites of an organization own, by ID.
type owners struct {
	record   model.SiteRow // of the compared site; zero if it has never been applied
	recorded set           // what that record has
	owned    set           // recorded, and what the site has exported
	foreign  set           // what all other sites own

	foreignFields map[string]model.OwnedFields // the fields that other sites own in their objects
}

func readOwners(r state.Reader, orgID string, req model.SiteRequest) owners {
	all := owners{foreign: set{}, foreignFields: map[string]model.OwnedFields{}}
	for _, row := range state.List[model.SiteRow](r, model.ObjectsOf(orgID)) {
		if row.Name == req.Site {
			all.record = siterecord.Current(r, row)
			continue
		}

		maps.Copy(all.foreign, newSet(row.Objects))
		for id, fields := range row.Fields {
			if row.Owns(id) {
				all.foreignFields[id] = fields
			}
		}
	}

	all.recorded = newSet(all.record.Objects)
	all.owned = maps.Clone(all.recorded)
	all.assume(req.Exported)
	return all
}

// assume counts IDs as the site's, unless another site owns them.
func (all owners) assume(ids []string) {
	for _, id := range ids {
		all.owned[id] = !all.foreign[id]
	}
}

// planOwnership computes what the site owns after the apply, apart from what the apply creates.
func (c *Comparison) planOwnership(local, server *Tree) {
	c.unclaimed = map[string]string{}
	c.dependents = map[string]bool{}
	c.next.Versions = c.nextVersions(local, server)
	c.next.Masked = c.maskedSettings(local, server)
	c.next.FormerNames = c.formerNames()
	maps.Copy(c.next.Fields, c.record.Fields)

	var conflicts []string
	inSite := local.byPath()
	for _, o := range server.Objects {
		conflicts = append(conflicts, c.claim(o, inSite[o.home])...)
		c.claimFields(o, inSite[o.home])
	}

	if len(conflicts) > 0 && !c.request.TakeOver {
		c.result.MissingSecrets = nil
		c.Refusal = model.Errorf(model.Conflict,
			"%s; nothing was done: remove these from site %s, or pass --take-over to make it their owner",
			model.SomeNames(conflicts), c.request.Site)
	}

	// Without the edit permission, the caller can't apply the site, so the warning would not concern them.
	if len(c.unclaimed) > 0 && c.org.Grants.At("", "").Has(model.PermEdit) {
		c.warn("the site will own %s only after an apply by someone who may change them, and deploy wherever they are used",
			model.SomeNames(slices.Sorted(maps.Values(c.unclaimed))))
	}

	last := c.record.LastApply
	isNewCommit := c.request.Commit != "" && !c.request.Dirty && (c.request.Commit != last.Commit || last.Dirty)
	c.result.HasWrites = isNewCommit || len(c.differences)+len(c.next.Gained)+len(c.next.Lost) > 0 ||
		!maps.EqualFunc(c.next.Fields, c.record.Fields, maps.Equal) || (c.isAfterRestore() && len(c.request.Only) == 0)

	// Forgetting is not worth a write. Objects that are hidden from the caller may still exist.
	if c.org.Grants.Everywhere().Has(model.PermEdit) {
		c.forgetDeleted(server.all())
	}
}

// claim makes the site the owner of a server's object, its machine and its settings, as far as it declares them. local
// is the site's version of the object, or nil. The result describes the claims on what other sites own.
func (c *Comparison) claim(server, local *Object) (conflicts []string) {
	claim := func(doc *ordered.Object, title string, isDeclared, mayChange bool) {
		id := idIn(doc)
		if c.recorded[id] || (!isDeclared && !c.owned[id]) {
			return
		}

		if c.foreign[id] {
			conflicts = append(conflicts, "site "+lookup.SiteOf(c.org.State, c.org.Row.ID, id)+" owns "+title)
		}

		if mayChange && c.mayDeploy(server) {
			c.next.Gained = append(c.next.Gained, id)
		} else {
			c.unclaimed[id] = title
		}
	}

	// Every site names the organization, which makes none of them its owner.
	isDeclared := local != nil && !local.refersTo(server, c.foreign) &&
		(local.Owner != nil || len(local.declaredFields()) > 0)
	claim(server.Doc, cmp.Or(server.home, "the organization"), isDeclared, c.mayChange(server))

	local = cmp.Or(local, server.withoutContent())
	if server.Machine != nil {
		claim(server.Machine, machineOf(server).home, local.WantsMachine && server.isProvisioned, true)
	}

	declared := Items(local.Doc, "settings")
	settings := Items(server.Doc, "settings")
	for _, key := range ItemNames(server.Doc, "settings") {
		claim(settings[key], path.Join(server.home, "settings", key), declared[key] != nil, true)
	}

	return conflicts
}

// mayChange reports whether the caller may change objects of o's type. A site deletes what it owns, so without this
// check and mayDeploy, a caller could have an administrator's next apply delete anything.
func (c *Comparison) mayChange(o *Object) bool {
	if o.Type.Single {
		return c.org.MayCall(o.Type.Route + ".set")
	}

	return c.org.MayCall(o.Type.Route + ".update")
}

// mayDeploy reports whether the caller may deploy wherever a server's object applies, and to every host that depends on
// its environment.
func (c *Comparison) mayDeploy(o *Object) bool {
	switch envID, hostID := o.place(); {
	case c.org.Grants.Everywhere().Has(model.PermDeploy):
		return true
	case hostID != "":
		return c.org.Grants.At(envID, hostID).Has(model.PermDeploy) && c.mayDeployToDependents(envID)
	default:
		return envID != "" && c.org.Grants.Throughout(envID).Has(model.PermDeploy) && c.mayDeployToDependents(envID)
	}
}

// mayDeployToDependents reports whether the caller may deploy to every host that reads from an environment. It judges
// the whole environment instead of each object, so that a comparison follows the links once for each environment.
func (c *Comparison) mayDeployToDependents(envID string) bool {
	if _, known := c.dependents[envID]; !known {
		dependents := revision.DependentsOf(c.org.State, c.org.Row.ID, envID, "")
		c.dependents[envID] = c.org.Grants.MayDeployTo(c.org.State, dependents)
	}

	return c.dependents[envID]
}

// place returns the IDs of the environment and the host that a server's object is or belongs to, if any.
func (o *Object) place() (envID, hostID string) {
	for at := o; at != nil; at = at.Owner {
		switch at.Type.Name {
		case "environment":
			envID = idIn(at.Doc)
		case "host":
			hostID = idIn(at.Doc)
		}
	}

	return envID, hostID
}

// maxDeleted is how many IDs of deleted objects and settings a site's record keeps.
const maxDeleted = 1000

// forgetDeleted marks the IDs that nothing on the server has for removal from the site's record. It waits until there
// are many, or nothing else, because a revert can bring their objects back.
func (c *Comparison) forgetDeleted(server *Tree) {
	exists := newSet(server.ids())
	maps.DeleteFunc(c.next.Fields, func(id string, _ model.OwnedFields) bool { return !exists[id] })
	deleted := slices.DeleteFunc(slices.Clone(c.record.Objects), func(id string) bool { return exists[id] })
	if len(deleted) > maxDeleted || len(deleted) == len(c.record.Objects) {
		c.forgotten = deleted
	}
}

// ids returns the IDs of the objects, machines and settings in a server's tree.
func (t *Tree) ids() (ids []string) {
	for _, o := range t.Objects {
		ids = append(ids, idIn(o.Doc))
		if o.Machine != nil {
			ids = append(ids, idIn(o.Machine))
		}

		for _, setting := range Items(o.Doc, "settings") {
			ids = append(ids, idIn(setting))
		}
	}

	return ids
}

// IsRecorded reports whether Record has anything to store.
func (c *Comparison) IsRecorded() bool { return c.result.HasWrites && c.request.Hotfix == "" }

// Record stores the apply in the site's record, and returns that record. Call it after the last Run. The record stays
// the same for a hotfix, which the site's next apply need not include, or if nothing has changed.
// isLast is the result of MayReplaceLastApply.
func (c *Comparison) Record(tx *state.Tx, isLast bool) (model.Site, error) {
	if err := c.recordFormerSecrets(tx); err != nil {
		return model.Site{}, err
	}

	if !c.IsRecorded() {
		return siterecord.Get(tx, c.org.Row.ID, c.request.Site), nil
	}

	for _, d := range c.differences {
		if d.Action == Delete {
			continue
		}

		for _, name := range ItemNames(d.local.Doc, "settings") {
			key := model.SettingKey(c.ids[d.Path], name)
			_, existed := state.Get[model.SettingRow](tx.Before(), key)
			if row, ok := state.Get[model.SettingRow](tx.Untracked(), key); ok && !existed {
				c.next.Gained = append(c.next.Gained, row.ID)
			}
		}
	}

	// An object that the apply creates again may have its former ID.
	gained := newSet(c.next.Gained)
	for _, id := range c.forgotten {
		if !gained[id] {
			c.next.Lost = append(c.next.Lost, id)
		}
	}

	c.recordGenerated(tx)
	return siterecord.Record(tx, c.org.Row.ID, c.request, c.next, isLast)
}

// Owns returns a function that reports whether the site owns the object or setting with an ID, and the request's Only
// includes it. record is the result of Record.
func (c *Comparison) Owns(record model.Site) func(id string) bool {
	included := newSet(slices.Concat(c.included, c.next.Gained))
	return func(id string) bool { return included[id] && record.Owns(id) }
}
