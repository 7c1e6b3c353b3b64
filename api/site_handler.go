package api

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/siterecord"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func siteEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"sites.apply": {
			need:     model.PermEdit,
			secrets:  noSecrets,
			body:     siteBody,
			newSteps: prepared(decodeSite, applySite),
		},
		"sites.compare": {
			need:    model.PermView,
			secrets: noSecrets,
			body:    siteBody,
			audit:   changesNothing,
			run:     withBody(showSiteComparison),
		},
		"sites.export": {need: model.PermView, secrets: marksSecrets, exports: true, read: exportSite},
		"sites.list": reading(model.PermView, noSecrets, func(_ *call, r state.Reader, at scope) (any, error) {
			var docs []model.Site
			for _, row := range state.List[model.SiteRow](r, model.ObjectsOf(at.org.ID)) {
				docs = append(docs, row.Site)
			}

			return list(docs), nil
		}),
	}
}

func exportSite(c *call, r state.Reader, at scope) (any, error) {
	unmasked := c.flag("unmasked", false)
	if unmasked && !at.grants.Everywhere().Has(model.PermSecrets) {
		return nil, model.Errorf(model.Forbidden, "you don't have permission to read all secrets of %s: ask an "+
			"administrator for the secrets permission in the organization, including every environment and host", at.org.Name)
	}

	state.Admit(r, at.org.ID)
	c.showsSecret = unmasked
	return siteOrganization(c, r, at, c.caller).Export(c.req.Context(), unmasked)
}

// showSiteComparison compares a site without trying its writes, so it also serves callers who may not apply the site.
func showSiteComparison(c *call, view *state.View, at scope, doc model.SiteRequest) (any, error) {
	view, release := view.WithAdmission(c.admit).Until(currentContext{&c.request})
	defer release()
	defer c.releaseCPUSlot()

	compared, err := compareSite(c, view, at, doc)
	if err != nil {
		return nil, err
	}

	return compared.Result(view), nil
}

// compareSite compares a site with the latest state, or a hotfix with its environment's version of it.
func compareSite(c *call, r state.Reader, at scope, doc model.SiteRequest) (*site.Comparison, error) {
	// The differences depend on what the caller may see, and a reviewer must get the same plan as the author.
	author := c.caller
	if stored := c.gates.stored; stored != nil {
		var ok bool
		if author, ok = callerOfActor(r, stored.Actor); !ok {
			return nil, gate.ErrOutdated()
		}
	}

	latest := r
	if doc.Hotfix != "" {
		track, err := namedTrack(r, at, doc.Hotfix)
		if err != nil {
			return nil, err
		}

		r = revision.Head(r, track.ID)
	}

	org := siteOrganization(c, r, at, author)
	org.Latest = latest
	return org.Compare(c.req.Context(), doc)
}

// decodeSite decodes a large body once, however often its transaction runs.
func decodeSite(c *call) (model.SiteRequest, error) { return model.Decode[model.SiteRequest](c.body) }

// applySite compares a site with the organization, and writes the differences in one transaction, with one rollout. The
// response is the site's record.
func applySite(c *call, tx *state.Tx, at scope, doc model.SiteRequest) (any, error) {
	if err := siterecord.CheckRequest(tx, at.org.ID, doc); err != nil {
		return nil, err
	}

	// These reads are not tracked, or every report of a host would be a conflict. A concurrent edit of a row that the
	// site overwrites still conflicts with that write.
	compared, err := compareSite(c, tx.Before(), at, doc)
	if err != nil {
		return nil, err
	}

	// The reason may name objects that only the author may see.
	if compared.Refusal != nil && c.gates.isReview {
		return nil, gate.ErrOutdated()
	}

	if compared.Refusal != nil {
		return nil, compared.Refusal
	}

	edits, provisions, err := compared.Operations()
	if err != nil {
		return nil, err
	}

	c.siteDigest = state.Digest(model.ToJSON([]any{doc.Site, doc.Hotfix, site.Digest(edits), site.Digest(provisions)}))
	c.addWarnings(compared.Warnings()[:min(len(compared.Warnings()), maxWarnings)])
	err = writeSite(c, tx, at, doc, len(edits) > 0, func() error { return runEdits(c, tx, compared, edits) })
	if err != nil {
		return nil, err
	}

	describeApply(c, tx, doc)
	return afterDelivery(func() (any, error) {
		record, err := finishSite(c, tx, at, doc, compared, compared.SkipOutdated(tx.Untracked(), provisions))
		if err != nil {
			return nil, err
		}

		return record, machines.PostponeDestructions(tx, awaitedApply(c, doc, compared))
	}), nil
}

