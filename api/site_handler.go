package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/sites"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/state"
)

// maxSiteWrites is how many writes one transaction of a site may have.
const maxSiteWrites = 1000

// siteUse says whether and how an endpoint can be used within a site.
type siteUse int

const (
	notInSite        siteUse = iota
	editsInSite              // the settings in its body belong to the owner in the path
	createsInSite            // the response is the new object
	provisionsInSite         // it runs after the site's rollout has begun, and the response is the new machine
	destroysInSite           // the site must own the machine
)

func siteEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"sites.apply": {need: model.PermEdit, secrets: noSecrets, body: largeBody, write: withBody(applySite)},
		"sites.list": reading(model.PermView, noSecrets, func(_ *call, r state.Reader, at scope) (any, error) {
			var docs []model.Site
			for _, row := range state.List[model.SiteRow](r, model.ObjectsOf(at.org.ID)) {
				docs = append(docs, row.Site)
			}

			return list(docs), nil
		}),
	}
}

// allowInSites marks the endpoints that applySite may call, which cover the objects that a site can describe.
func allowInSites(all map[string]endpoint) {
	mark := func(use siteUse, names ...string) {
		for _, name := range names {
			if e, ok := all[name]; ok {
				e.inSite = use
				all[name] = e
			}
		}
	}

	mark(editsInSite, "settings.bulk", "settings.delete", "files.create",
		"files.update", "files.delete", "files.content.set",
		"parameters.create", "parameters.update", "parameters.delete", "thumb.set", "trees.content.set")
	mark(provisionsInSite, "host.instance.set")
	mark(destroysInSite, "host.instance.delete")
	for _, t := range model.SiteTypes() {
		if t.Local {
			continue
		}

		mark(editsInSite, t.Route+".update", t.Route+".rename", t.Route+".settings.bulk", t.Route+".settings.delete")

		// Only the organization has no owner, and a site can neither create nor delete it.
		if t.Owner != "" {
			mark(editsInSite, t.Route+".delete")
			mark(createsInSite, t.Route+".create", t.Route+".set")
		}
	}
}

// applySite applies a site. The client has turned the directory into a list of ordinary API requests. Each runs through
// its own endpoint, with its permissions and checks, but all share one transaction and one rollout. The response
// describes the site's record.
func applySite(c *call, tx *state.Tx, at scope, doc model.SiteWrites) (any, error) {
	// This comes first, because the writes of the slower of two concurrent applies would fail with a vaguer error.
	if err := sites.CheckRequest(tx, at.org.ID, doc); err != nil {
		return nil, err
	}

	if len(doc.Writes) > maxSiteWrites {
		return nil, model.Errorf(model.TooLarge, "these are %d writes, and the limit is %d: apply the site in parts",
			len(doc.Writes), maxSiteWrites)
	}

	if doc.Hotfix != "" {
		return applyHotfix(c, tx, at, doc)
	}

	calls, err := siteCalls(c, tx, doc.Writes)
	if err != nil {
		return nil, err
	}

	claimed, err := sites.ResolveClaims(tx, at.org.ID, doc, deployableClaims(c, tx, at, doc))
	if err != nil {
		return nil, err
	}

	var created []string
	err = delivery.ApplySite(tx, at.org.ID, func() (err error) {
		created, err = runSiteCalls(c.req.Context(), tx, calls, doc.Writes)
		return err
	})
	if err != nil {
		return nil, err
	}

	if err := revision.CheckNoUndo(tx, at.org.ID, doc.Override); err != nil {
		return nil, err
	}

	if err := sites.CheckDestructions(tx, at.org.ID, doc.Site, claimed); err != nil {
		return nil, err
	}

	describeApply(c, tx, doc)
	c.rolloutTitle = "Apply site " + doc.Site
	c.summary = "applied site " + doc.Site + describeCommit(doc)

	// Provisioning delivers all earlier writes of its transaction without waves, so it must follow the site's delivery.
	// Quotas and gates are checked later still.
	return afterDelivery(func() (any, error) {
		provisioned, err := provisionSite(c, tx, calls, doc.Writes)
		if err != nil {
			return nil, err
		}

		site, err := sites.Record(tx, at.org.ID, doc, slices.Concat(claimed, created, provisioned))
		if err != nil {
			return nil, err
		}

		return site, startRepairs(c, tx, at, rollout.RepairRequest{Site: doc.Site, Owns: site.Owns})
	}), nil
}

