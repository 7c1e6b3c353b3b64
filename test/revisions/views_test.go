package revisions

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	revisions "github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// mayHave reports whether a host's view may contain a revision.
func (r *revision) mayHave(m *machine) bool {
	_, hadTurn := r.turns[m.name]
	return (r.isReleased || hadTurn) && r.reaches(m.env)
}

// mustHave reports whether a host's view must contain a revision. A host keeps a canceled revision only until
// someone edits one of the objects of its rollout, or a role that is ordered with one of them.
//
// Docs: "It also loses the canceled revision when it receives a later edit of the same objects"
// Docs: "The host returns to its desired state without that revision."
func (o *oracle) mustHave(r *revision, m *machine) bool {
	if !r.reaches(m.env) {
		return false
	}

	if !r.isCanceled {
		return r.isReleased || r.turns[m.name]
	}

	if !r.turns[m.name] || r.isWithdrawable || o.wouldLoseAssignedApp(m, r) {
		return false
	}

	rows := o.withOrderedRoles(r.rollout.rows())
	return !slices.ContainsFunc(o.revisions[r.number:], func(later *revision) bool {
		return later.rollout != r.rollout && later.mayHave(m) && o.withOrderedRoles(later.rows).overlaps(rows)
	})
}

// wouldLoseAssignedApp reports whether an edit after a canceled revision takes an application from a host, although
// the host would keep it without its canceled revisions.
//
// Docs: "Muster also withdraws the revision if a later edit would otherwise uninstall an application that your site
// still assigns."
func (o *oracle) wouldLoseAssignedApp(m *machine, canceled *revision) bool {
	mayHave := func(r *revision) bool { return r.mayHave(m) }
	for _, edit := range o.revisions[canceled.number+1:] {
		if edit.rollout == canceled.rollout || !edit.mayHave(m) {
			continue
		}

		before := stateOf(o.revisions[:edit.number], mayHave)
		after := stateOf(o.revisions[:edit.number+1], mayHave)
		site := stateOf(o.revisions[:edit.number+1], func(r *revision) bool {
			return r == edit || (mayHave(r) && !r.isCanceled)
		})
		for _, app := range appNames() {
			if before.hasApp(m, app) && !after.hasApp(m, app) && site.hasApp(m, app) {
				return true
			}
		}
	}

	return false
}

// withOrderedRoles returns some rows, and the roles that a role among them comes after. A revision also depends on the
// roles that its earlier rows name, because a cancel restores those rows.
func (o *oracle) withOrderedRoles(rows desired) desired {
	all := rows.withNamedRoles()
	for written := range rows {
		for _, r := range o.revisions {
			if value, ok := r.rows[written]; ok && written.kind == roleRow {
				maps.Copy(all, desired{written: value}.withNamedRoles())
			}
		}
	}

	return all
}

// views yields each view that a host may have, as a function that reports whether the view includes a revision.
func (o *oracle) views(m *machine) iter.Seq[func(*revision) bool] {
	required := map[*revision]bool{}
	bits := map[*revision]int{} // of the optional revisions
	for _, r := range o.revisions {
		if o.mustHave(r, m) {
			required[r] = true
		} else if r.mayHave(m) {
			bits[r] = 1 << len(bits)
		}
	}

	return func(yield func(func(*revision) bool) bool) {
		for subset := range 1 << len(bits) {
			if !yield(func(r *revision) bool { return required[r] || subset&bits[r] != 0 }) {
				return
			}
		}
	}
}

// filesOf returns the file of each application on a machine.
func filesOf(m *machine) map[string]string {
	files := map[string]string{}
	for _, app := range appNames() {
		if content, ok := m.files[fileOf(app)]; ok {
			files[app] = content
		}
	}

	return files
}

