package fleet

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unique"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxText is the number of bytes after which descriptions and reasons are cut.
const maxText = 300

// deletedChanges is how many numbers are tried for the last change of a host, since the newest may have been deleted.
const deletedChanges = 5

// The values of HostSummary.Agent.
const (
	agentOnline  = "online"
	agentOffline = "offline"
	agentNone    = "none"
)

// record is the cached data from a host's own rows. It refers to shared objects by ID, so that editing them does not
// invalidate it.
type record struct {
	Row          *model.HostRow
	base         model.HostSummary // without the names of shared objects
	dependencies state.Dependencies
	rollout      string // key of the rollout that the host's next change belongs to, or ""
	halt         string // the rollout's agents.HaltReason

	machine       *model.MachineRow  // nil without a machine
	failure       *model.HostFailure // nil unless a failed change determines the status
	installations []*model.InstallationRow
	settings      []*model.SettingRow // settings of the host and its applications
	drift         []*model.DriftRow
	documents     []*model.DocumentRow
	facts         inventory.Facts
	packages      *model.DocumentRow // nil until they are reported
	reboot        string             // the value of the selector key reboot
	osFamily      string
	addresses     []string // the main one first
	profile       profile
	idle          bool // see document.SetOwnState

	step        string        // of the running change
	stepSecrets []model.Owner // whose secrets a reader of step must be allowed to see

	planned uint64 // sequence number of the last deferred plan processed for the host

	isJustAccepted bool // its agent learns that it was accepted when it next asks
}

// A profile holds the IDs of the shared objects that a host refers to. Many hosts have the same profile, so results
// that depend only on it are computed once.
type profile struct {
	environment, platform, distribution string
	applications, hostgroups, roles     string // sorted, separated by spaces
}

// readRecord reads everything that selectors and summaries need from the rows of one host, which must exist. It stores
// only the IDs of shared objects such as environments and applications, and the summarizer adds their names later.
func readRecord(r state.Reader, id string) *record {
	// Commands select hosts by the labels and applications that the hosts really have. The caller took id from the same
	// state, so the row exists.
	view := revision.ViewOf(r, id)
	row, _ := state.Get[model.HostRow](view, id)
	rec := &record{
		Row: row,
		base: model.HostSummary{
			UUID:        id,
			Name:        row.Name,
			Description: shorten(row.Description),
			Labels:      row.Labels,
			Observed:    row.Observed,
			Agent:       agentNone,
		},
		installations: state.List[model.InstallationRow](view, model.InstallationsOf(id)),
		settings:      state.List[model.SettingRow](r, model.SettingsOf(id)),
		drift:         document.UnwaivedDrift(r, id),
		documents:     state.List[model.DocumentRow](r, model.ObjectsOf(id)),
		facts:         inventory.FactsOf(r, id),
	}

	if d, ok := inventory.Get(r, id, model.DocumentPackages); ok {
		rec.packages = d
	}

	var applications []string
	for _, c := range rec.installations {
		applications = append(applications, c.AppID)
		rec.settings = append(rec.settings, state.List[model.SettingRow](r, model.SettingsOf(c.ID))...)
	}

	// The profile is a map key for results that many hosts share, so its lists are joined into strings.
	slices.Sort(applications)
	rec.profile = profile{
		environment:  row.EnvID(),
		applications: strings.Join(applications, " "),
		hostgroups:   strings.Join(state.Keys[model.HostgroupRow](r, model.HostgroupsOfHost(id)), " "),
		roles:        strings.Join(lookup.Membership(r, id).Roles, " "),
	}

	if c, ok := state.Find[model.PlatformContextRow](r, model.AttachedTo(id)); ok {
		rec.profile.platform = c.OfID
	}

	if c, ok := state.Find[model.DistributionContextRow](r, model.AttachedTo(id)); ok {
		rec.profile.distribution = c.OfID
	}

	rec.machine, _ = state.Get[model.MachineRow](r, id)
	rec.readMachine(r)
	rec.readLastChange(r)
	rec.readStatus(r)
	return rec
}

// readMachine fills in the addresses, operating system, power state, need for a reboot and pending updates of the
// host's machine. rec.facts and rec.machine must already be set. It does nothing if the host has no machine.
func (rec *record) readMachine(r state.Reader) {
	if rec.machine == nil {
		return
	}

	fact := func(name string) string { return rec.fact(name, r.Now()) }
	candidates := []string{fact("publicIp"), fact("address"), fact("ip.eth0")}
	for _, p := range rec.machine.Properties {
		if strings.HasPrefix(p.Key, "ip.") {
			candidates = append(candidates, fact(p.Key))
		}
	}

	for name, value := range rec.facts {
		if strings.HasPrefix(name, "ip.") || strings.HasPrefix(name, "ip6.") {
			candidates = append(candidates, value)
		}
	}

	// The first three are in order of preference. Sort the rest, because map order is random.
	slices.Sort(candidates[3:])
	for _, address := range candidates {
		if address != "" && !slices.Contains(rec.addresses, address) {
			rec.addresses = append(rec.addresses, address)
		}
	}

	rec.base.Address = shorten(cmp.Or(candidates...))
	rec.base.OS = shorten(strings.TrimSpace(fact("os") + " " + fact("osVersion")))

	// Thousands of cached hosts have the same family, so share one copy of the string.
	rec.osFamily = unique.Make(fact("osFamily")).Value()
	rec.base.Power = rec.machine.State
	rec.base.Locked = rec.machine.Locked
	updates, reported := inventory.CountUpdates(r, rec.Row.ID)
	rec.base.Updates = &updates
	switch {
	case !reported:
		rec.reboot = rebootUnknown
	case updates.Reboot:
		rec.reboot = rebootRequired
	default:
		rec.reboot = rebootNo
	}
}

