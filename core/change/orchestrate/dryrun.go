package orchestrate

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// Limits of a dry run.
const (
	maxDryRunHosts = 100              // hosts shown with their steps
	maxDryRunCheck = 10 * time.Second // time for checking the hosts that are not shown
)

// DryRun describes the effects of a transaction that will not be committed: the objects that it writes, and each host's
// changes with the differences in its files. Only hosts for which mayRead returns true are included. Secrets, and
// anything that the permission check see hides, are masked.
//
// The first maxDryRunHosts hosts are planned and shown, or fewer if their changes are large. The rest are only counted.
// For a machine that is about to be provisioned, the plan shows the files rendered for it and what will be installed
// once its agent has enrolled. DryRun writes to tx, and stops when ctx ends.
func DryRun(ctx context.Context, tx *state.Tx, mayRead func(*model.HostRow) bool, see resolve.See) (model.Plan, error) {
	out := model.Plan{
		DryRun:     true,
		Objects:    []model.PlanObjects{},
		Hosts:      []model.PlanHost{},
		Uninstalls: map[string][]string{},
	}
	if err := delivery.Deliver(tx); err != nil {
		return out, err
	}

	for _, d := range tx.WritesByKind() {
		if isShownKind(d.Kind) {
			out.Objects = append(out.Objects, model.PlanObjects{Kind: shownKind(tx, d.Kind), Count: d.Count})
		}
	}

	lists, err := planLists(ctx, tx, see)
	if err != nil {
		return out, err
	}

	var places []hostPlace
	for _, id := range lists.hostIDs {
		host, ok := state.Get[model.HostRow](tx, id)
		if !ok {
			continue
		}

		if !mayRead(host) {
			out.NoAccessToAllResources = true
			continue
		}

		place := hostPlace{host: host, env: lookup.EnvironmentName(tx, host.EnvID())}
		places = append(places, place)
	}

	slices.SortFunc(places, func(a, b hostPlace) int {
		return cmp.Or(cmp.Compare(a.env, b.env), cmp.Compare(a.host.Name, b.host.Name))
	})

	// The write may have left its hosts to a deferred plan, or to their turns. Plan the ones that we show.
	planned, err := planFirstHosts(ctx, tx, firstHostIDs(places, maxDryRunHosts))
	if err != nil {
		return out, err
	}

	shown := places[:planned]
	for _, place := range places {
		out.Environments = append(out.Environments, place.env)
	}

	out.Environments = slices.Compact(out.Environments)
	out.Count = len(places)
	out.Observed = countObserved(tx, places)
	out.LeftOut = len(places) - len(shown)
	if err := describeHosts(ctx, tx, &out, shown, lists, see); err != nil {
		return out, err
	}

	lists.refuseEarlyFailures(&out, places)
	if !needsAllHosts(tx) {
		return out, nil
	}

	refuseConflicts(&out)
	return out, checkUnshownHosts(ctx, tx, &out, places[len(shown):], lists, see)
}

// planFirstHosts calls delivery.PlanAhead for hosts until their changes exhaust a delivery.TaskBudget. It returns how
// many it has planned, which is at least one unless ids is empty.
func planFirstHosts(ctx context.Context, tx *state.Tx, ids []string) (int, error) {
	budget := delivery.NewTaskBudget(tx)
	for i, id := range ids {
		if err := ctx.Err(); err != nil {
			return 0, err
		}

		if budget.IsExhausted() {
			return i, nil
		}

		if err := delivery.PlanAhead(tx, id); err != nil {
			return 0, err
		}
	}

	return len(ids), nil
}

func firstHostIDs(places []hostPlace, limit int) []string {
	return slicesx.Map(places[:min(len(places), limit)], func(p hostPlace) string { return p.host.ID })
}

// review is a note that a dry run is for the approver of a stored request.
type review struct{}

// NoteReview tells DryRun that someone will approve a request because of its plan.
func NoteReview(tx *state.Tx) { tx.Note(review{}) }