// provisionSite runs the calls of a site that provision hosts, and returns the IDs of their machines.
func provisionSite(c *call, tx *state.Tx, calls []*call, writes []model.SiteWrite) (ids []string, err error) {
	for i, sub := range calls {
		if sub.endpoint.inSite != provisionsInSite {
			continue
		}

		if err := c.req.Context().Err(); err != nil {
			return nil, err
		}

		at, _, err := checkedWrite(sub, tx, sub.endpoint.write)
		if err != nil {
			return nil, withWriteTitle(i, writes[i], err)
		}

		if c.rollout != nil && c.rollout.Unreleased {
			if err := machines.AwaitRelease(tx, at.host.ID, c.rollout); err != nil {
				return nil, withWriteTitle(i, writes[i], err)
			}
		}

		machine, _ := state.Get[model.MachineRow](tx, at.host.ID)
		ids = append(ids, machine.ID)
		c.machineWarnings = model.Union(c.machineWarnings, sub.machineWarnings)
	}

	return ids, nil
}

// applyHotfix applies the requests of a site to one environment's version of the desired state. The site's record stays
// the same, because the site's next ordinary apply need not include the hotfix.
func applyHotfix(c *call, tx *state.Tx, at scope, doc model.SiteWrites) (any, error) {
	track, err := namedTrack(tx, at, doc.Hotfix)
	if err != nil {
		return nil, err
	}

	if len(doc.Claims)+len(doc.Forget) > 0 || doc.TakeOver {
		return nil, model.Errorf(model.Invalid, "a hotfix does not change what a site owns: omit claims, forget and takeOver")
	}

	omitted, err := delivery.Hotfix(tx, track, doc.Override, func() error {
		calls, err := siteCalls(c, tx, doc.Writes)
		if err != nil {
			return err
		}

		for _, sub := range calls {
			if use := sub.endpoint.inSite; use == provisionsInSite || use == destroysInSite {
				return model.Errorf(model.Invalid, "a hotfix cannot create or destroy machines: apply the site normally")
			}
		}

		_, err = runSiteCalls(c.req.Context(), tx, calls, doc.Writes)
		return err
	})
	if err != nil {
		return nil, err
	}

	for _, object := range omitted[:min(len(omitted), maxWarnings)] {
		c.addWarnings([]string{"the hotfix omits " + object + ", because it changes only " + doc.Hotfix})
	}

	describeApply(c, tx, doc)
	c.rolloutTitle = "Apply a hotfix of site " + doc.Site + " to " + doc.Hotfix
	c.summary = "applied a hotfix of site " + doc.Site + " to " + doc.Hotfix + describeCommit(doc)
	return sites.Get(tx, at.org.ID, doc.Site), nil
}

// siteCalls returns the calls for a site's requests. They must all be built before the first one runs, so that each
// If-Match is compared with the state before the first change.
func siteCalls(c *call, tx *state.Tx, writes []model.SiteWrite) (calls []*call, err error) {
	calls = make([]*call, len(writes))
	for i, w := range writes {
		if calls[i], err = siteCall(c, tx, w); err != nil {
			return nil, withWriteTitle(i, w, err)
		}
	}

	return calls, nil
}

// describeCommit returns a suffix for the audit message of an apply, with its Git commit, author and message.
func describeCommit(doc model.SiteWrites) string {
	var parts []string
	if doc.Commit != "" {
		parts = append(parts, fmt.Sprintf("commit %.12s", doc.Commit))
	}

	if doc.Author != "" {
		parts = append(parts, fmt.Sprintf("author %.100s", doc.Author))
	}

	if doc.Dirty {
		parts = append(parts, "with uncommitted changes")
	}

	if subject, _, _ := strings.Cut(doc.Message, "\n"); subject != "" {
		parts = append(parts, fmt.Sprintf("%.200q", subject))
	}

	if len(parts) == 0 {
		return ""
	}

	return " (" + model.PlainText(strings.Join(parts, ", ")) + ")"
}