// fact returns the named fact of the host. It falls back to the machine's property with that name, and then to "".
func (rec *record) fact(name string, now time.Time) string {
	value, ok := rec.facts.Get(name, now)
	if !ok && rec.machine != nil {
		value, _ = rec.machine.Property(name)
	}

	return value
}

// readLastChange fills in the summary of the host's most recent change. It also notes the last deferred plan that was
// processed for the host. The newest changes may have been deleted, so it tries a few earlier numbers before it gives
// up.
func (rec *record) readLastChange(r state.Reader) {
	counter, ok := state.Get[model.ChangeCounter](r, rec.Row.ID)
	if !ok {
		return
	}

	rec.planned = counter.Planned

	// Open changes are in memory, whereas a lookup by number always searches the disk.
	c := agents.FirstOpen(r, rec.Row.ID)
	if c != nil && c.OrderNum != counter.Next-1 {
		c = nil
	}

	for num := counter.Next - 1; c == nil && num >= max(0, counter.Next-deletedChanges); num-- {
		c, _ = state.Find[model.Change](r, model.ChangeNumbered(rec.Row.ID, num))
	}

	if c == nil {
		return
	}

	last := &model.LastChange{
		OrderNum:    c.OrderNum,
		Description: shorten(c.ShownDescription()),
		Time:        model.FormatTime(c.Created),
		Actor:       c.Actor,
		Installs:    len(c.Installs) > 0,
	}

	switch {
	case c.Done && c.Failed():
		last.Result = "failed"
	case c.Done:
		last.Result = "succeeded"
	// The change has been sent to the agent.
	case c.Order != "":
		last.Result = "running"
	default:
		last.Result = "pending"
	}

	rec.base.LastChange = last
}

// readAgent reads whether the agent is connected, and returns the time at which that last changed.
func (rec *record) readAgent(r state.Reader) (since time.Time) {
	agent, ok := state.Find[model.Agent](r, model.AgentOfHost(rec.Row.ID))
	if !ok {
		return since
	}

	rec.base.Agent = agentOffline
	rec.base.Ephemeral = agent.Ephemeral
	presence, ok := state.Get[model.Presence](r, agent.ID)
	if !ok {
		return since
	}

	rec.base.AgentVersion = presence.Version
	rec.isJustAccepted = presence.Accepted
	if presence.Up {
		rec.base.Agent = agentOnline
	} else {
		rec.base.OfflineSince = model.FormatTime(presence.Since)
	}

	return presence.Since
}

// readStatus derives the single status that host lists show, with a short reason and the time since when it applies. It
// refines the host's state from document.SetOwnState. Several conditions can be true together, so the order of the
// cases sets their precedence: for example, a failed change hides drift, and drift hides an offline agent. readMachine
// must have been called first.
func (rec *record) readStatus(r state.Reader) {
	summary := &rec.base
	host := model.Host{}
	rec.idle = document.SetOwnState(r, &host, summary.UUID)
	summary.State = host.State
	summary.Sync = host.Sync
	summary.Reason = host.Reason
	summary.Drift = len(rec.drift)
	agentSince := rec.readAgent(r)
	canceled := revision.CanceledRolloutOf(r, rec.Row)
	var since time.Time
	isHalted := false
	isUpdating := host.State == model.HostUpdating || host.State == model.HostProvisioning
	if isUpdating {
		since, isHalted = rec.readProgress(r)
	}

	// Nothing will run until a user resumes the rollout, so "updating" would mislead, and hide failures and drift.
	isHalted = isHalted && host.State == model.HostUpdating

	// An agent's problem takes precedence over the host's failed changes, because no retry works until it is solved.
	if isHalted || (rec.idle && len(host.Failed) > 0) {
		rec.failure = document.Failure(r, summary.UUID)
	}

	switch {
	// The host has no machine. All later cases can rely on rec.machine.
	case host.State == model.HostDefined:
		summary.Status = model.StatusNotProvisioned
	case host.State == model.HostUpdating && rec.failure == nil && rec.isDisconnected():
		summary.Status = model.StatusOffline
		summary.Reason = "agent offline; it lacks " + lackedWork(r, summary.UUID)
		since = agentSince
	case isUpdating && !isHalted:
		summary.Status = model.StatusUpdating
	case rec.failure != nil:
		summary.Status = model.StatusFailed
		summary.Failure = &rec.failure.Public

		// The reason omits the error, which often differs between hosts in details such as a time or an address.
		summary.Reason = summary.Failure.Summary + " failed"
		if c, ok := state.Find[model.Change](r, model.ChangeNumbered(summary.UUID, summary.Failure.Change)); ok {
			since = c.Created
		}

	// The error concerns the machine or its agent. On an idle host, the same state stands for drift, which follows below.
	case host.State == model.HostError && !rec.idle:
		summary.Status = model.StatusFailed
	case rec.machine.Agentless:
		summary.Status = model.StatusNoAgent
	case len(rec.drift) > 0:
		summary.Status = model.StatusDrifted
		summary.Reason, since = driftReason(rec.drift)
	case host.Sync == model.SyncDrifted: // The individual reports were deleted or were too many to store.
		summary.Status = model.StatusDrifted
	case isHalted:
		summary.Status = model.StatusNotApplied
	case rec.isJustAccepted:
		summary.Status = model.StatusOffline
		summary.Reason = "accepted; its agent may take a minute to connect"
		since = agentSince
	case summary.Agent == agentOffline:
		summary.Status = model.StatusOffline
		summary.Reason = "agent offline"
		since = agentSince
		if summary.Power == model.MachineStopped || summary.Power == model.MachinePaused {
			summary.Reason += ", as its machine is " + string(summary.Power)
		}
	case summary.Agent == agentNone || host.Sync == model.SyncUnknown:
		summary.Status = model.StatusOffline
	case host.Sync == model.SyncNotApplied:
		summary.Status = model.StatusNotApplied
	case canceled != "":
		summary.Status = model.StatusNotApplied
		summary.Reason = "ahead: it still has the changes of the canceled rollout " + canceled
	default:
		summary.Status = model.StatusInSync
	}

	if summary.Observed {
		summary.Reason = strings.TrimSuffix("observed; "+summary.Reason, "; ")
	}

	summary.Reason = shorten(summary.Reason)
	summary.Since = model.FormatTime(since)
}

