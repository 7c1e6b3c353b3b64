package delivery

import (
	"fmt"
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// AdditionWarning is the note that a revision hides an addition from a host. Its text names the host.
type AdditionWarning struct {
	Host *model.HostRow
	Text string
}

// maxAdditionWarnings is how many hidden additions one revision reports.
const maxAdditionWarnings = 10

// checkAdditions returns a Conflict error if a revision gives a host additions that can't be combined, and leaves an
// AdditionWarning for those that it hides. It ignores the problems that a host already had. joins says whether the
// revision overlaps unreleased ones.
//
// It reads untracked, and doesn't try every order in which open rollouts can reach a host. A conflict that it misses
// fails the application on that host, which removes nothing.
func checkAdditions(tx *state.Tx, diff revision.Diff, joins bool) error {
	r := tx.Untracked()
	c := &additionChecker{
		tx:       tx,
		keys:     keysWithAdditions(r, diff.OrgID),
		versions: map[versionID]*versionPair{},
		isWarned: map[string]bool{},
	}

	// The rows of a joined rollout still hide the revision from the hosts' views.
	checksViews := !joins && len(revision.ListUnreleased(r, diff.OrgID)) > 0
	for _, host := range state.GetAll[model.HostRow](r, c.hostsToCheck(diff)) {
		versions := []versionID{{track: model.MainTrack}}
		if track := revision.TrackOf(r, host.EnvID()); track != model.MainTrack {
			versions = append(versions, versionID{track: track})
		}

		if checksViews {
			versions = append(versions, versionID{isView: true, position: revision.PositionKey(r, host.OrgID, host.ID)})
		}

		for _, id := range versions {
			if err := c.checkHost(c.version(id, host), host); err != nil {
				return err
			}
		}
	}

	return nil
}

// keysWithAdditions returns the keys that have additions in any version of the desired state.
func keysWithAdditions(r state.Reader, orgID string) map[string]bool {
	keys := map[string]bool{}
	for _, version := range revision.Versions(r, orgID) {
		for _, row := range state.List[model.SettingRow](version, model.ReferencesOf(orgID)) {
			if row.Add {
				keys[row.BaseKey()] = true
			}
		}
	}

	return keys
}

// additionChecker holds the state of one call of checkAdditions.
type additionChecker struct {
	tx       *state.Tx
	keys     map[string]bool
	versions map[versionID]*versionPair
	isWarned map[string]bool // by additionFinding.id
}

// hostsToCheck returns the IDs of the hosts on which a diff may change how additions combine.
func (c *additionChecker) hostsToCheck(diff revision.Diff) (ids []string) {
	if len(c.keys) == 0 {
		return nil
	}

	r := c.tx.Untracked()
	for _, name := range diff.Names() {
		if name.Table == (*model.SettingRow)(nil).Table() {
			setting, ok := diff.After.Row(r, name).(*model.SettingRow)
			if !ok {
				setting, ok = diff.Before.Row(r, name).(*model.SettingRow)
			}

			if !ok || !c.keys[setting.BaseKey()] {
				continue
			}
		}

		id := diff.HostOf(r, name)
		if id == "" {
			state.Admit(c.tx, diff.OrgID)
			return state.Keys[model.HostRow](r, model.HostsOfOrganization(diff.OrgID))
		}

		ids = append(ids, id)
	}

	return model.Union(ids)
}

// versionID identifies the head of a track, or the view of the hosts at one position.
type versionID struct {
	track    model.TrackID
	isView   bool
	position string
}

// versionPair is a version of the desired state before and after the revision.
type versionPair struct {
	before, after *additionFinder
	qualifier     string // follows the host's name in an error
}

// version returns the version with an ID, which host must have.
func (c *additionChecker) version(id versionID, host *model.HostRow) *versionPair {
	if pair, ok := c.versions[id]; ok {
		return pair
	}

	finderIn := func(latest state.Reader) *additionFinder {
		r := revision.Head(latest, id.track)
		if id.isView {
			r = revision.At(latest, host.OrgID, revision.TrackOf(latest, host.EnvID()), revision.PositionOf(latest, host.ID)...)
		}

		return &additionFinder{
			r:           r,
			keys:        c.keys,
			memberships: newMembershipPlanner(r, host.OrgID),
			known:       map[string][]additionFinding{},
		}
	}

	pair := &versionPair{before: finderIn(c.tx.Before()), after: finderIn(c.tx.Untracked())}
	if id.isView {
		pair.qualifier = ", until the open rollouts have reached it"
	} else if id.track != model.MainTrack {
		pair.qualifier = ", with the revisions that were promoted to it"
	}

	c.versions[id] = pair
	return pair
}

// checkHost reports the findings that are new for a host in one version.
func (c *additionChecker) checkHost(version *versionPair, host *model.HostRow) error {
	findings := version.after.findingsOf(host.ID)
	if len(findings) == 0 {
		return nil
	}

	isOld := map[string]bool{}
	for _, finding := range version.before.findingsOf(host.ID) {
		isOld[finding.id] = true
	}

	r := version.after.r
	for _, finding := range findings {
		switch {
		case isOld[finding.id]:
		case finding.conflict != nil:
			return newRoleConflictError(r, host, func(name string) string {
				return fmt.Sprintf("%v (on the host %s%s)", finding.conflict, name, version.qualifier)
			})
		case !c.isWarned[finding.id] && len(c.isWarned) < maxAdditionWarnings:
			c.isWarned[finding.id] = true
			c.tx.Note(AdditionWarning{Host: host, Text: finding.hidden.Warning(r, lookup.HostPath(r, host))})
		}
	}

	return nil
}

// additionFinding is either a conflict or a hidden addition.
type additionFinding struct {
	id       string // equal for the same finding in two versions
	conflict *model.SettingConflict
	hidden   resolve.HiddenAddition
}

// additionFinder examines the additions of hosts in one version of the desired state.
type additionFinder struct {
	r           state.Reader
	keys        map[string]bool
	memberships *membershipPlanner
	known       map[string][]additionFinding // by application and owners
}

// findingsOf returns the findings for all applications that a host has or would get.
func (f *additionFinder) findingsOf(hostID string) (findings []additionFinding) {
	host, ok := state.Get[model.HostRow](f.r, hostID)
	if !ok {
		return nil
	}

	var appIDs []string
	for _, installed := range state.List[model.InstallationRow](f.r, model.InstallationsOf(hostID)) {
		if !installed.ByRole {
			appIDs = append(appIDs, installed.AppID)
		}
	}

	inherited := f.ifRelevant(lookup.OwnerOf(host))
	for _, group := range lookup.HostgroupsOf(f.r, hostID) {
		inherited = append(inherited, lookup.OwnerOf(group))
	}

	// The stored membership only changes in the host's turn.
	matching := f.memberships.matchingRoles(host, lookup.Membership(f.r, hostID))
	for _, role := range lookup.SortedByName(matching, func(role *model.RoleRow) string { return role.Name }) {
		inherited = append(inherited, lookup.OwnerOf(role))
		appIDs = appendNew(appIDs, role.AppIDs...)
	}

	environment := model.Owner{Level: model.LevelEnvironment, OrgID: host.OrgID, ID: host.EnvID()}
	inherited = append(inherited, environment, lookup.OwnerOfOrganizationID(host.OrgID))
	for _, appID := range appIDs {
		installed := &model.InstallationRow{ID: model.InstallationID(hostID, appID), OrgID: host.OrgID, AppID: appID}
		owners := append(f.ifRelevant(lookup.OwnerOf(installed)), inherited...)
		key := fmt.Sprint(appID, slicesx.Map(owners, func(owner model.Owner) string { return owner.ID }))
		if _, ok := f.known[key]; !ok {
			f.known[key] = f.examine(installed, owners)
		}

		findings = append(findings, f.known[key]...)
	}

	return findings
}

// ifRelevant returns a list with the owner if it sets a key that has additions. Omitting the other hosts and
// installations lets them share their findings.
func (f *additionFinder) ifRelevant(owner model.Owner) []model.Owner {
	isRelevant := func(row *model.SettingRow) bool { return f.keys[row.BaseKey()] }
	if !slices.ContainsFunc(state.List[model.SettingRow](f.r, model.SettingsOf(owner.ID)), isRelevant) {
		return nil
	}

	return []model.Owner{owner}
}

// examine returns the findings for the keys that an installation's application declares or reads.
func (f *additionFinder) examine(installed *model.InstallationRow, owners []model.Owner) (findings []additionFinding) {
	app, ok := state.Get[model.ApplicationRow](f.r, installed.AppID)
	if !ok {
		return nil
	}

	state.Admit(f.r, app.OrgID)
	chain := resolve.SharedChain(f.r, owners, app)
	for _, key := range chain.Keys(f.r) {
		if !f.keys[key] || (model.ParameterFor(app, key) == nil && !plan.MayRead(f.r, installed, key)) {
			continue
		}

		stack := chain.Stack(f.r, key)
		for _, hidden := range stack.HiddenAdditions() {
			findings = append(findings, additionFinding{id: hidden.Addition.Key() + " " + hidden.By.Key(), hidden: hidden})
		}

		if !stack.HasAdditions() {
			continue
		}

		if _, conflict := stack.Combine(); conflict != nil {
			findings = append(findings, additionFinding{id: conflict.Reason, conflict: conflict})
		}
	}

	return findings
}