// describeApply records which site and commit the request's revision comes from.
func describeApply(c *call, tx *state.Tx, doc model.SiteWrites) {
	source := model.RevisionSource{Site: doc.Site, Commit: doc.Commit, Author: doc.Author, Message: doc.Message}
	if doc.Dirty {
		source.Message = strings.TrimSpace(doc.Message + " (with uncommitted changes)")
	}

	delivery.DescribeRevision(tx, source)
	c.site = doc.Site
}

// deployableClaims is like permittedClaims, but also omits the new claims on what the request's author couldn't delete
// without approval.
func deployableClaims(c *call, tx *state.Tx, at scope, doc model.SiteWrites) []model.SiteClaim {
	// A reviewer must see the same plan as the author.
	author := at.grants
	if stored := c.gates.stored; stored != nil {
		author = access.GrantsOf(tx.Before(), stored.Actor, at.org.ID)
	}

	claims := permittedClaims(c, at, doc.Claims)
	if author.Everywhere().Has(model.PermDeploy) {
		return claims
	}

	mayDeploy := func(place lookup.Place) bool {
		if place.HostID != "" {
			return author.At(place.EnvID, place.HostID).Has(model.PermDeploy)
		}

		return place.EnvID != "" && author.Throughout(place.EnvID).Has(model.PermDeploy)
	}

	count := len(claims)
	claims = slices.DeleteFunc(claims, func(claim model.SiteClaim) bool {
		place, isNew := sites.NewClaim(tx.Untracked(), at.org.ID, doc.Site, claim)
		return isNew && !mayDeploy(place)
	})
	if len(claims) < count {
		c.addWarnings([]string{"the site does not become the owner of some existing objects and settings, because that " +
			"requires the deploy permission where they apply: ask someone who has it to apply the site once"})
	}

	return claims
}

// permittedClaims returns the claims on the types of objects that the caller may change, and warns about the others. A
// site prunes what it owns, so a caller could otherwise have an administrator's next apply delete any object.
func permittedClaims(c *call, at scope, claims []model.SiteClaim) (permitted []model.SiteClaim) {
	// deployableClaims requires the permission that destroying a machine needs.
	mayClaim := map[string]bool{model.MachineClaim: true}
	for _, t := range model.SiteTypes() {
		update := c.srv.endpoints[t.Route+".update"]
		mayClaim[t.Name] = !t.Local && !t.Embedded && at.permissions.Has(update.need)
	}

	for _, claim := range claims {
		// Changing settings requires the same permission as applying a site.
		if claim.Setting != "" || mayClaim[claim.Type] {
			permitted = append(permitted, claim)
			continue
		}

		c.addWarnings([]string{fmt.Sprintf(
			"the site does not become the owner of existing objects of type %.40q, because you may not change them",
			claim.Type)})
	}

	return permitted
}

// warnOfSiteEdits makes the endpoints that change what a site can declare warn if a site owns the changed object
// or setting. allowInSites must have marked the endpoints.
func warnOfSiteEdits(all map[string]endpoint) {
	// ComodIT's routes edit the rows of workflows.
	workflowEdit := regexp.MustCompile(`^(orchestrations|pipelines|jobs)\.(.*\.)?(create|update|delete)$`)
	for name, e := range all {
		editsOwned := e.inSite != notInSite || strings.HasSuffix(name, "settings.update") || name == "host.drift.adopt" ||
			workflowEdit.MatchString(name)
		switch newSteps := e.newSteps; {
		case !editsOwned:
			continue
		case e.write != nil:
			e.write = withSiteWarnings(e.write)
		case newSteps != nil:
			e.newSteps = func() steps {
				own := newSteps()
				own.write = withSiteWarnings(own.write)
				return own
			}
		}

		all[name] = e
	}
}