// checkOrder checks that a new order brings a machine to one of the views that its host may have.
func (o *oracle) checkOrder(m *machine, steps []step) {
	o.seen["order"]++
	o.checkMigration(m, steps)
	o.checkTasks(m, steps)
	o.checkRemovals(m, steps)
	o.recordWithheldRemovals(m, steps)

	// Docs: "A host skips the tasks after a failed one, so it can have a part of a change"
	uncertain := o.uncertain[m.name]
	for _, s := range m.failed {
		uncertain[s.Origin.Application] = true
	}

	files := filesOf(m)
	sent := o.sent[m.name]
	sentBefore := maps.Clone(sent)
	hasFiles := false
	var written []string
	for _, s := range steps {
		if s.Fail != "" && !o.isCanceledMigration(m, s) && !o.isBehindFailedMigration(m, s) {
			o.fatalf("planning error: %s on %s: %s", s.Resource, m.name, s.Fail)
		}

		if app, ok := strings.CutPrefix(s.Origin.Name, "install-"); ok && s.Verb == "act" {
			o.checkInstallation(m, app)
		}

		if s.Type != "files" || s.Resource == unitFile {
			continue
		}

		hasFiles = true
		app := strings.TrimPrefix(s.Resource, fileOf(""))
		delete(uncertain, app)
		delete(files, app)
		delete(sent, app)
		if s.Verb == "apply" {
			files[app] = s.content
			sent[app], _, _ = strings.Cut(s.content, " |")
			written = append(written, s.content)
			o.checkHolds(m, sent[app], sentBefore)
		}
	}

	// Docs: "A new host installs each application in a separate change."
	ignored := maps.Clone(uncertain)
	for _, app := range appNames() {
		if _, exists := files[app]; !exists && o.installing[m.name] {
			ignored[app] = true
		}
	}

	// An action may repeat what the host was last sent.
	// Docs: "One that was queued before an edit runs first, with the earlier values."
	isRepetition := o.actions[m.name] && maps.Equal(sent, sentBefore)
	for _, content := range written {
		values, members, _ := strings.Cut(content, " |")
		o.checkMembers(m, members)
		if !isRepetition {
			o.checkTokens(m, values)
		}
	}

	if hasFiles && !isRepetition {
		o.checkFiles(m, files, ignored)
	}

	o.recordInputs(m, files)
	o.checkSuspects(m)
	o.countTrouble(m)
}

// checkTokens checks that a host may receive each value in a file.
func (o *oracle) checkTokens(m *machine, values string) {
	for token := range strings.FieldsSeq(values) {
		o.checkQuarantine(m, token)
		first := slices.IndexFunc(o.revisions, func(r *revision) bool { return r.contains(token) })
		isAllowed := func(r *revision) bool { return r.contains(token) && r.mayHave(m) }
		if first < 0 || slices.ContainsFunc(o.revisions, isAllowed) { // a default, or a value of its view
			continue
		}

		if o.revisions[first].route == waiting && m.env == "Prod" {
			o.violated(7, "%s receives %s of revision %d, which no promotion has brought to it", m.name, token, first)
		}

		if o.revisions[first].isCanceled {
			o.violated(1, "%s receives %s of the canceled revision %d", m.name, token, first)
		}

		o.violated(1, "%s receives %s of the unreleased revision %d without a turn", m.name, token, first)
	}
}

// checkMembers checks that each member of a host list has matched at some time.
//
// Docs: "A list follows its members with a short delay"
func (o *oracle) checkMembers(m *machine, members string) {
	for member := range strings.FieldsSeq(members) {
		o.checkListed(o.machine(member))
		memberTiers := o.valuesSeen(o.machine(member), row{labelRow, member, ""})
		memberTiers = append(memberTiers, o.tiersBeforeTurn(o.machine(member))...)
		if !slices.ContainsFunc(o.valuesSeen(m, hostList()), func(t string) bool { return slices.Contains(memberTiers, t) }) {
			o.violated(2, "%s receives a list with %s, which has never matched in their views", m.name, member)
		}
	}
}

// tiersBeforeTurn returns the tiers that rollouts give a host, if it reads the host list after its turn there.
//
// Docs: "In a rollout, that happens just before its turn."
func (o *oracle) tiersBeforeTurn(m *machine) (tiers []string) {
	label := row{labelRow, m.name, ""}
	for _, r := range o.revisions {
		if r.rows[label] == "" || r.rollout == nil || !r.reaches(m.env) {
			continue
		}

		for includes := range o.views(m) {
			after := stateOf(o.revisions, func(other *revision) bool { return includes(other) || other.rollout == r.rollout })
			if after.hasApp(m, "lb") {
				tiers = append(tiers, r.rows[label])
			}
		}
	}

	return tiers
}

// checkHolds checks that a file has no value that is new to a host while a released rollout holds the host back.
// checkTurn covers the rollouts that are not released.
func (o *oracle) checkHolds(m *machine, content string, sentBefore map[string]string) {
	known := strings.Fields(strings.Join(slices.Collect(maps.Values(sentBefore)), " "))
	for token := range strings.FieldsSeq(content) {
		for _, r := range o.revisions {
			isHeld := r.rollout != nil && r.rollout.holds[m.name] && r.contains(token)
			if isHeld && !slices.Contains(known, token) {
				o.violated(5, "%s receives %s, although the rollout of revision %d holds it back", m.name, token, r.number)
			}
		}
	}
}

func (r *revision) contains(token string) bool {
	return slices.Contains(slices.Collect(maps.Values(r.rows)), token)
}

// valuesSeen returns the values of a row that may ever have been in a host's view.
func (o *oracle) valuesSeen(m *machine, of row) (values []string) {
	for _, r := range o.revisions {
		if value, ok := r.rows[of]; ok && r.mayHave(m) {
			values = append(values, value)
		}
	}

	return values
}

