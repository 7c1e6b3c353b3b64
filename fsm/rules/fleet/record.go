package fleet

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unique"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/inventory"
	"github.com/muster-hq/muster/fsm/rules/lookup"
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
	rollout      string             // key of the first open change's rollout, or ""
	halt         model.RolloutState // of this rollout

	instance  *model.InstanceRow // nil without a machine
	contexts  []*model.ContextRow
	settings  []*model.SettingRow // of the host and its applications
	drift     []*model.ComplianceRow
	documents []*model.DocumentRow
	facts     inventory.Facts
	packages  *model.DocumentRow // nil until they are reported
	reboot    string             // the value of the selector key reboot
	osFamily  string
	addresses []string // the main one first
	profile   profile
	idle      bool   // see document.SetOwnState
	planned   uint64 // sequence of the last deferred plan whose changes it has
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
	row, _ := state.Get[model.HostRow](r, id)
	rec := &record{
		Row: row,
		base: model.HostSummary{
			UUID:        id,
			Name:        row.Name,
			Description: shorten(row.Description),
			Labels:      row.Labels,
			Agent:       agentNone,
		},
		contexts:  state.List[model.ContextRow](r, model.ContextsOf(id)),
		settings:  state.List[model.SettingRow](r, model.SettingsOf(id)),
		drift:     document.UnwaivedDrift(r, id),
		documents: state.List[model.DocumentRow](r, model.ObjectsOf(id)),
		facts:     inventory.FactsOf(r, id),
	}

	if d, ok := inventory.Get(r, id, model.DocumentPackages); ok {
		rec.packages = d
	}

	var applications []string
	for _, c := range rec.contexts {
		applications = append(applications, c.AppID)
		rec.settings = append(rec.settings, state.List[model.SettingRow](r, model.SettingsOf(c.ID))...)
	}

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

	rec.readMachine(r)
	rec.readLastChange(r)
	rec.readStatus(r)
	return rec
}