// needsAllHosts reports whether a dry run also checks the hosts that it does not show. That is worth the time if it
// releases what other people may have written: a site, a promotion or a stored request.
func needsAllHosts(tx *state.Tx) bool {
	isSite := func(ro *model.RolloutRow) bool { return ro.Site != "" }
	isPromotion := func(row *model.RevisionRow) bool { return len(row.Promotes) > 0 }
	return len(state.Notes[review](tx)) > 0 || slices.ContainsFunc(state.Created[model.RolloutRow](tx), isSite) ||
		slices.ContainsFunc(state.Created[model.RevisionRow](tx), isPromotion)
}

// checkUnshownHosts plans the hosts that a dry run does not show, looking for new secrets and for a step that is
// certain to fail. It stops after the first batch with such a step, or after maxDryRunCheck. It sets out.Refused to the
// failures and out.Unchecked to the number of hosts that it did not reach.
func checkUnshownHosts(
	ctx context.Context, tx *state.Tx, out *model.Plan, places []hostPlace, lists listPlan, see resolve.See,
) error {
	const batchSize = 20
	start := time.Now()
	places = distinctHostsFirst(tx.Untracked(), places)
	for len(places) > 0 && out.Refused == nil && time.Since(start) <= maxDryRunCheck {
		err := tx.RunAndDiscard(func() error {
			planned, err := planFirstHosts(ctx, tx, firstHostIDs(places, batchSize))
			if err != nil {
				return err
			}

			batch := places[:planned]
			places = places[planned:]
			return checkHosts(ctx, tx, out, batch, lists, see)
		})
		if err != nil {
			return err
		}
	}

	unchecked := slicesx.Map(places, func(p hostPlace) string { return p.env + "/" + p.host.Name })

	out.Unchecked = len(unchecked)
	out.AddUnknownSecrets(unchecked)
	return nil
}

// checkHosts adds the new secrets of planned hosts to out, and to out.Refused each one with a step that is certain to
// fail.
func checkHosts(
	ctx context.Context, tx *state.Tx, out *model.Plan, places []hostPlace, lists listPlan, see resolve.See,
) error {
	machines := delivery.NewMachines(tx)
	for _, p := range places {
		if err := ctx.Err(); err != nil {
			return err
		}

		hostPlan := &plan.HostPlan{
			Before:     revision.ViewOf(tx.Before(), p.host.ID),
			After:      revision.ViewOf(tx, p.host.ID),
			NewMachine: machines[p.host.ID] != nil,
		}

		addNewSecrets(out, p.env+"/"+p.host.Name, hostPlan)
		if !staysObserved(tx, p.host) {
			addUninstalls(out, p, lostApplications(hostPlan.Before, hostPlan.After))
		}

		addOverwrites(tx, out, p.host)
		if failure := knownFailure(tx, p.host.ID, lists, see); failure != "" {
			out.Refused = append(out.Refused, model.PlanGroup{Reason: failure, Hosts: []string{p.env + "/" + p.host.Name}})
		}
	}

	return nil
}

// distinctHostsFirst moves the hosts that are most likely to render differently to the front: hosts with their own
// settings, and one host for each combination of environment and labels.
func distinctHostsFirst(r state.Reader, places []hostPlace) []hostPlace {
	var first, rest []hostPlace
	seen := map[string]bool{}
	for _, p := range places {
		kind := string(model.ToJSON([]any{p.env, p.host.Labels}))
		if !seen[kind] || state.Any[model.SettingRow](r, model.SettingsOf(p.host.ID)) {
			first = append(first, p)
		} else {
			rest = append(rest, p)
		}

		seen[kind] = true
	}

	return append(first, rest...)
}

// knownFailure describes the first step that a transaction has queued for a host and that is known to fail or to undo
// another application, or returns "".
func knownFailure(tx *state.Tx, hostID string, lists listPlan, see resolve.See) string {
	for _, c := range delivery.PlannedChanges(tx) {
		if c.HostID != hostID {
			continue
		}

		if c.Conflict != "" {
			return c.Conflict
		}

		for _, t := range lookup.WithTasks(tx, c).Tasks {
			if t.Fail != "" && !lists.IsPremature(c, t.Fail) && (!t.Secret || see.Secrets(c.Secrets)) {
				return t.Description + ": " + t.Fail
			}
		}
	}

	return ""
}