// isDisconnected reports whether the host's agent was connected, and no longer is.
func (rec *record) isDisconnected() bool { return rec.base.OfflineSince != "" && !rec.isJustAccepted }

// lackedWork says how many revisions a host is waiting for, such as "2 revisions".
func lackedWork(r state.Reader, hostID string) string {
	var keys, revisions []string
	for _, change := range state.List[model.Change](r, model.OpenChangesOf(hostID)) {
		keys = append(keys, change.Rollouts()...)
	}

	for _, turn := range state.List[model.RolloutHostRow](r, model.AwaitedTurnsOf(hostID)) {
		keys = append(keys, turn.Rollout)
	}

	for _, key := range keys {
		if ro, ok := state.Get[model.RolloutRow](r, key); ok {
			revisions = append(revisions, ro.Revisions...)
		}
	}

	if len(revisions) == 0 {
		return "a change"
	}

	return model.Quantity(len(model.Union(revisions)), "revision")
}

// readProgress records what a host that is being updated waits for. It returns since when, and whether a user has to
// resume a rollout first.
func (rec *record) readProgress(r state.Reader) (since time.Time, isHalted bool) {
	if c := agents.FirstOpen(r, rec.base.UUID); c != nil {
		rec.base.Reason = cmp.Or(rec.readStep(r, c), agents.ChangeWaitReason(r, nil, c))
		rec.rollout = c.Rollout
		isHalted = agents.HaltedHolder(r, c, nil) != nil || agents.AwaitedHaltReason(r, c) != ""
		return c.Created, isHalted && c.Order == ""
	}

	ro := document.AwaitedRollout(r, rec.base.UUID)
	if ro == nil {
		return time.Time{}, false
	}

	rec.rollout = ro.Key()
	return ro.Created, agents.HaltReason(r, ro) != ""
}

// runningReason replaces the current step for readers who may not see the secrets of the change.
const runningReason = "Running a change"

// readStep returns what every reader may know about the step that an open change is running, or "" if the change waits.
func (rec *record) readStep(r state.Reader, c *model.Change) string {
	if c.Order == "" || c.Canceled || agents.HostWaitReason(r, c.HostID) != "" {
		return ""
	}

	tasks := lookup.WithTasks(r, c).Tasks
	if model.FirstTask(tasks, model.TaskPending) < 0 {
		return ""
	}

	_, step := agents.CurrentStep(r, c, tasks)
	rec.step = "Step " + step
	rec.stepSecrets = c.Secrets
	if len(c.Secrets) > 0 {
		return runningReason
	}

	return rec.step
}

func driftReason(drift []*model.DriftRow) (reason string, since time.Time) {
	first := slices.MinFunc(drift, func(a, b *model.DriftRow) int { return a.Since.Compare(b.Since) })
	switch {
	case len(drift) > 1:
		return fmt.Sprintf("%d drifted resources", len(drift)), first.Since
	case first.Sync == model.SyncUnchecked:
		return first.Title() + " cannot be checked", first.Since
	}

	return first.Title() + " drifted", first.Since
}

func shorten(text string) string {
	if len(text) <= maxText {
		return text
	}

	return strings.ToValidUTF8(text[:maxText], "") + "…"
}
