package orchestrate

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// maxSites is how many sites an organization may have.
const maxSites = 100

// collected has the edits of a transaction that Together plans at its end.
type collected struct {
	active bool
	plan   model.DeferredPlan
}

func collectedBy(tx *state.Tx) *collected {
	type key struct{}
	return state.Cached(tx, key{}, func() *collected { return &collected{} })
}

// collect adds an edit to the plan of Together. It returns false if the edit has to be planned on its own.
func collect(tx *state.Tx, p model.DeferredPlan) bool {
	c := collectedBy(tx)
	switch {
	case !c.active || p.Force || p.Unsent || runningPlanOf(tx).plan != nil:
		return false
	case p.Kind == model.DeferredSettings:
		c.plan.Settings = append(c.plan.Settings, model.OwnerKeys{Owner: p.Owner, Keys: p.Keys})
	case p.Kind != model.DeferredApplication:
		return false
	case !slices.Contains(c.plan.AppIDs, p.AppID):
		c.plan.AppIDs = append(c.plan.AppIDs, p.AppID)
	}

	return true
}

// Together runs the writes of a site, and plans their changes from the state before the transaction to the state after
// the last write. So no host gets a state in between. The rollout of the transaction must have the Site, so that it
// merges the changes of each host.
func Together(tx *state.Tx, orgID, site string, writes func() error) error {
	tx.AllowLarge()
	c := collectedBy(tx)
	*c = collected{active: true, plan: model.DeferredPlan{OrgID: orgID, Kind: model.DeferredSite, Site: site}}
	err := writes()
	if err == nil {
		err = resolveHostLists(tx, orgID)
	}

	c.active = false
	if err != nil {
		return err
	}

	return withGenerated(tx, state.Created[model.ContextRow](tx), func() error {
		if err := planInstallationsAgain(tx); err != nil {
			return err
		}

		return planChanges(tx, tx.Before(), c.plan)
	})
}

// planInstallationsAgain replaces the changes that install applications in this transaction, because later writes may
// have changed how the applications render.
func planInstallationsAgain(tx *state.Tx) error {
	byHost := map[string][]*model.Change{}
	for _, c := range OwnChanges(tx) {
		byHost[c.HostID] = append(byHost[c.HostID], lookup.WithTasks(tx, c))
	}

	contexts := state.Created[model.ContextRow](tx)
	slices.SortStableFunc(contexts, func(a, b *model.ContextRow) int { return cmp.Compare(a.Position, b.Position) })
	for _, ctx := range contexts {
		if _, ok := state.Get[model.InstanceRow](tx, ctx.HostID); !ok {
			continue
		}

		for _, c := range byHost[ctx.HostID] {
			if slices.Equal(applicationsOf(c), []string{lookup.ApplicationName(tx, ctx.AppID)}) {
				state.Delete[model.Change](tx, c.ID)
			}
		}
	}

	for hostID := range byHost {
		if err := freeNumbers(tx, hostID); err != nil {
			return err
		}
	}

	for _, ctx := range contexts {
		if _, ok := state.Get[model.InstanceRow](tx, ctx.HostID); !ok {
			continue
		}

		if _, err := QueueChange(tx, ctx.HostID, plan.Install(tx, ctx)); err != nil {
			return err
		}
	}

	return nil
}

// leaveToRoles handles an application that a site no longer lists for a host, but that one of the host's roles assigns.
// The application stays installed on behalf of the role, and loses its own settings.
func leaveToRoles(tx *state.Tx, found *model.ContextRow) error {
	ctx := *found
	ctx.ByRole = true
	ctx.Version++
	if err := state.Put(tx, &ctx); err != nil {
		return err
	}

	return BulkSettings(tx, lookup.OwnerOf(&ctx), nil, false, Trigger{Handlers: true})
}

// freeNumbers gives back the last numbers of a host's changes that the transaction has both created and deleted.
func freeNumbers(tx *state.Tx, hostID string) error {
	counter, ok := state.Edit[model.ChangeCounter](tx, hostID)
	if !ok {
		return nil
	}

	first := 0
	if old, ok := state.Get[model.ChangeCounter](tx.Before(), hostID); ok {
		first = old.Next
	}

	for ; counter.Next > first; counter.Next-- {
		if _, used := state.Find[model.Change](tx, model.ChangeNumbered(hostID, counter.Next-1)); used {
			break
		}
	}

	return state.Put(tx, counter)
}

// ofSameSite reports whether two rollouts carry writes of the same site.
func ofSameSite(a, b *model.RolloutRow) bool { return a.Site != "" && a.Site == b.Site }