// isShownKind reports whether a dry run lists events of this kind among the written objects. New changes are shown with
// their hosts instead, and internal bookkeeping is not shown at all.
func isShownKind(kind string) bool {
	switch table, _, _ := strings.Cut(kind, "."); table {
	case "notapplied", "presence", "membership", "rollout":
		return false
	}

	return kind != "change.created" && kind != "change.updated"
}

// shownKind returns the kind under which a plan lists a write. An object that is only marked for deletion counts as
// deleted, because that is what the request does for the user.
func shownKind(tx *state.Tx, kind string) string {
	switch kind {
	case "organization.updated":
		for _, org := range state.Changed[model.OrganizationRow](tx) {
			if org.New != nil && org.New.BeingDeleted() {
				return "organization.deleted"
			}
		}
	case "environment.updated":
		for _, env := range state.Changed[model.EnvironmentRow](tx) {
			if env.New != nil && env.New.BeingDeleted() {
				return "environment.deleted"
			}
		}
	}

	return kind
}

// hostPlace is a host and the name of its environment.
type hostPlace struct {
	env  string
	host *model.HostRow
}

// describeHosts appends each shown host to out.Hosts, with the changes that the transaction queued for it and the
// differences in its files. A host on which nothing would change is omitted, and subtracted from out.Count. New
// machines beyond a delivery.TaskBudget are added to out.LeftOut.
func describeHosts(
	ctx context.Context, tx *state.Tx, out *model.Plan, shown []hostPlace, lists listPlan, see resolve.See,
) error {
	byHost := map[string][]*model.Change{}
	for _, c := range delivery.PlannedChanges(tx) {
		byHost[c.HostID] = append(byHost[c.HostID], c)
	}

	budget := plan.MaxDryRunDiffs // shared by all hosts
	machines := delivery.NewMachines(tx)
	installations := delivery.NewTaskBudget(tx)
	for _, place := range shown {
		if err := ctx.Err(); err != nil {
			return err
		}

		baseline, err := delivery.BaselineBefore(tx, place.host)
		if err != nil {
			return err
		}

		hostPlan := plan.HostPlan{
			Before:   revision.ViewOf(tx.Before(), place.host.ID),
			Baseline: baseline,
			After:    revision.ViewOf(tx, place.host.ID),
			Host:     place.host,
			See:      see,
			Budget:   &budget,
		}

		hostPlan.NewMachine = machines[place.host.ID] != nil
		hostPlan.UnknownKeys = sync.OnceValue(func() []string { return unknownKeys(hostPlan.After, place.host.OrgID) })
		if hostPlan.NewMachine && installations.IsExhausted() {
			addNewSecrets(out, place.env+"/"+place.host.Name, &hostPlan)
			out.LeftOut++
			continue
		}

		doc := model.PlanHost{ID: place.host.ID, Environment: place.env, Host: place.host.Name, Changes: []model.PlanChange{}}
		changes := agents.ByNumber(byHost[place.host.ID])
		for i, change := range changes {
			changes[i] = lookup.WithTasks(tx, change)
		}

		// Nothing is queued for a new machine until its agent enrolls, so plan what it would receive then.
		if machine := machines[place.host.ID]; machine != nil {
			if changes, err = planInstallation(tx, place.host, machine); err != nil {
				return err
			}

			doc.Machine = hostPlan.Machine()
		}

		if len(changes)+len(doc.Machine) == 0 { // nothing would change there
			out.Count--
			continue
		}

		describeChanges(tx, &doc, &hostPlan, lists, changes)
		addNewSecrets(out, place.env+"/"+place.host.Name, &hostPlan)
		addUninstalls(out, place, doc.Uninstalls)
		addOverwrites(tx, out, place.host)
		out.Hosts = append(out.Hosts, doc)
	}

	return nil
}

// describeChanges adds a host's changes to its part of a plan.
func describeChanges(
	tx *state.Tx, doc *model.PlanHost, hostPlan *plan.HostPlan, lists listPlan, changes []*model.Change,
) {
	for _, c := range changes {
		shown := hostPlan.Change(c)
		lists.annotate(c, &shown)
		doc.Changes = append(doc.Changes, shown)
	}

	if staysObserved(tx, hostPlan.Host) {
		markObserved(doc)
		return
	}

	for i, c := range changes {
		noteOnceCommands(tx.Untracked(), hostPlan.Host, c, doc.Changes[i].Tasks)
	}

	doc.Uninstalls = lostApplications(hostPlan.Before, hostPlan.After)
}

