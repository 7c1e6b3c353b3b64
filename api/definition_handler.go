package api

import (
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// storedOwner is the owner of stored objects, whose documents are kept as they were sent: an organization or an
// application.
type storedOwner struct {
	scope
	ownerID string
	secret  bool // the caller may see secrets; else they are masked
}

// withOwner calls f with the owner that the path names.
func withOwner[R state.Reader](
	t model.Type, f func(c *call, r R, at storedOwner) (any, error),
) func(c *call, r R, at scope) (any, error) {
	return func(c *call, r R, at scope) (any, error) {
		of := storedOwner{at, at.org.ID, c.revealsSecrets(at)}
		if t.Owner != string(model.LevelOrganization) {
			a, err := namedApplication(c, r, at)
			if err != nil {
				return nil, err
			}

			of.ownerID = a.ID
		}

		return f(c, r, of)
	}
}

// storedEndpoints returns the endpoints that list, show, create, update and delete the objects of type t. It serves the
// simple types, such as webhooks, whose documents are stored as they were sent. Changing an object that belongs to an
// application needs the same permission as changing the application.
func storedEndpoints(t model.Type, stored orchestrate.AnyStoredType) map[string]endpoint {
	need := model.PermDeploy
	if t.Owner != string(model.LevelOrganization) {
		need = model.PermEdit
	}

	// respond marks a response that has an unmasked secret, so that the read is audited.
	respond := func(c *call, r state.Reader, doc any, err error) (any, error) {
		c.showsSecret = c.showsSecret || (err == nil && stored.ShowsSecret(doc))
		return withOwnership(r, doc), err
	}

	respondToWrite := func(c *call, tx *state.Tx, at storedOwner, doc any, err error) (any, error) {
		if err != nil {
			return nil, err
		}

		return respond(c, tx, doc, finishStoredWrite(c, tx, at, doc))
	}

	return map[string]endpoint{
		t.Route + ".list": reading(model.PermView, marksSecrets,
			withOwner(t, func(c *call, r state.Reader, at storedOwner) (any, error) {
				docs, err := stored.List(r, at.org.ID, at.ownerID, at.secret)
				c.showsSecret = c.showsSecret || slices.ContainsFunc(docs, stored.ShowsSecret)
				for i := range docs {
					docs[i] = withOwnership(r, docs[i])
				}

				return list(docs), err
			})),
		t.Route + ".show": reading(model.PermView, marksSecrets,
			withOwner(t, func(c *call, r state.Reader, at storedOwner) (any, error) {
				doc, err := stored.Get(r, at.org.ID, at.ownerID, c.params[t.Param], at.secret)
				return respond(c, r, doc, err)
			})),
		t.Route + ".create": creating(need, marksSecrets,
			withOwner(t, func(c *call, tx *state.Tx, at storedOwner) (any, error) {
				doc, err := stored.CreateJSON(tx, at.org.ID, at.ownerID, c.body, at.secret)
				return respondToWrite(c, tx, at, doc, err)
			})),
		t.Route + ".update": changing(need, marksSecrets,
			withOwner(t, func(c *call, tx *state.Tx, at storedOwner) (any, error) {
				// A site that takes over an object must not revive anything that the old owner has written.
				update := stored.Update
				current, _ := stored.Get(tx, at.org.ID, at.ownerID, c.params[t.Param], false) // update returns the error
				if c.partOfSite && hasLostOwner(tx, current) {
					update = stored.Replace
				}

				// Unlike at.secret, the last argument ignores obfuscate=true, which only affects the response and is applied below.
				doc, err := update(tx, at.org.ID, at.ownerID, c.params[t.Param], c.body,
					at.permissions.Has(model.PermSecrets) && !c.maskSecrets)
				if err == nil && !at.secret {
					doc = stored.Masked(doc)
				}

				return respondToWrite(c, tx, at, doc, err)
			})),
		t.Route + ".delete": acting(need, noSecrets, withOwner(t, func(c *call, tx *state.Tx, at storedOwner) (any, error) {
			return nil, stored.Delete(tx, at.org.ID, at.ownerID, c.params[t.Param])
		})),
	}
}

// finishStoredWrite checks that the caller may have written doc, and records who owns its hooks.
func finishStoredWrite(c *call, tx *state.Tx, at storedOwner, doc any) error {
	// Some objects receive events, which report on the whole organization: callers who may not see all of it may not
	// create them.
	if to, ok := doc.(interface{ GetsEvents() bool }); ok && to.GetsEvents() {
		if err := at.checkMayReadEvents(); err != nil {
			return err
		}
	}

	return access.RecordHookOwners(tx, c.caller.asActor())
}

// withOwnership adds the owner to the document of a webhook or notification channel. It returns other documents
// unchanged.
func withOwnership(r state.Reader, doc any) any {
	ownership := func(owner model.Actor, orgID string) model.OwnerMark {
		return model.OwnerMark{Owner: account.ActorName(r, owner), OwnerProblem: access.HookReason(r, owner, orgID)}
	}

	switch doc := doc.(type) {
	case model.Webhook:
		// A webhook without events only runs with the permissions of whoever calls it.
		if row, ok := state.Get[model.WebhookRow](r, doc.UUID); ok && doc.GetsEvents() {
			doc.OwnerMark = ownership(row.OwnedBy, row.OrgID)
		}

		return doc
	case model.NotificationChannel:
		if row, ok := state.Get[model.NotificationRow](r, doc.UUID); ok {
			doc.OwnerMark = ownership(row.OwnedBy, row.OrgID)
		}

		return doc
	}

	return doc
}

// hasLostOwner reports whether a document is of a webhook or notification channel that has stopped because of its
// owner.
func hasLostOwner(r state.Reader, doc any) bool {
	switch doc := withOwnership(r, doc).(type) {
	case model.Webhook:
		return doc.OwnerProblem != ""
	case model.NotificationChannel:
		return doc.OwnerProblem != ""
	}

	return false
}

// definitionEndpoints returns the endpoints of all stored types.
func definitionEndpoints() map[string]endpoint {
	all := map[string]endpoint{
		// Packages and modules have no properties of their own yet, so these lists are empty.
		"application_properties.list":            reading(model.PermView, noSecrets, listEmpty),
		"hostgroups.application_properties.list": reading(model.PermView, noSecrets, listEmpty),
	}

	for name, of := range orchestrate.StoredTypes() {
		t, _ := model.TypeNamed(name)
		maps.Copy(all, storedEndpoints(t, of))
	}

	return all
}