// withSiteWarnings returns a function that calls write, and then warns if a site owns something that it has changed.
func withSiteWarnings(write writeFunc) writeFunc {
	return func(c *call, tx *state.Tx, at scope) (any, error) {
		value, err := write(c, tx, at)
		if err == nil && !c.partOfSite {
			// An adoption names a host, but edits the settings of an application on it.
			warnOfOwnedEdits(c, tx, at, func(owner model.Owner) bool {
				return owner.ID == at.owner.ID || (c.selection.Adoption != nil && owner.Level == model.LevelContext)
			})
		}

		return value, err
	}
}

// warnOfSiteAction warns if an action on a selection will edit something that a site owns. The action writes each
// host's rows only in its turn, so it is tried here.
func warnOfSiteAction(c *call, tx *state.Tx, at scope, action model.HostAction, hosts []*model.HostRow) {
	// A site can declare a host's settings and applications only together with the host.
	owned := sites.OwnedHosts(tx.Before(), at.org.ID, hosts)
	if len(owned) == 0 {
		return
	}

	warnOfOwnedEdits(c, c.rolloutServices().TryEdit(tx, action, owned), at, func(owner model.Owner) bool {
		return owner.Level == model.LevelHost || owner.Level == model.LevelContext
	})
}

// warnOfOwnedEdits adds the result of sites.EditWarnings to the response and to the plan of a dry run.
func warnOfOwnedEdits(c *call, tx *state.Tx, at scope, isTarget func(model.Owner) bool) {
	c.siteWarnings = sites.EditWarnings(tx, at.org.ID, isTarget)
	c.addWarnings(c.siteWarnings)
}

// runSiteCalls runs the calls for a site's requests in order, and returns the ids of the objects that they created. It
// leaves the calls that provision hosts to provisionSite.
//
// writes[i] is the request behind calls[i], and provides its title for errors.
func runSiteCalls(
	ctx context.Context, tx *state.Tx, calls []*call, writes []model.SiteWrite,
) (created []string, err error) {
	unpackedBytes := 0
	for i, sub := range calls {
		if err := ctx.Err(); err != nil {
			return nil, err
		}

		if sub.endpoint.inSite == provisionsInSite {
			continue
		}

		at, result, err := checkedWrite(sub, tx, sub.endpoint.write)
		if err != nil {
			return nil, withWriteTitle(i, writes[i], err)
		}

		// Small archives can unpack to a lot of memory, so the limit for one also applies to their sum.
		unpackedBytes += sub.unpackedBytes
		if unpackedBytes > filetree.MaxArchive {
			return nil, model.Errorf(model.TooLarge, "the trees have more than %d bytes together: apply the site in parts",
				filetree.MaxArchive)
		}

		created = append(created, createdIDs(sub, tx, at, result)...)
	}

	return created, nil
}