// staysObserved reports whether a host is observed, and no change is going to end that.
func staysObserved(tx *state.Tx, host *model.HostRow) bool {
	return host.Observed && agents.NextMode(tx.Untracked(), host) == model.ModeObserved
}

func countObserved(tx *state.Tx, places []hostPlace) (count int) {
	for _, place := range places {
		if staysObserved(tx, place.host) {
			count++
		}
	}

	return count
}

// observedWarning explains the plan of an observed host.
const observedWarning = "it is observed, so nothing is changed, and no playbook, script or handler is run; " +
	"differences are reported as drift"

// markObserved says in a host's plan that its changes are only observed.
func markObserved(doc *model.PlanHost) {
	doc.Observed = true
	for i := range doc.Changes {
		change := &doc.Changes[i]
		change.Description = (&model.Change{Description: change.Description, Observed: true}).ShownDescription()
		change.Warnings = append(slices.Clip(change.Warnings), observedWarning)
		change.Risk = ""
		for j, task := range change.Planned {
			if task.Verb != plan.VerbRelease && (task.Action != "" || task.Once) {
				change.Tasks[j].Effect = model.EffectNotRun
			}
		}
	}
}

// lostApplications returns the names of the applications that a host has only in the first of two views.
func lostApplications(before, after revision.View) (names []string) {
	for _, installed := range plan.InstallationsByPosition(before, before.HostID()) {
		_, isKept := state.Find[model.InstallationRow](after, model.InstallationOf(after.HostID(), installed.AppID))
		if !isKept {
			names = append(names, lookup.ApplicationName(before, installed.AppID))
		}
	}

	return names
}

// noteOnceCommands says in the plan of a change whether each of its commands with once will run. shown has one entry
// for each task of the change.
func noteOnceCommands(r state.Reader, host *model.HostRow, c *model.Change, shown []model.PlanTask) {
	// A command that reads no secret may have a guess in the place where an earlier version has read one.
	hidesSecrets := slices.ContainsFunc(resolve.ChainOf(r, lookup.OwnerOf(host)).Owners, func(owner model.Owner) bool {
		return resolve.IsHiddenFromViewer(r, owner)
	})

	for i, task := range c.Tasks {
		for _, command := range agents.OnceCommands(r, host, c.Tasks[i:i+1]) {
			note := "it will run on one host"
			switch {
			case task.Secret || hidesSecrets: // the answer would confirm a guess
				note += ", unless it has already run with the same values"
			case agents.HasRun(r, command):
				note = "it has already run, and will not run again"
			}

			shown[i].Note = strings.TrimSuffix(note+"; "+shown[i].Note, "; ")
		}
	}
}

// unknownKeys returns the variables whose values may change when new machines enroll: facts, properties, host lists,
// the settings of roles that select by what machines report, and all settings that link or refer to those.
func unknownKeys(view revision.View, orgID string) []string {
	rows := slices.Concat(
		state.List[model.SettingRow](view, model.PropertiesOf(orgID)),
		state.List[model.SettingRow](view, model.HostListsOf(orgID)),
	)

	matcher := fleet.NewRoleMatcher(view, orgID)
	for _, role := range matcher.Roles {
		if matcher.ReadsMachines() && role.Untrusted != "" {
			rows = append(rows, lookup.SettingRows(view, role.ID)...)
		}
	}

	settings := slicesx.Map(rows, func(row *model.SettingRow) model.OwnerKeys {
		return model.OwnerKeys{Owner: row.Owner, Keys: []string{row.Name}}
	})

	keys := []string{plan.FactsVariable}
	for _, place := range revision.Places(orgID, settings, view) {
		keys = append(keys, place.Key)
	}

	return keys
}