// runEdits makes the edits of a site, and refuses them if they look like an accident.
func runEdits(c *call, tx *state.Tx, compared *site.Comparison, edits []site.Operation) error {
	before := tx.UntrackedSnapshot()
	err := compared.Run(tx, edits, func(op site.Operation) (any, error) { return writeSitePart(c, tx, op) })
	if err != nil {
		return err
	}

	// The reason may name hosts that only the author may see.
	err = compared.RefuseAccidents(before, tx.Untracked())
	if err != nil && c.gates.stored != nil {
		return gate.ErrOutdated()
	}

	return err
}

// writeSite calls write, which makes the edits of a site or a hotfix, and then checks them as a whole.
func writeSite(c *call, tx *state.Tx, at scope, doc model.SiteRequest, hasEdits bool, write func() error) error {
	if doc.Hotfix != "" && hasEdits {
		return writeHotfix(c, tx, at, doc, write)
	}

	if err := delivery.ApplySite(tx, at.org.ID, write); err != nil {
		return err
	}

	if err := revision.CheckNoUndo(tx, at.org.ID, doc.Override); err != nil {
		return err
	}

	return siterecord.CheckDestructions(tx)
}

func writeHotfix(c *call, tx *state.Tx, at scope, doc model.SiteRequest, write func() error) error {
	track, err := namedTrack(tx, at, doc.Hotfix)
	if err != nil {
		return err
	}

	omitted, err := delivery.Hotfix(tx, track, doc.Override, write)
	for _, object := range omitted[:min(len(omitted), maxWarnings)] {
		c.addWarnings([]string{"the hotfix omits " + object + ", because it changes only " + doc.Hotfix})
	}

	return err
}

// finishSite runs after the delivery of a site's edits, and before quotas and gates are checked. It returns the site's
// record.
func finishSite(
	c *call, tx *state.Tx, at scope, doc model.SiteRequest, compared *site.Comparison, provisions []site.Operation,
) (any, error) {
	// Provisioning delivers all earlier writes of its transaction without waves, so it can't come earlier.
	err := compared.Run(tx, provisions, func(op site.Operation) (any, error) { return provisionForSite(c, tx, op) })
	if err != nil {
		return nil, err
	}

	approver := model.Actor{UserID: cmp.Or(c.gates.stored, &model.StoredRequestRow{}).ApproverID}
	grants := at.grants.Union(access.GrantsOf(tx, approver, at.org.ID))
	isLast := compared.IsRecorded() && compared.MayReplaceLastApply(grants)
	if compared.IsRecorded() && !isLast && !tx.IsDryRun() {
		c.addWarnings([]string{"you may not deploy all of site " + doc.Site + ", so an older checkout can undo this " +
			"apply, unless someone with that permission approves or repeats it"})
	}

	record, err := compared.Record(tx, isLast)
	if err != nil {
		return nil, err
	}

	// A commit that needs no approval, such as the revert of a waiting one, makes the earlier request obsolete too.
	if !tx.IsDryRun() && c.gates.stored == nil && compared.IsRecorded() {
		if err := gate.WithdrawApplies(tx, at.org.ID, c.caller.asActor(), model.StoredApply{Site: doc.Site}); err != nil {
			return nil, err
		}
	}

	if c.gates.stored != nil {
		siterecord.Unblock(tx, at.org.ID, doc)
	}

	// The review of a stored request has no differences, because they show what its author may see.
	if c.isDryRun {
		result := compared.Result(tx.Untracked())
		c.selection.Site = &result
		c.selection.DeletedSecrets = compared.DeletedSecrets()
		c.selection.LeftAlone = result.LeftAlone()
	}

	if doc.Hotfix != "" {
		track, _ := namedTrack(tx, at, doc.Hotfix) // the comparison has found it
		return record, startRepairs(c, tx, at, rollout.RepairRequest{Site: doc.Site, EnvID: track.Key()})
	}

	isPartial := len(doc.Only) > 0
	if !isPartial {
		mayDeploy := func(envID string) bool { return grants.Throughout(envID).Has(model.PermDeploy) }
		if err := revision.MarkMerged(tx, at.org.ID, doc.Site, doc.Merged, mayDeploy); err != nil {
			return nil, err
		}
	}

	awaitsPromotion := slices.ContainsFunc(state.Created[model.RevisionRow](tx), func(row *model.RevisionRow) bool {
		return row.Waits
	})

	return record, startRepairs(c, tx, at, rollout.RepairRequest{
		Site:      doc.Site,
		Owns:      compared.Owns(record),
		IsPartial: isPartial,
		Handover:  rollout.HandoverOf(tx, at.org.ID, awaitsPromotion),
	})
}

