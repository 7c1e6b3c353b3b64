package api

import (
	"maps"
	"net/http"
	"net/url"
	"slices"
	"sync"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// routesByName has all routes by their names and levels.
var routesByName = sync.OnceValue(func() map[[2]string]spec.Route {
	all := map[[2]string]spec.Route{}
	for _, route := range spec.Routes() {
		all[[2]string{route.Name, route.Level}] = route
	}

	return all
})

// operationCall returns the call for one of a site's operations. It has the same caller as c, and shares its limits.
func operationCall(c *call, op site.Operation) *call {
	sub := &call{srv: c.srv, request: c.request, caller: c.caller, heldShares: c.heldShares}
	sub.partOfSite = true
	sub.outcome = outcome{writer: c.writer, header: c.header, chargedOrgID: c.chargedOrgID}
	sub.route = routesByName()[[2]string{op.Route, op.Level}]
	sub.endpoint = c.srv.endpoints[op.Route].forRequest()
	sub.endpoint.exports = c.endpoint.exports
	sub.params = op.Params
	sub.query = url.Values{op.Flag: {"true"}}
	sub.body = op.Body

	// Drop the outer request's headers, such as its conditions. Only Prefer applies to each operation.
	sub.req = c.req.WithContext(c.req.Context()) // a shallow copy
	sub.req.Method = sub.route.Method
	sub.req.Header = http.Header{"Prefer": c.req.Header.Values("Prefer")}
	return sub
}

// siteOrganization returns the organization as viewer may see it in r.
func siteOrganization(c *call, r state.Reader, at scope, viewer caller) site.Organization {
	org := site.Organization{Row: at.org, State: r, Latest: r, Grants: viewer.grantsOf(r, at.org.ID)}
	org.BodyBytes = len(c.body)
	org.Driver = c.srv.cfg.Machines.Driver
	org.MayCall = func(route string) bool { return org.Grants.At("", "").Has(c.srv.endpoints[route].need) }
	org.Read = func(op site.Operation) (any, error) {
		if err := c.req.Context().Err(); err != nil {
			return nil, err
		}

		sub := operationCall(c, op)
		sub.caller = viewer
		sub.siteGrants = &org.Grants
		at, err := sub.scope(r)
		if err != nil {
			return nil, err
		}

		// A comparison would confirm guesses at the secrets. Whoever can deploy here can learn them with any login.
		doc, err := sub.endpoint.read(sub, r, at)
		if err != nil || !sub.showsSecret || at.permissions.Has(model.PermDeploy) {
			return doc, err
		}

		return doc, viewer.checkRecentLogin(r, at.org.ID)
	}

	return org
}

// grantsIn returns the caller's grants. The reads for a site all use one state, so they share one lookup.
func (c *call) grantsIn(r state.Reader, orgID string) access.Grants {
	if c.siteGrants != nil {
		return *c.siteGrants
	}

	return c.caller.grantsOf(r, orgID)
}

// writeSitePart runs one of a site's operations with the permissions and checks of its endpoint.
func writeSitePart(c *call, tx *state.Tx, op site.Operation) (any, error) {
	if err := c.req.Context().Err(); err != nil {
		return nil, err
	}

	// An application's document includes small files, and the comparison has limited its size without them.
	sub := operationCall(c, op)
	limit := sub.endpoint.body.limit(&c.srv.cfg)
	for _, body := range append(slices.Collect(maps.Values(op.Files)), op.Body) {
		if int64(len(body)) > limit && sub.endpoint.body != largeBody {
			return nil, model.Errorf(model.Invalid, "its document or one of its files is larger than %d bytes", limit)
		}
	}

	write := sub.endpoint.write
	switch {
	case op.Tree != nil:
		write = (&treeUpload{tree: op.Tree}).store
	case op.Files != nil:
		write = withTemplated(func(_ *call, tx *state.Tx, owner fileOwner) (any, error) {
			return nil, orchestrate.PutFileContents(tx, owner.orgID, owner.objectID, maps.All(op.Files))
		})
	}

	at, result, err := checkedWrite(sub, tx, write)
	if err == nil && op.FreesHost {
		err = machines.FreeHost(tx, at.org.ID, at.host.ID)
	}

	return result, err
}

// provisionForSite is writeSitePart for an operation that provisions a host. The machine waits for the site's rollout.
func provisionForSite(c *call, tx *state.Tx, op site.Operation) (any, error) {
	if err := c.req.Context().Err(); err != nil {
		return nil, err
	}

	sub := operationCall(c, op)
	at, machine, err := checkedWrite(sub, tx, sub.endpoint.write)
	if err != nil {
		return nil, err
	}

	// The comparison only predicts the host's driver, so check the work that was actually stored.
	if work, ok := machines.WorkOn(tx, at.host.ID); ok && work.ErasesServer && !op.MayErase {
		return nil, model.Errorf(model.Conflict, "this erases a physical server; nothing was done: to allow that, "+
			"pass --destroy %s", model.ShellWord(work.Name))
	}

	c.machineWarnings = model.Union(c.machineWarnings, sub.machineWarnings)
	if c.rollout != nil && c.rollout.Unreleased {
		err = machines.AwaitRelease(tx, at.host.ID, c.rollout)
	}

	return machine, err
}

// awaitedApply describes the work of an apply, after it has started its repairs.
func awaitedApply(c *call, doc model.SiteRequest, compared *site.Comparison) model.AwaitedApply {
	apply := model.AwaitedApply{Site: doc.Site, Only: doc.Only, Rollouts: rolloutIDs(c), Machines: compared.NewMachines()}

	// Drift that the apply doesn't repair is not its failure.
	switch {
	case c.flag("no_repair", false), c.query.Has(spec.ParamEmergency):
		apply.DriftBefore = model.IgnoreDrift()
	case c.query.Has(spec.ParamPlan):
		apply.DriftBefore = model.PlanTime(c.query.Get(spec.ParamPlan))
	}

	return apply
}
