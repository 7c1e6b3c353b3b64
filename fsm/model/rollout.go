package model

import (
	"cmp"
	"fmt"
	"time"

	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// RolloutState is the state of a rollout, or of one host in it.
type RolloutState string

// The states of rollouts and of their hosts.
const (
	RolloutRunning   RolloutState = "running"
	RolloutSucceeded RolloutState = "succeeded"
	RolloutFailed    RolloutState = "failed"
	RolloutCanceled  RolloutState = "canceled"

	// Only of hosts.
	RolloutPending RolloutState = "pending"
	RolloutSkipped RolloutState = "skipped"

	// Only of rollouts.
	RolloutPaused   RolloutState = "paused"
	RolloutStopped  RolloutState = "stopped" // the canary or too many hosts failed, or it deviated from its plan
	RolloutReverted RolloutState = "reverted"
	RolloutReplaced RolloutState = "replaced" // a later rollout delivers its revisions

	// Only of scheduled runs, which then have no rollout.
	RolloutMissed RolloutState = "missed" // its deadline had passed before it could start
)

// Open reports whether work remains in this state.
func (s RolloutState) Open() bool {
	return s == RolloutPending || s == RolloutRunning || s == RolloutPaused || s == RolloutStopped
}

// RolloutRow tracks the effect of one request on all the hosts that it changes. Each host has a RolloutHostRow.
type RolloutRow struct {
	ID       string    `json:"id"`
	OrgID    string    `json:"orgId"`
	Created  time.Time `json:"created"`
	Actor    string    `json:"actor,omitempty"`
	Title    string    `json:"title"`           // what the hosts get
	Epoch    uint64    `json:"epoch,omitempty"` // epoch in which a user last started or controlled it
	Cause    Cause     `json:"cause,omitzero"`
	Waves    Waves     `json:"waves,omitzero"`
	LastPlan string    `json:"lastPlan,omitempty"` // key of its last deferred plan
	Edit     *Edit     `json:"edit,omitempty"`     // what its revisions change; nil for an action, or without a revision
	Site     string    `json:"site,omitempty"`     // name of the site that it applies

	// Revisions has the IDs of the revisions that it delivers, the oldest first.
	Revisions []string `json:"revisions,omitempty"`
	// Unreleased is set until its revisions are released or canceled, or another rollout takes them over.
	Unreleased bool `json:"unreleased,omitempty"`
	// HostList is the key of the host list whose new members it delivers, or "".
	HostList string `json:"hostList,omitempty"`
	// ListEnvironments has the IDs of the environments in which its request may have changed the members of host lists.
	ListEnvironments []string `json:"listEnvironments,omitempty"`
	// Windows has the IDs of the environments whose maintenance window must open before the revisions are released.
	Windows []string `json:"windows,omitempty"`

	// Author is the actor who requested the action or supplied Waves.Check. Both run with the permissions that the author
	// has when each host's turn comes.
	Author Actor `json:"author,omitzero"`

	Clearance Clearance `json:"clearance,omitzero"`
	Paced     bool      `json:"paced,omitempty"` // it has waves, because a gate or the order may hold hosts back

	// Ordered is set if its hosts may have to wait for each other. Their rows then have an Order.
	Ordered bool `json:"ordered,omitempty"`
	// SkipsStuck is set once a user has resumed it while hosts were waiting for something that only a person can fix.
	SkipsStuck bool `json:"skipsStuck,omitempty"`

	// Dependents is nil unless roles with health checks come after the roles that it changes.
	Dependents *Dependents `json:"dependents,omitempty"`

	// Environments has the waves of environments that have their own, by id. Their hosts do not count for Waves.
	Environments map[string]Waves `json:"environments,omitempty"`
	// Soaks has the default soaks of environments, by ID. Waves.Soak takes precedence.
	Soaks map[string]string `json:"soaks,omitempty"`

	// An action on a selection is carried out for each host when its turn comes.
	Action   *HostAction `json:"action,omitempty"`
	Selector string      `json:"query,omitempty"`
	Selected string      `json:"selected,omitempty"` // digest of the JSON list of host ids
	Unlisted int         `json:"unlisted,omitempty"` // how many of them have no row yet
	Subjects []string    `json:"subjects,omitempty"` // what it writes on each host: see HostAction.Subjects
	// Plan is set if the rollout is bound to a plan. It is the digest of a JSON object that says what each host may
	// receive.
	Plan string `json:"plan,omitempty"`

	Workflow *StepsRun `json:"workflow,omitempty"` // if its action is the run of one
	Repair   Repair    `json:"repair,omitzero"`    // if its action is a repair

	// After has the IDs of the rollouts that it lets finish first, unless they are blocked.
	After []string `json:"after,omitempty"`
	// BlockedBy is the key of a paused or stopped rollout that holds back the hosts which have to go next, or is empty.
	// Only the status of hosts depends on it.
	BlockedBy string `json:"blockedBy,omitempty"`
	// Continues is set while it is stopped and retries its failed hosts. It continues if they succeed.
	Continues bool `json:"continues,omitempty"`

	Replaces   string `json:"replaces,omitempty"` // id of the rollout that it corrects or reverts
	Reverts    bool   `json:"reverts,omitempty"`
	ReplacedBy string `json:"replacedBy,omitempty"`
	// Inherits has the IDs of the replaced rollouts whose failures it answers for, until a user accepts them.
	Inherits []string `json:"inherits,omitempty"`

	Active    bool         `json:"active,omitempty"`    // the leader has work to do for it
	Halt      RolloutState `json:"halt,omitempty"`      // paused, stopped, or canceled while hosts remain
	Reason    string       `json:"reason,omitempty"`    // why it stopped
	StopCause StopCause    `json:"stopCause,omitempty"` // see StoppedBy
	Outcome   RolloutState `json:"outcome,omitempty"`   // canceled, reverted or replaced; otherwise its hosts decide
	Wave      int          `json:"wave,omitempty"`      // number of the current wave, from 1
	WaveSize  int          `json:"waveSize,omitempty"`  // hosts in it
	Accepted  int          `json:"accepted,omitempty"`  // failures up to this wave no longer stop it
	Attempt   int          `json:"attempt,omitempty"`   // counts the requests to retry

	// Concurrency is how many of its hosts may work at the same time. Each order passes it on to the agent.
	Concurrency int `json:"concurrency,omitempty"`

	Expires time.Time `json:"expires,omitzero"` // deadline for hosts that can't start an execution yet
	Killed  time.Time `json:"killed,omitzero"`  // executions up to this time are killed
}

// InWaves reports whether the rollout changes its hosts in waves instead of all together.
func (r *RolloutRow) InWaves() bool { return r.Waves != Waves{} }

// EffectiveWaves returns the waves of a rollout whose hosts are all in one environment. That environment may set the
// batch, the limit of failures and the soak, while the other options remain the rollout's.
func (r *RolloutRow) EffectiveWaves(envID string) Waves {
	waves := r.Waves
	waves.Batch = r.WavesIn(envID).Batch
	waves.MaxFailures = r.WavesIn(envID).MaxFailures
	waves.Soak = cmp.Or(waves.Soak, r.Soaks[envID])
	return waves
}

// VerifiesIn reports whether the hosts of an environment have to pass a health check or a soak after their changes.
func (r *RolloutRow) VerifiesIn(envID string) bool { return r.EffectiveWaves(envID).Verifies() }

// WavesIn returns the waves that limit the batch and the failures of an environment's hosts.
func (r *RolloutRow) WavesIn(envID string) Waves { return cmp.Or(r.Environments[envID], r.Waves) }

// HaltIn returns the effective value of Halt in the given epoch. A restore starts a new epoch and pauses all rollouts,
// because they may have been canceled or reverted after the snapshot was taken.
func (r *RolloutRow) HaltIn(epoch uint64) RolloutState {
	if r.Epoch < epoch && r.Halt != RolloutCanceled {
		return RolloutPaused
	}

	return r.Halt
}

// Table names the table of rollouts.
func (*RolloutRow) Table() string { return "rollout" }

// Key returns RolloutKey.
func (r *RolloutRow) Key() string { return RolloutKey(r.OrgID, r.ID) }

// Ranges returns the rollouts of the organization, its place among them, and the active ones.
func (r *RolloutRow) Ranges() []string {
	ranges := []string{ObjectsOf(r.OrgID), RolloutsByPosition(r.OrgID) + r.Position()}
	if r.Active {
		ranges = append(ranges, ActiveRollouts, ActiveRolloutsOf(r.OrgID))
	}

	if r.Workflow != nil {
		ranges = append(ranges, RunsOf(r.Workflow.ID))
	}

	return ranges
}

// Position returns a string by which rollouts sort, the newest first.
func (r *RolloutRow) Position() string {
	return fmt.Sprintf("%016x%s", ^uint64(r.Created.UnixNano()), r.ID)
}

// RolloutsByPosition returns the prefix of the ranges that sort an organization's rollouts. Each rollout is in one such
// range, whose name ends with its Position.
func RolloutsByPosition(orgID string) string { return "position/" + orgID + "/" }

// Parent returns the organization.
func (r *RolloutRow) Parent() (table, key string) { return "organization", r.OrgID }

// RolloutKey returns the key of a rollout's row. It starts with the organization's ID, so that an ID from a request
// can't reach another organization's rollout.
func RolloutKey(orgID, id string) string { return orgID + "/" + id }

// ActiveRollouts is the range of all rollouts for which the leader has work.
const ActiveRollouts = "active"

// ActiveRolloutsOf returns the range of an organization's active rollouts.
func ActiveRolloutsOf(orgID string) string { return "active/" + orgID }

// Edit says which objects revisions change, as far as permissions depend on it.
type Edit struct {
	Applications bool    `json:"applications,omitempty"` // an application changes
	Owners       []Owner `json:"owners,omitempty"`       // of the other rows; an installation counts as its host
}

// RetirementStage says how far a host is on its way out of service.
type RetirementStage string

// The stages of a retirement.
const (
	RetirementLeaving      RetirementStage = "leaving"      // it is leaving its host lists
	RetirementUninstalling RetirementStage = "uninstalling" // its teardown has been queued
	RetirementDeleting     RetirementStage = "deleting"     // it had no machine, so it skips the other stages
)

// RolloutHostRow is a host in a rollout. It outlives the host and its changes.
type RolloutHostRow struct {
	Rollout string       `json:"rollout"` // key of the rollout
	OrgID   string       `json:"orgId"`
	HostID  string       `json:"hostId"`
	EnvID   string       `json:"envId"`
	Name    string       `json:"name"`
	State   RolloutState `json:"state"`

	Changes []int `json:"changes,omitempty"` // numbers of the changes that decide its state
	Wave    int   `json:"wave,omitempty"`
	// Attempt is the value of RolloutRow.Attempt when the host failed. The host is retried once the rollout's value is
	// higher.
	Attempt int         `json:"attempt,omitempty"`
	Started time.Time   `json:"started,omitzero"`
	Ended   time.Time   `json:"ended,omitzero"`
	Reason  string      `json:"reason,omitempty"` // explains a result that no change accounts for
	Undo    *HostAction `json:"undo,omitempty"`   // reverts the rollout's action on this host
	Awaits  string      `json:"awaits,omitempty"` // name of the execution for which its turn waits

	// Only if the rollout has a check or a soak, after the work of the host.
	Check    CheckState `json:"check,omitempty"`
	SoakEnds time.Time  `json:"soakEnds,omitzero"` // zero before the soak

	// Unreleased is set if the host was listed to receive unreleased revisions in its turn.
	Unreleased bool `json:"unreleased,omitempty"`
	// Failing says whether the host was failing unreleased revisions before its turn.
	Failing Failing `json:"failing,omitempty"`
	// StartedFrom is the digest of the host's baseline before its first attempt in a wave. It is "" if that is unknown,
	// or no longer needed because the host has succeeded.
	StartedFrom string `json:"startedFrom,omitempty"`
	// FailedWith has the digests of the targets (plan.Target) with which the host has failed, even if it passed later.
	FailedWith []string `json:"failedWith,omitempty"`
	// PassedWith is the digest of the target with which the host has succeeded after a failure, or "".
	PassedWith string `json:"passedWith,omitempty"`
	// Lost is set if the host went silent during its turn, and was retired before it answered.
	Lost bool `json:"lost,omitempty"`

	// Order is set if the rollout is ordered and the host has roles or leaves host lists.
	Order *HostOrder `json:"order,omitempty"`
	// Leaving is set while the host is kept out of the lists in Order.Leaves, and in the lists in Order.Enters, until its
	// turn starts. A host that is being retired is kept out of all lists, until its turn ends.
	Leaving bool `json:"leaving,omitempty"`
	// Retirement is the stage that a host's retirement has reached. It is empty once the host is deleted.
	Retirement RetirementStage `json:"retirement,omitempty"`
	// Once has the commands with once that another host was running when this host's turn was tried.
	Once []OnceCommand `json:"once,omitempty"`

	// Needless is true if the host was skipped because it needs nothing. Any other skipped host lacks the change.
	Needless bool `json:"needless,omitempty"`

	// Idle is true if the host had nothing to do when it was listed. Percentages of hosts don't include it.
	Idle     bool   `json:"idle,omitempty"`
	Follows  bool   `json:"follows,omitempty"`  // its turn only releases the changes that links have caused
	Destroys string `json:"destroys,omitempty"` // id of the machine that its turn destroys
	Turn     *Turn  `json:"turn,omitempty"`     // only in the run of a workflow
}

// Failing describes the unreleased revisions that a host is failing, as seen from one rollout.
type Failing string

// The values of Failing.
const (
	// FailingThis means that the host has not passed a rollout that this one replaces. It goes first, and no other host
	// gets a turn until it has passed.
	FailingThis Failing = "this"
	// FailingOther means that the host is failing an unrelated rollout. It goes last, and its failure does not stop this
	// one.
	FailingOther Failing = "other"
)

// Table names the table of hosts in rollouts.
func (*RolloutHostRow) Table() string { return "rollouthost" }

// Key returns RolloutHostKey.
func (h *RolloutHostRow) Key() string { return RolloutHostKey(h.Rollout, h.HostID) }

// Ranges lists the host under its rollout. Until it finishes, it is also listed among the organization's open hosts
// and, while it runs, among the environment's running hosts. A leaving host is also in LeavingHostsOf.
func (h *RolloutHostRow) Ranges() []string {
	if h.Leaving {
		return append(h.stateRanges(), LeavingHostsOf(h.OrgID))
	}

	return h.stateRanges()
}

func (h *RolloutHostRow) stateRanges() []string {
	if h.State == RolloutRunning {
		return []string{ObjectsOf(h.Rollout), OpenRolloutHostsOf(h.OrgID), RunningIn(h.EnvID)}
	}

	if h.State.Open() && h.Unreleased && len(h.Changes) == 0 {
		return []string{ObjectsOf(h.Rollout), OpenRolloutHostsOf(h.OrgID), AwaitedTurnsOf(h.HostID)}
	}

	if h.State.Open() {
		return []string{ObjectsOf(h.Rollout), OpenRolloutHostsOf(h.OrgID)}
	}

	if h.State == RolloutFailed {
		return []string{ObjectsOf(h.Rollout), FailedHostsOf(h.Rollout)}
	}

	return []string{ObjectsOf(h.Rollout)}
}

// FailedHostsOf returns the range of the hosts that have failed in the rollout with a key.
func FailedHostsOf(rolloutKey string) string { return "failed/" + rolloutKey }

// AwaitedTurnsOf returns the range of a host's rows that wait for a turn and have no change yet. It begins like
// OpenRolloutHostsOf, which keeps it in memory.
func AwaitedTurnsOf(hostID string) string { return "open/turn/" + hostID }

// OpenRolloutHostsOf returns the range of the hosts that have not ended, in all rollouts of an organization.
func OpenRolloutHostsOf(orgID string) string { return "open/" + orgID }

// Parent returns the rollout.
func (h *RolloutHostRow) Parent() (table, key string) { return "rollout", h.Rollout }

// RolloutHostKey returns the key of a host in the rollout with the given key.
func RolloutHostKey(rollout, hostID string) string { return rollout + "/" + hostID }

// Rollout is the progress of one request across the hosts that it changes. It counts only the hosts that the caller may
// see.
type Rollout struct {
	ID          string        `json:"id"`
	Description string        `json:"description"`
	Environment string        `json:"environment,omitempty"` // environment in which the request was made
	Selector    string        `json:"query,omitempty"`       // selector of an action's hosts
	Actor       string        `json:"actor"`
	Request     string        `json:"request,omitempty"` // ID of the request, as in the audit record
	Created     string        `json:"created"`
	Ended       string        `json:"ended,omitempty"`
	State       RolloutState  `json:"state"`
	Reason      string        `json:"reason,omitempty"`   // why it is in this state
	Planning    bool          `json:"planning,omitempty"` // hosts are still being added
	Hosts       int           `json:"hosts"`              // number of hosts
	Counts      RolloutCounts `json:"counts"`
	Waves       Waves         `json:"waves,omitzero"`
	// ByEnvironment is whether environments that have waves of their own use those instead.
	ByEnvironment bool `json:"byEnvironment,omitempty"`

	Wave       int    `json:"wave,omitempty"`       // number of the current wave
	Reverts    string `json:"reverts,omitempty"`    // id of the rollout that it undoes
	ReplacedBy string `json:"replacedBy,omitempty"` // id of the rollout that replaced it
	// Actions are the actions that the caller can take now: pause, resume, cancel, retry or revert.
	Actions []string `json:"actions"`

	Workflow string `json:"workflow,omitempty"` // name of the workflow of which it is a run

	Revisions []int `json:"revisions,omitempty"` // numbers of the revisions that it delivers
	Released  bool  `json:"released,omitempty"`  // its revisions are the state for new hosts
	// CatchingUp is true if it is released, and is running only because some of its hosts are offline.
	CatchingUp bool `json:"catchingUp,omitempty"`
}

// RolloutCounts counts hosts by state.
type RolloutCounts struct {
	Pending   int `json:"pending"`   // hosts that have not started
	Running   int `json:"running"`   // hosts whose changes run
	Succeeded int `json:"succeeded"` // hosts whose changes succeeded
	Failed    int `json:"failed"`    // hosts with a failed change
	Canceled  int `json:"canceled"`  // hosts whose changes were canceled
	Skipped   int `json:"skipped"`   // hosts that were left out
}

// RolloutHost is the progress of one host in a rollout.
type RolloutHost struct {
	UUID          string       `json:"uuid"`
	Environment   string       `json:"environment"`
	Host          string       `json:"host"`
	State         RolloutState `json:"state"`
	Wave          int          `json:"wave,omitempty"` // number of its wave
	Started       string       `json:"started,omitempty"`
	Ended         string       `json:"ended,omitempty"`
	Changes       []int        `json:"changes"`        // numbers of its changes
	Step          string       `json:"step,omitempty"` // the running or failed one
	Error         string       `json:"error,omitempty"`
	Failure       *Failure     `json:"failure,omitempty"` // set if a task failed, for as long as its change is stored
	Reason        string       `json:"reason,omitempty"`  // why it waits, or was skipped or canceled
	Check         CheckState   `json:"check,omitempty"`   // progress of the health check and soak
	Offline       bool         `json:"offline,omitempty"` // it has not finished, and its agent is disconnected
	ChangeDeleted bool         `json:"-"`                 // it has failed in a change that no longer exists
	RetryAt       string       `json:"retryAt,omitempty"` // earliest time of the automatic retry of its failed change
	// Effects says what a host that has succeeded has changed. It is present only on request, and only if the host has
	// run tasks and the caller may see its secrets.
	Effects *HostEffects `json:"effects,omitempty"`

	Packages []PackageChange `json:"packages,omitempty"` // packages to upgrade, and their dependencies
	Reboot   RebootOutcome   `json:"reboot,omitempty"`
	// OpenUpdates describes the requested updates that patching has not installed, because they are held.
	OpenUpdates []string `json:"openUpdates,omitempty"`
	// ServicesUnchecked means that the services were not checked after a patch or reboot, because that requires systemd.
	ServicesUnchecked bool `json:"servicesUnchecked,omitempty"`
}

// ErrorText returns the error of a host that has a Failure. If the error is hidden from the caller, it says so.
func (h RolloutHost) ErrorText() string {
	text := cmp.Or(h.Failure.Error, h.Error)
	if h.RetryAt != "" {
		text += " (Muster will retry at " + h.RetryAt + ")"
	}

	return text
}

// HostEffects lists the tasks that have changed a machine. It is empty if the machine needed no change.
type HostEffects struct {
	Tasks []string `json:"tasks"`          // what the first tasks have done, such as "reloaded nginx"
	More  int      `json:"more,omitempty"` // number of additional tasks
}

// PackageChange has the versions of a package around the patching of a host.
type PackageChange struct {
	Name   string `json:"name"`
	Before string `json:"before,omitempty"` // missing for a new dependency
	After  string `json:"after"`            // the same as before if the installation failed
	// Successor is the package that has replaced it. The version in after is then the successor's.
	Successor string `json:"successor,omitempty"`
	// Note is "repair" if an earlier installation was completed, or "unfinished" if the package is only partly installed.
	Note string `json:"note,omitempty"`
}

// IsInstalled reports whether patching has changed the package, and installed it completely.
func (p PackageChange) IsInstalled() bool {
	return patch.Upgrade(p).IsChange() && p.Note != patch.Unfinished
}

// RebootOutcome says whether a host was rebooted in its turn.
type RebootOutcome string

// The outcomes of a reboot.
const (
	RebootDone      RebootOutcome = "done"
	RebootNotNeeded RebootOutcome = "not needed"
	// RebootPending means that a reboot is needed, but it wasn't requested, hasn't finished, would have followed a
	// failed installation, or hasn't helped.
	RebootPending RebootOutcome = "pending"
	RebootFailed  RebootOutcome = "failed"
)

// StopCause tells apart the stops of a rollout that a person resolves in different ways.
type StopCause string

// The causes of a stop.
const (
	StopFailure   StopCause = ""          // a host or an earlier rollout has failed
	StopUnlisting StopCause = "unlisting" // a leaving host is still in use
	StopPlan      StopCause = "plan"      // a host no longer matches the reviewed plan
	StopUntried   StopCause = "untried"   // hosts would receive values that have failed, and that no host has passed
	StopLostHosts StopCause = "lost"      // more than one host went silent during its turn, and was retired
)

// Stop stops the rollout. reason explains the cause to users.
func (r *RolloutRow) Stop(cause StopCause, reason string) {
	r.Halt = RolloutStopped
	r.StopCause = cause
	r.Reason = reason
}

// StoppedBy reports whether the rollout is stopped, and for this cause.
func (r *RolloutRow) StoppedBy(cause StopCause) bool {
	return r.Halt == RolloutStopped && r.StopCause == cause
}

// NeedsDecision reports whether the rollout is stopped because its change may be harmful, which a retry can't disprove.
func (r *RolloutRow) NeedsDecision() bool {
	return r.StoppedBy(StopUntried) || r.StoppedBy(StopLostHosts)
}