// findOrReplaceApply sets row.Apply for an apply that has to wait, and returns the stored request that already covers
// it. If there is none, it withdraws the request that row replaces, and returns nil.
func findOrReplaceApply(c *call, tx *state.Tx, row *model.StoredRequestRow) (*model.StoredRequestRow, error) {
	doc, err := decodeSite(c)
	if err != nil {
		return nil, err
	}

	// Repairs change whenever a machine does, so they don't identify an apply.
	trial := *c
	trial.repairs = rollout.Repairs{}
	trial.query = maps.Clone(c.query)
	trial.query.Set("no_repair", "true")
	edits, err := tryPlan(&trial, tx.Before())
	if err != nil {
		return nil, err
	}

	digest := state.Digest(model.ToJSON([]any{edits.ID, doc.Base, doc.SiteSource, row.At}))
	row.Apply = model.StoredApply{Site: doc.Site, Hotfix: doc.Hotfix, Digest: digest}
	if same, err := gate.FindApply(tx, *row, !c.flag("no_repair", false)); same != nil || err != nil {
		return same, err
	}

	return nil, gate.WithdrawApplies(tx, row.OrgID, row.Actor, row.Apply)
}

// describeCommit returns a suffix for the audit message of an apply, with its Git commit, author and message.
func describeCommit(doc model.SiteRequest) string {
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
		parts = append(parts, fmt.Sprintf("%.200q", strings.ReplaceAll(subject, `"`, "'")))
	}

	if len(parts) == 0 {
		return ""
	}

	return " (" + model.PlainText(strings.Join(parts, ", ")) + ")"
}

// describeApply records which site and commit the request's revision comes from.
func describeApply(c *call, tx *state.Tx, doc model.SiteRequest) {
	source := model.RevisionSource{Site: doc.Site, Commit: doc.Commit, Author: doc.Author, Message: doc.Message}
	if doc.Dirty {
		source.Message = strings.TrimSpace(doc.Message + " (with uncommitted changes)")
	}

	delivery.DescribeRevision(tx, source)
	c.site = doc.Site

	what := "site " + doc.Site
	if doc.Hotfix != "" {
		what = "a hotfix of " + what + " to " + doc.Hotfix
	}

	c.rolloutTitle = "Apply " + what
	c.summary = "applied " + what + describeCommit(doc)
}

// warnOfSiteEdits makes the endpoints that change what a site can declare warn if a site owns the changed object
// or setting.
func warnOfSiteEdits(all map[string]endpoint) {
	routes := []string{"files", "parameters", "thumb", "trees", "host.instance", comoditWorkflowRoutes}
	for _, t := range model.Types() {
		if !t.Local && t.Owner != "" {
			routes = append(routes, t.Route)
		}
	}

	edit := regexp.MustCompile(`^(` + strings.Join(routes, "|") + `)\.(create|update|rename|delete|set|content\.set)$|` +
		`settings\.(update|bulk|delete)$|^organizations\.(update|rename)$|^host\.drift\.adopt$`)
	for name, e := range all {
		switch newSteps := e.newSteps; {
		case !edit.MatchString(name):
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
	owned := siterecord.OwnedHosts(tx.Before(), at.org.ID, hosts)
	if len(owned) == 0 {
		return
	}

	warnOfOwnedEdits(c, c.rolloutServices().TryEdit(tx, action, owned), at, func(owner model.Owner) bool {
		return owner.Level == model.LevelHost || owner.Level == model.LevelContext
	})
}

// warnOfOwnedEdits adds the result of siterecord.EditWarnings to the response and to the plan of a dry run.
func warnOfOwnedEdits(c *call, tx *state.Tx, at scope, isTarget func(model.Owner) bool) {
	c.siteWarnings = siterecord.EditWarnings(tx, at.org.ID, isTarget)
	c.addWarnings(c.siteWarnings)
}