// checkQuarantine checks that a value which has stopped a rollout goes to no further host. The quarantine ends when
// the hosts that were failing no longer have the value.
//
// If two stopped rollouts join, the failed hosts of both go first. One of them then receives the other rollout's value,
// because no view may contain only part of a rollout's revisions. Docs: "A new rollout then delivers
// both revisions, starting with the hosts that failed."
func (o *oracle) checkQuarantine(m *machine, token string) {
	isJoined := slices.ContainsFunc(o.revisions, func(r *revision) bool {
		return r.rollout != nil && r.rollout.isJoined && r.contains(token)
	})
	for _, q := range o.quarantines {
		_, hadTurn := q.exempt[m.name]
		isExempt := hadTurn || !q.revision.reaches(m.env) || (isJoined && m.hasFailed)
		if q.token == token && !isExempt && o.isFailing(token, q.exempt) {
			o.violated(5, "%s receives %s, which has stopped the rollout of revision %d", m.name, token, q.revision.number)
		}
	}
}

// checkFiles checks that the files of a machine are the rendering of one view, except for the ignored applications.
func (o *oracle) checkFiles(m *machine, files map[string]string, ignored map[string]bool) {
	got := map[string]string{}
	for app, content := range files {
		got[app], _, _ = strings.Cut(content, " |")
	}

	isIgnored := func(app, _ string) bool { return ignored[app] }
	maps.DeleteFunc(got, isIgnored)
	allowed := map[string]bool{}
	for includes := range o.views(m) {
		want := stateOf(o.revisions, includes).render(m)
		maps.DeleteFunc(want, isIgnored)
		if maps.Equal(got, want) {
			return
		}

		allowed[fmt.Sprint(want)] = true
	}

	o.fatalf("invariants 2, 3 and 6: %s gets %v, but its view is %s",
		m.name, got, strings.Join(slices.Sorted(maps.Keys(allowed)), " or "))
}

// checkMachine checks that a machine with no work left has all of its view, with the current members of the host list.
func (o *oracle) checkMachine(m *machine) {
	files := filesOf(m)
	o.checkFiles(m, files, nil)
	for _, app := range appNames() {
		if _, hasFile := files[app]; hasFile != m.packages[app] {
			o.violated(3, "%s has the files %v, but the packages %v", m.name, files, m.packages)
		}
	}

	_, members, hasList := strings.Cut(files["lb"], " |")
	for _, other := range o.machines {
		isListed := slices.Contains(strings.Fields(members), other.name)
		if hasList && !o.mayList(m, other, isListed) {
			o.violated(2, "the list on %s is [%s], which is wrong about %s", m.name, members, other.name)
		}
	}
}

// mayList reports whether the views of a list's reader and of another host can explain whether that host is listed.
func (o *oracle) mayList(reader, other *machine, isListed bool) bool {
	for readerView := range o.views(reader) {
		tier := stateOf(o.revisions, readerView)[hostList()]
		if tier != tierInAllEnvironments && reader.env != other.env {
			if !isListed {
				return true
			}

			continue
		}

		for otherView := range o.views(other) {
			if matches := stateOf(o.revisions, otherView)[row{labelRow, other.name, ""}] == tier; matches == isListed {
				return true
			}
		}
	}

	return false
}

// settleAndCheck lets the cluster settle, and checks the targets, and the machines of the hosts that are in sync.
func (o *oracle) settleAndCheck() {
	o.settle()
	for _, m := range o.machines {
		o.checkFreshness(m)
		if o.statusOf(m) == model.InSync {
			o.seen["in sync"]++
			o.checkFiles(m, filesOf(m), nil)
			o.checkHandlers(m)
		}
	}
}

// checkHandlers checks that each application of a machine has run _install, and has handled the value of v that its file
// shows. It also checks the service and the data.
func (o *oracle) checkHandlers(m *machine) {
	o.checkService(m)
	o.checkData(m)
	for app, content := range filesOf(m) {
		handled, isInstalled := m.handled[app]
		if !isInstalled {
			o.violated(10, "%s has %s, but has not run its _install handler", m.name, app)
		}

		if strings.Contains(template(app, ""), "${v}") && strings.Fields(handled)[1] != strings.Fields(content)[1] {
			o.violated(10, "%s has the file %q, but last ran the handler for v with %q", m.name, content, handled)
		}
	}
}

// checkFreshness checks that no scope has missed anything: the stored target must be equivalent to a new one.
func (c *cluster) checkFreshness(m *machine) {
	tx := state.DryRun(c.db.Local(), "")
	t := plan.Transition{View: revisions.ViewOf(tx, m.hostID)}
	t.Host, _ = state.Get[model.HostRow](tx, m.hostID)
	t.From, _ = plan.TargetOf(tx, m.hostID)

	var err error
	t.To, err = plan.NewTarget(tx, t.View)
	c.must(err)
	if !t.IsEmpty() {
		c.fatalf("invariant 11: the target of %s is stale: %s", m.name, t.Diff().Description)
	}
}