// siteCall returns the call for one of the requests with which a site is applied in one transaction. The call has the
// same caller as c and shares its resource limits. siteCall checks that the route is allowed in a site, validates the
// body, and evaluates the request's If-Match condition.
func siteCall(c *call, tx *state.Tx, write model.SiteWrite) (*call, error) {
	path, query, _ := strings.Cut(write.Path, "?")
	target, err := url.ParseRequestURI(c.srv.cfg.Root + path)
	if err != nil || isRead(write.Method) {
		return nil, model.Errorf(model.Invalid, "specify a method that writes, and a path below the root of the API")
	}

	target.RawQuery = query
	sub := &call{srv: c.srv, request: c.request, caller: c.caller, heldShares: c.heldShares}
	sub.partOfSite = true
	sub.outcome = outcome{writer: c.writer, header: c.header, chargedOrgID: c.chargedOrgID}
	sub.req = c.req.WithContext(c.req.Context()) // a shallow copy
	sub.req.Method = write.Method
	sub.req.URL = target

	// Drop the outer request's headers, such as its idempotency key and conditions. Only Prefer applies to each request.
	sub.req.Header = http.Header{"Prefer": c.req.Header.Values("Prefer")}
	if err := findEndpoint(sub); err != nil {
		return nil, err
	}

	if sub.endpoint.inSite == notInSite || sub.params["org"] != c.params["org"] {
		return nil, model.Errorf(model.Invalid,
			"a site only creates, updates and deletes objects of its organization: send this request on its own")
	}

	// Other parameters, such as dry_run or the size of waves, only make sense for the site as a whole.
	for name := range sub.query {
		if name != "parts" && name != "no_delete" && name != "default" {
			return nil, model.Errorf(model.Invalid, "the query may have only parts, no_delete and default, not %.40q", name)
		}
	}

	if err := setSiteBody(sub, write); err != nil {
		return nil, err
	}

	if write.IfMatch == "" {
		return sub, nil
	}

	// Remove the header afterward, or checkedWrite would evaluate it again after the site's earlier changes.
	sub.req.Header.Set("If-Match", write.IfMatch)
	defer sub.req.Header.Del("If-Match")
	if _, err := sub.scope(tx); err != nil {
		return nil, err
	}

	return sub, checkConditions(sub, tx)
}

// setSiteBody does what readBody does for a request from a client: it stores and validates the body of sub.
func setSiteBody(sub *call, w model.SiteWrite) error {
	kind := sub.endpoint.body
	sub.body = w.Body
	if kind.isUpload() {
		sub.body = w.Content
	}

	usesWrongField := len(w.Body)+len(w.Content) > len(sub.body)
	switch limit := kind.limit(&sub.srv.cfg); {
	case usesWrongField, kind == noBody && len(sub.body) > 0:
		return model.Errorf(model.Invalid, "specify content for an upload, neither for a deletion, and otherwise body")
	case int64(len(sub.body)) > limit:
		return model.Errorf(model.TooLarge, "the body is larger than %d bytes", limit)
	case kind != noBody && !kind.isUpload():
		return checkDocument(sub, '{')
	}

	return nil
}

// createdIDs returns the ids of the object and the settings that one of a site's requests has explicitly created, so
// that the site can record them as its own. Indirect effects, such as the applications that a role installs on hosts,
// do not count. result is the value of the request's response.
//
// A site may only prune what it owns.
func createdIDs(c *call, tx *state.Tx, at scope, result any) (ids []string) {
	type keyed struct{ Key string }
	var doc struct {
		UUID                           string
		Settings, NewOrUpdatedSettings []keyed
	}

	ownerID := at.owner.ID
	if c.endpoint.inSite == createsInSite {
		// The response to a creation is always a JSON object, so this cannot fail.
		_ = json.Unmarshal(model.ToJSON(result), &doc)
		ownerID = doc.UUID
		ids = []string{doc.UUID}

		// Only the settings in the request's body count, and they are decoded next.
		doc.Settings = nil
	}

	if !c.endpoint.body.isUpload() {
		// This fails for a deletion, which has no body and creates no settings.
		_ = json.Unmarshal(c.body, &doc)
	}

	for _, s := range slices.Concat(doc.Settings, doc.NewOrUpdatedSettings) {
		key := model.SettingKey(ownerID, s.Key)
		_, existed := state.Get[model.SettingRow](tx.Before(), key)
		if row, ok := state.Get[model.SettingRow](tx, key); ok && !existed {
			ids = append(ids, row.ID)
		}
	}

	return slices.DeleteFunc(ids, func(id string) bool { return id == "" })
}

// withWriteTitle prefixes the error from a site's request with that request's title, or with its index if it has none.
func withWriteTitle(i int, w model.SiteWrite, err error) error {
	var e *model.Error
	if !errors.As(err, &e) || len(e.Messages) == 0 {
		return err
	}

	title := fmt.Sprintf("%.300s", w.Title)
	if title == "" {
		title = fmt.Sprintf("writes[%d]", i)
	}

	out := *e
	out.Messages = append([]string{title + ": " + e.Messages[0]}, e.Messages[1:]...)
	return &out
}