// planInstallation returns the changes that a new machine would receive once its agent has enrolled, without queuing
// them. It stores the properties known so far in the machine's row, because templates may read them, so use it only in
// a dry run.
func planInstallation(tx *state.Tx, host *model.HostRow, machine *model.MachineRow) ([]*model.Change, error) {
	machine, _ = state.Edit[model.MachineRow](tx, machine.HostID)
	machine.Properties = instances.InitialProperties(host, machine, nil)
	if err := state.Put(tx, machine); err != nil {
		return nil, err
	}

	// Number the changes as they would be numbered when queued.
	first := 0
	if counter, ok := state.Get[model.ChangeCounter](tx, host.ID); ok {
		first = counter.Next
	}

	var out []*model.Change
	view := revision.ViewOf(tx, host.ID)
	for _, installed := range plan.InstallationsByPosition(view, host.ID) {
		if draft := plan.Install(view, installed); len(draft.Tasks) > 0 {
			delivery.ChargeTaskBudgets(tx, draft)
			out = append(out, &model.Change{
				HostID:      host.ID,
				OrderNum:    first + len(out),
				Description: draft.Description,
				Tasks:       draft.Tasks,
				Secrets:     draft.Secrets,
				Warnings:    draft.Warnings,
				Conflict:    draft.Conflict,
			})
		}
	}

	return out, nil
}

// GroupHosts groups the hosts of a plan whose changes are identical apart from their numbers.
func GroupHosts(hosts []model.PlanHost) (groups []model.PlanGroup) {
	at := map[string]int{}
	for _, h := range hosts {
		unnumbered := slices.Clone(h.Changes)
		for i := range unnumbered {
			unnumbered[i].OrderNum = 0
		}

		key := state.Digest(model.ToJSON(unnumbered))
		if _, ok := at[key]; !ok {
			at[key] = len(groups)
			groups = append(groups, model.PlanGroup{Changes: h.Changes})
		}

		g := &groups[at[key]]
		g.Hosts = append(g.Hosts, h.Environment+"/"+h.Host)
	}

	return groups
}

// addNewSecrets adds the secrets that a host of a dry run would gain to its plan. name is ENVIRONMENT/HOST.
func addNewSecrets(out *model.Plan, name string, host *plan.HostPlan) {
	after := plan.ForeignSecrets(host.After)
	var before []plan.SecretUse
	if len(after) > 0 && !host.NewMachine {
		before = plan.ForeignSecrets(host.Before)
	}

	for _, secret := range plan.NewSecrets(before, after) {
		entry := model.PlanSecret{Name: resolve.SecretName(host.After, secret)}
		i := slices.IndexFunc(out.NewSecrets, func(other model.PlanSecret) bool { return other.Name == entry.Name })
		if i < 0 {
			i = len(out.NewSecrets)
			out.NewSecrets = append(out.NewSecrets, entry)
		}

		out.NewSecrets[i].Hosts = append(out.NewSecrets[i].Hosts, name)
	}
}

// addUninstalls adds the applications that a host would lose to a plan.
func addUninstalls(out *model.Plan, place hostPlace, applications []string) {
	for _, name := range applications {
		out.Uninstalls[name] = append(out.Uninstalls[name], place.env+"/"+place.host.Name)
	}
}

// addOverwrites adds the waived edits that a host would lose to a plan.
func addOverwrites(tx *state.Tx, out *model.Plan, host *model.HostRow) {
	if staysObserved(tx, host) || !state.Any[model.WaiverRow](tx.Before(), model.ObjectsOf(host.ID)) {
		return
	}

	var tasks []model.Task
	for _, c := range delivery.PlannedChanges(tx) {
		if c.HostID == host.ID {
			tasks = append(tasks, lookup.WithTasks(tx, c).Tasks...)
		}
	}

	// An uninstall has already deleted its waivers in tx. So has an adoption, which keeps the edit.
	agents.AddOverwrittenWaivers(tx.Before(), out, host, tasks)
	out.Overwrites = slices.DeleteFunc(out.Overwrites, func(o model.PlanOverwrite) bool {
		drift, ok := state.Get[model.DriftRow](tx, o.DriftKey)
		return ok && drift.Adopted
	})
}

// refuseConflicts adds the hosts of a plan on which two applications would undo each other to out.Refused.
func refuseConflicts(out *model.Plan) {
	for _, group := range GroupHosts(out.Hosts) {
		for _, change := range group.Changes {
			if change.Conflict != "" {
				out.Refused = append(out.Refused, model.PlanGroup{Reason: change.Conflict, Hosts: group.Hosts})
			}
		}
	}
}