// mergeForSite is takeOver for the rollout of a site. If the host has an unsent change in it already, that gets the
// tasks of queued, which is deleted, and merged is true.
func mergeForSite(tx *state.Tx, ro *model.RolloutRow, queued *model.Change) (merged bool, err error) {
	c := lookup.WithTasks(tx, queued)
	into := unsentIn(tx, ro, queued.HostID)
	var lists [][]model.Task
	if into == nil {
		if lists, err = takeOverSite(tx, ro, c); err != nil {
			return false, err
		}
	}

	if into == nil || !slices.Contains(applicationsOf(into), c.Tasks[0].Origin.Application) {
		if _, err := takeOver(tx, ro, c); err != nil {
			return false, err
		}
	}

	if into == nil {
		c.Description = ro.Title
		c.Tasks = plan.JoinTasks(append(lists, c.Tasks)...)
		err = agents.CreateChange(tx, c)
		*queued = *c
		return false, err
	}

	into.Tasks = plan.JoinTasks(into.Tasks, c.Tasks)
	into.Secrets = model.AddOwners(into.Secrets, c.Secrets)
	into.Keys = union(into.Keys, c.Keys)
	into.Warnings = union(into.Warnings, c.Warnings)
	state.Delete[model.Change](tx, c.ID)
	if err := agents.CreateChange(tx, into); err != nil {
		return true, err
	}

	return true, freeNumbers(tx, c.HostID)
}

// unsentIn returns, with its tasks, the last change of a host in a rollout, or nil if there is none or it was sent.
func unsentIn(r state.Reader, ro *model.RolloutRow, hostID string) *model.Change {
	row, ok := state.Get[model.RolloutHostRow](r, model.RolloutHostKey(ro.Key(), hostID))
	if !ok || len(row.Changes) == 0 {
		return nil
	}

	c, ok := state.Find[model.Change](r, model.ChangeNumbered(hostID, row.Changes[len(row.Changes)-1]))
	if !ok || c.Done || c.Order != "" {
		return nil
	}

	return lookup.WithTasks(r, c)
}

// takeOverSite returns the tasks that c's host has yet to complete from the same site's stopped rollouts, and from
// changes to the same applications that wait behind them. It deletes the unsent changes among these. That way a
// correction does not wait behind the mistake, and the host never receives the mistake.
func takeOverSite(tx *state.Tx, ro *model.RolloutRow, c *model.Change) (lists [][]model.Task, err error) {
	var apps []string
	changes := slices.Concat(state.List[model.Change](tx, model.FailedChangesOf(c.HostID)),
		state.List[model.Change](tx, model.OpenChangesOf(c.HostID)))
	for _, earlier := range slices.Compact(agents.ByNumber(changes)) {
		if earlier.OrderNum >= c.OrderNum || (!earlier.Done && earlier.Order != "") {
			continue
		}

		of, ok := state.Get[model.RolloutRow](tx, earlier.Rollout)
		stopped := ok && ofSameSite(ro, of) && of.Halt == model.RolloutStopped
		earlier = lookup.WithTasks(tx, earlier)
		switch own := applicationsOf(earlier); {
		case earlier.Done && stopped && of.ID == ro.Replaces:
			h, _ := state.Get[model.HostRow](tx, c.HostID)
			rest := plan.Retry(tx, h, earlier, true)
			lists = append(lists, rest.Tasks)
			c.Retries = earlier.ID
			c.Secrets = model.AddOwners(c.Secrets, rest.Secrets)
			err = storeContents(tx, ro.OrgID, rest)
		case !earlier.Done && (stopped || slices.ContainsFunc(own, func(name string) bool {
			return slices.Contains(apps, name)
		})):
			lists = append(lists, earlier.Tasks)
			apps = append(apps, own...)
			c.Keys = union(c.Keys, earlier.Keys)
			err = agents.DeleteUnsent(tx, earlier, model.RolloutSkipped, "rollout "+ro.ID+" took over")
		}

		if err != nil {
			return nil, err
		}
	}

	return lists, nil
}

// RecordSite records the ids of what the writes of a site have created, and forgets others. Errors: Invalid (the name),
// Conflict (the organization has too many sites).
func RecordSite(tx *state.Tx, orgID, name string, created, forget []string) (model.Site, error) {
	if err := model.CheckName("site", name); err != nil {
		return model.Site{}, err
	}

	row := &model.SiteRow{OrgID: orgID, Site: model.Site{Name: name}}
	if old, ok := state.Get[model.SiteRow](tx, row.Key()); ok {
		created = slices.Concat(created, old.Objects)
	} else if len(created) > 0 && len(state.Keys[model.SiteRow](tx, model.ObjectsOf(orgID))) >= maxSites {
		return row.Site, model.Errorf(model.Conflict,
			"this organization has %d sites, which is the maximum: prune all objects of one", maxSites)
	}

	slices.Sort(forget)
	row.Objects = slices.DeleteFunc(append([]string{}, slices.Compact(slices.Sorted(slices.Values(created)))...),
		func(id string) bool {
			_, gone := slices.BinarySearch(forget, id)
			return gone
		})

	if len(row.Objects) == 0 {
		state.Delete[model.SiteRow](tx, row.Key())
		return row.Site, nil
	}

	return row.Site, state.Put(tx, row)
}