// readMachine fills in the addresses, operating system, power state and pending updates of the host's machine.
// rec.facts must already be set. It does nothing if the host has no machine.
func (rec *record) readMachine(r state.Reader) {
	var ok bool
	if rec.instance, ok = state.Get[model.InstanceRow](r, rec.Row.ID); !ok {
		return
	}

	fact := func(name string) string { return rec.fact(name, r.Now()) }
	candidates := []string{fact("publicIp"), fact("address"), fact("ip.eth0")}
	for _, p := range rec.instance.Properties {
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
	rec.osFamily = unique.Make(fact("osFamily")).Value()
	rec.base.Power = rec.instance.State
	rec.base.Locked = rec.instance.Locked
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

// fact returns a fact of the host, else the property of its machine with that name, else "".
func (rec *record) fact(name string, now time.Time) string {
	value, ok := rec.facts.Get(name, now)
	if !ok && rec.instance != nil {
		value, _ = rec.instance.Property(name)
	}

	return value
}

// readLastChange fills in the summary of the host's most recent change, and the last deferred plan that was processed
// for the host. The newest changes may have been deleted, so it tries a few earlier numbers before it gives up.
func (rec *record) readLastChange(r state.Reader) {
	counter, ok := state.Get[model.ChangeCounter](r, rec.Row.ID)
	if !ok {
		return
	}

	rec.planned = counter.Planned
	var c *model.Change
	for num := counter.Next - 1; c == nil && num >= max(0, counter.Next-deletedChanges); num-- {
		c, _ = state.Find[model.Change](r, model.ChangeNumbered(rec.Row.ID, num))
	}

	if c == nil {
		return
	}

	last := &model.LastChange{
		OrderNum:    c.OrderNum,
		Description: shorten(c.Description),
		Time:        model.FormatTime(c.Created),
		Actor:       c.Actor,
	}

	switch {
	case c.Done && c.Failed():
		last.Result = "failed"
	case c.Done:
		last.Result = "succeeded"
	case c.Order != "":
		last.Result = "running"
	default:
		last.Result = "pending"
	}

	rec.base.LastChange = last
}

// readAgent reads whether the agent is connected, and returns since when that is so.
func (rec *record) readAgent(r state.Reader) (since time.Time) {
	agent, ok := state.Find[model.Agent](r, model.AgentOfHost(rec.Row.ID))
	if !ok {
		return since
	}

	rec.base.Agent = agentOffline
	presence, ok := state.Get[model.Presence](r, agent.ID)
	if !ok {
		return since
	}

	rec.base.AgentVersion = presence.Version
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
	s := &rec.base
	host := model.Host{}
	rec.idle = document.SetOwnState(r, &host, s.UUID)
	s.State = host.State
	s.Sync = host.Sync
	s.Reason = host.Reason
	s.Drift = len(rec.drift)
	agentSince := rec.readAgent(r)
	var since time.Time
	switch {
	case host.State == model.HostDefined:
		s.Status = model.StatusNotProvisioned
	case host.State == model.HostUpdating || host.State == model.HostProvisioning:
		s.Status = model.StatusUpdating
		if c := agents.FirstOpen(r, s.UUID); c != nil {
			s.Reason = cmp.Or(currentStep(r, c), agents.ChangeWaitReason(r, nil, c))
			since = c.Created
			rec.rollout = c.Rollout
			if host.State == model.HostUpdating && isHalted(r, c) {
				s.Status = model.StatusNotApplied
			}
		}
	case len(host.Failed) > 0:
		s.Status = model.StatusFailed
		if c, ok := state.Find[model.Change](r, model.ChangeNumbered(s.UUID, slices.Max(host.Failed))); ok {
			s.Reason = failedStep(r, c) + " failed"
			since = c.Created
		}
	case host.State == model.HostError && !rec.idle:
		s.Status = model.StatusFailed
	case rec.instance.Agentless:
		s.Status = model.StatusNoAgent
	case len(rec.drift) > 0:
		s.Status = model.StatusDrifted
		s.Reason, since = driftReason(rec.drift)
	case host.Sync == model.SyncDrifted: // The individual reports were deleted or were too many to store.
		s.Status = model.StatusDrifted
	case s.Agent == agentOffline:
		s.Status = model.StatusOffline
		s.Reason = "agent offline"
		since = agentSince
		if s.Power == model.InstanceStopped || s.Power == model.InstancePaused {
			s.Reason += ", as its machine is " + string(s.Power)
		}
	case s.Agent == agentNone || host.Sync == model.SyncUnknown:
		s.Status = model.StatusOffline
	case host.Sync == model.SyncNotApplied:
		s.Status = model.StatusNotApplied
	default:
		s.Status = model.StatusInSync
	}

	s.Reason = shorten(s.Reason)
	s.Since = model.FormatTime(since)
}

// isHalted reports whether a change waits for a user to resume its rollout.
func isHalted(r state.Reader, c *model.Change) bool {
	if c.Order != "" || agents.HeldBackReason(r, c) == "" {
		return false
	}

	ro, _ := state.Get[model.RolloutRow](r, c.Rollout) // it holds the change back
	return ro.HaltIn(r.Epoch()) != ""
}

// currentStep describes the step at which an open change is, or returns "" if the change waits.
func currentStep(r state.Reader, c *model.Change) string {
	if c.Order == "" || c.Canceled || agents.HostWaitReason(r, c.HostID) != "" {
		return ""
	}

	tasks := lookup.WithTasks(r, c).Tasks
	for i := range tasks {
		if tasks[i].Status == model.TaskPending {
			return fmt.Sprintf("Step %d of %d: %s", i+1, len(tasks), tasks[i].Title())
		}
	}

	return ""
}

// failedStep describes the step at which a change failed. It leaves out the error, which may contain secrets.
func failedStep(r state.Reader, c *model.Change) string {
	for _, t := range lookup.WithTasks(r, c).Tasks {
		if t.Status == model.TaskError && !t.Resolved && t.Error != model.SkippedText && !t.Secret {
			return t.Title()
		}
	}

	return c.Description
}

func driftReason(drift []*model.ComplianceRow) (reason string, since time.Time) {
	first := slices.MinFunc(drift, func(a, b *model.ComplianceRow) int { return a.Since.Compare(b.Since) })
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
