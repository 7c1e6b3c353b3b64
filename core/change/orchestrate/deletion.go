package orchestrate

import (
	"errors"
	"math"
	"slices"

	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// deletion deletes rows together with the rows that depend on them, children first. It reads every range that it
// empties, so the transaction conflicts with one that adds a row there. A deletion with a limit stops partway, and a
// later transaction starts again from the top to delete the rest.
type deletion struct {
	tx    *state.Tx
	left  int                     // rows and ranges that may still be visited; negative once the limit is reached
	below map[string][]dependents // by the owner's table
	past  int                     // history rows deleted so far

	isOrganization bool  // the whole organization is deleted, so the history of its hosts is not kept
	err            error // why the history could not be kept
}

// maxHistoryRows is more rows than one commit can delete. A deletion stops visiting history rows at this count, because
// there may be millions. That is safe: the transaction is either a dry run or will be refused as too large.
const maxHistoryRows = state.MaxLargeCommit / 32

// isHistory reports whether the rows of a table pile up with time.
func isHistory(table string) bool {
	return slices.Contains([]string{
		"change", "revision", "rollout", "rollouthost", "execution", "run",
		"runanswers", "documenthistory", "documentversion",
	}, table)
}

// dependents names a table whose rows are deleted together with the row that owns them.
type dependents struct {
	table string
	keyed bool // one row per owner, with the owner's key; else a range per owner
}

func newDeletion(tx *state.Tx, most int) *deletion {
	return &deletion{tx: tx, left: most, below: dependentsByTable()}
}

// deleteRow deletes a row with its dependents.
func deleteRow(tx *state.Tx, row state.Row) {
	newDeletion(tx, math.MaxInt32).row(row.Table(), row.Key())
}

// deleteWithHistory is like deleteRow for a host or an environment, whose history remains.
func deleteWithHistory(tx *state.Tx, row state.Row) error {
	d := newDeletion(tx, math.MaxInt32)
	d.row(row.Table(), row.Key())
	return d.err
}

// dependentsByTable returns, for each table, the tables whose rows are deleted together with one of its rows, in the
// order of deletion. Object types come first, in the reverse of the order in which they are created, so that an object
// is deleted before the objects that it refers to.
func dependentsByTable() map[string][]dependents {
	below := map[string][]dependents{}

	// keyed is true if the dependent table has one row with its owner's key, and false if it has a range of rows for
	// each owner.
	add := func(keyed bool, owner string, rows ...state.Row) {
		for _, row := range rows {
			below[owner] = append(below[owner], dependents{row.Table(), keyed})
		}
	}

	for _, t := range slices.Backward(model.Types()) {
		if t.Owner != "" {
			below[t.Owner] = append(below[t.Owner], dependents{table: t.Name})
		}
	}

	for _, t := range model.Types() {
		if t.Settings {
			add(false, t.Name, &model.SettingRow{})
		}
	}

	for _, level := range []model.Level{model.LevelOrganization, model.LevelEnvironment, model.LevelHost} {
		add(false, string(level), &model.InvitationRow{}, &model.GroupRow{}, &model.ShareRow{})
	}

	for _, hook := range []state.Row{&model.WebhookRow{}, &model.NotificationRow{}} {
		add(false, hook.Table(), &model.Delivery{})
		add(true, hook.Table(), &model.WebhookHealth{})
	}

	host := string(model.LevelHost)
	org := string(model.LevelOrganization)
	deferred := &model.DeferredPlan{}
	add(true, (*model.ApplicationKeyRow)(nil).Table(), &model.LastUseRow{})
	add(false, host, &model.Change{}, &model.FileLinkRow{})
	add(true, host, &model.ChangeCounter{})
	add(false, string(model.LevelEnvironment), &model.EnrollToken{}, &model.GateUseRow{}, &model.OnceRow{})
	add(true, string(model.LevelEnvironment), &model.DiscoveryRow{}, &model.TrackRow{})
	add(false, org, &model.RunRow{}, &model.DesignRow{})
	add(false, (*model.RunRow)(nil).Table(), &model.RunAnswers{})
	add(false, org, &model.DocumentHistory{})
	add(false, (*model.DocumentHistory)(nil).Table(), &model.DocumentVersionRow{})
	add(false, org, &model.MachineTimeline{}, &model.SiteRow{}, &model.HostSessionRow{}, &model.StoredRequestRow{})
	add(false, org, &model.RevisionRow{}, &model.UnreleasedRow{}, &model.HostListRow{}, &model.FormerSecretRow{})
	add(false, org, deferred, &model.RolloutRow{}, &model.StagedRunRow{})
	add(false, (*model.RolloutRow)(nil).Table(), &model.ExecutionRow{}, &model.RolloutHostRow{})
	add(true, deferred.Table(), &model.DeferredProgress{})
	add(true, org, &model.DeferredCounter{}, &model.QuotaRow{}, &model.MailRow{}, &model.OrgKey{})
	add(true, org, &model.LoginPolicyRow{})
	add(true, host, &model.HostStateRow{}, &model.MembershipRow{}, &model.PositionRow{})
	add(false, org, &model.HostCountsRow{}, &model.FormerAccessRow{}, &model.SiteProblemRow{})
	return below
}

// stopped reports whether the limit was reached, so rows may be left.
func (d *deletion) stopped() bool { return d.left < 0 }

// step counts a row or a range, and reports whether it may be visited.
func (d *deletion) step() bool {
	d.left--
	return d.left >= 0
}

// row deletes a row after deleting its dependents, which d.below lists by table. One transaction may visit only a
// limited number of rows: d.step counts one, and returns false once the limit is used up. If that happens first, the
// row itself remains, so that the next transaction can find what is left below it.
func (d *deletion) row(table, key string) {
	level := model.Level(table)
	d.isOrganization = d.isOrganization || level == model.LevelOrganization
	keepsHistory := !d.isOrganization && (level == model.LevelHost || level == model.LevelEnvironment)
	if keepsHistory {
		d.err = errors.Join(d.err, keepAccessLimits(d.tx, key))
	}

	// Some cleanup does not follow from ownership, and is therefore not in d.below.
	switch level {
	case model.LevelHost:
		if d.step() {
			instances.DeleteRows(d.tx, key)
			removeFromHostgroups(d.tx, func(id string) bool { return id == key },
				state.Keys[model.HostgroupRow](d.tx, model.HostgroupsOfHost(key)))
		}

		d.rows(string(model.LevelContext), model.DormantInstallationsOf(key))
	case model.LevelEnvironment:
		d.removeHostsFromHostgroups(key)
	case model.LevelOrganization:
		d.detachMachines(key)

		// Environments that are already marked as deleted are no longer listed among the organization's objects, so the loop
		// below would miss them.
		d.rows((*model.EnvironmentRow)(nil).Table(), model.DeletingIn(key))
	}

	for _, dependent := range d.below[table] {
		// A keyed table has one row under its owner's key. Any other table has a range of rows for each owner.
		if dependent.keyed {
			d.row(dependent.table, key)
		} else {
			d.rows(dependent.table, model.ObjectsOf(key))
		}
	}

	if !d.step() {
		return
	}

	// The encryption keys go last, together with the organization's own row.
	if level == model.LevelOrganization {
		state.DeleteDataKeys(d.tx, key)
	}

	if keepsHistory && level == model.LevelHost {
		deleted := model.HistoryRecord{HostID: key, Kind: model.HistoryDeleted, Actor: d.tx.Actor()}
		d.err = errors.Join(d.err, notify.AddHistory(d.tx, deleted))
	}

	state.DeleteRow(d.tx, table, key)
}

// rows deletes the rows of a range.
func (d *deletion) rows(table, rng string) {
	if !d.step() {
		return
	}

	history := isHistory(table)
	if history && d.past > maxHistoryRows {
		return
	}

	for _, key := range state.FirstKeys(d.tx, table, rng, d.left+1) {
		if d.stopped() || (history && d.past > maxHistoryRows) {
			return
		}

		d.row(table, key)
		if history {
			d.past++
		}
	}
}

// removeHostsFromHostgroups removes all hosts of an environment from host groups, writing each group once.
func (d *deletion) removeHostsFromHostgroups(envID string) {
	e, ok := state.Get[model.EnvironmentRow](d.tx, envID)
	if !ok || !d.step() {
		return
	}

	if hosts := state.Keys[model.HostRow](d.tx, model.ObjectsOf(envID)); len(hosts) > 1 {
		slices.Sort(hosts)
		removeFromHostgroups(d.tx, func(id string) bool {
			_, in := slices.BinarySearch(hosts, id)
			return in
		},
			state.Keys[model.HostgroupRow](d.tx, model.ObjectsOf(e.OrgID)))
	}
}

// detachMachines deletes an organization's agents, and the work that waits for its platforms. That comes before all
// other rows, so that no machine can learn of a desired state from which parts are already missing.
func (d *deletion) detachMachines(orgID string) {
	if !d.step() {
		return
	}

	agentTable := (*model.Agent)(nil).Table()
	for _, id := range state.FirstKeys(d.tx, agentTable, model.AgentsOf(orgID), d.left+1) {
		if agent, ok := state.Get[model.Agent](d.tx, id); ok && d.step() {
			instances.DeleteAgent(d.tx, agent.HostID)
		}
	}

	d.rows((*model.MachineWork)(nil).Table(), model.MachineWorkOf(orgID))
}
