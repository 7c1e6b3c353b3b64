package model

// Plan is the response to a dry run. It describes what the request would do.
type Plan struct {
	DryRun bool `json:"dryRun"` // always true
	// ID identifies the plan. Pass it as the plan parameter to make the request conditional on this plan. It is omitted if
	// the request was not tried, or if rendering all hosts took too long.
	ID string `json:"id,omitempty"`
	// Untried explains why the request doesn't support a dry run. It is empty if the dry run took place.
	Untried string `json:"untried,omitempty"`
	// Objects counts the writes by kind, such as "setting.updated".
	Objects []PlanObjects `json:"objects"`
	// Count is how many hosts that the caller may read would get changes.
	Count int        `json:"count"`
	Hosts []PlanHost `json:"hosts"` // hosts that would receive changes
	// Environments has the names of the environments of the hosts in Count.
	Environments []string `json:"environments,omitempty"`
	// Observed is how many of Count are observed, so that nothing would change on them.
	Observed int `json:"observed,omitempty"`
	// Asked is how many of Count were asked what is on their machines. At most the hosts in Hosts are asked.
	Asked int `json:"asked,omitempty"`
	// LeftOut is how many of Count are not in Hosts.
	LeftOut int `json:"leftOut,omitempty"`
	// Unchecked is, for a site, a promotion or a stored request, how many of LeftOut were not checked for steps that are
	// known to fail. Refused has those that failed.
	Unchecked int `json:"unchecked,omitempty"`
	// NoAccessToAllResources is whether further hosts are hidden from the caller.
	NoAccessToAllResources bool `json:"noAccessToAllResources"`
	// Groups has the same hosts as Hosts. Those with equal steps and differences are in one group.
	Groups []PlanGroup `json:"groups,omitempty"`
	Waves  Waves       `json:"waves,omitzero"`
	// ByEnvironment is whether environments that have waves of their own use those instead.
	ByEnvironment bool `json:"byEnvironment,omitempty"`
	// Machines lists the machines that would be created, destroyed, started or stopped.
	Machines []PlanMachine `json:"machines,omitempty"`
	// Repairs lists what an apply or a promotion would do for the hosts that don't match the desired state.
	Repairs []PlanRepair `json:"repairs,omitempty"`
	// Returning names the edits of canceled or reverted revisions that the request would bring back.
	Returning []string `json:"returning,omitempty"`
	// Gates says why the write, or its hosts, would have to wait.
	Gates []string `json:"gates,omitempty"`
	// NewSecrets lists the secrets that the hosts in Hosts would receive and don't have today, apart from their own.
	// For a site, a promotion or a stored request, it also covers the hosts that are left out.
	NewSecrets []PlanSecret `json:"newSecrets,omitempty"`
	// Uninstalls has the hosts that would lose an application, by its name. It covers the same hosts as NewSecrets.
	Uninstalls map[string][]string `json:"uninstalls,omitempty"`
	// DeletedSecrets has the paths of the secret settings that a site or a promotion would delete.
	DeletedSecrets []string `json:"deletedSecrets,omitempty"`
	// Site has the differences, for a request that applies a site.
	Site *SiteComparison `json:"site,omitempty"`
	// LeftAlone lists the hosts that would deliberately keep something other than the site declares, with the reasons.
	LeftAlone []PlanGroup `json:"leftAlone,omitempty"`
	// Overwrites lists the waived edits that would be overwritten. It covers the same hosts as NewSecrets.
	Overwrites []PlanOverwrite `json:"overwrites,omitempty"`
	// HiddenAdditions describes the additions that hosts will no longer receive, because another setting replaces them.
	HiddenAdditions []string `json:"hiddenAdditions,omitempty"`
	// SiteWarnings names the changed objects and settings that a site owns. The site's next apply undoes the change.
	SiteWarnings []string `json:"siteWarnings,omitempty"`
	// Adoption is the proposal, for a request to adopt drift.
	Adoption *Adoption `json:"adoption,omitempty"`

	// Offboarding has a report for each organization, for a request that offboards or deletes a user.
	Offboarding []Offboarding `json:"offboarding,omitempty"`

	// Only for an action on a selection.
	Description string      `json:"description,omitempty"`
	Selected    []string    `json:"selected,omitempty"` // all hosts, as ENVIRONMENT/HOST
	Skipped     []PlanGroup `json:"skipped,omitempty"`  // hosts with nothing to do
	Missed      []PlanGroup `json:"missed,omitempty"`   // hosts that would be skipped although they need the change
	Refused     []PlanGroup `json:"refused,omitempty"`  // hosts on which it would fail
	Confirm     bool        `json:"confirm,omitempty"`  // the selector may match other hosts than meant
	Warnings    []string    `json:"warnings,omitempty"` // warnings about the selector

	// Operations has what a workflow would do, for the first hosts of each step.
	Operations []PlanOperations `json:"operations,omitempty"`
}

// PlanGroup is the part of a plan that is identical for several hosts.
type PlanGroup struct {
	Hosts   []string     `json:"hosts"`             // ENVIRONMENT/HOST
	Changes []PlanChange `json:"changes,omitempty"` // with the numbers of the first host
	Reason  string       `json:"reason,omitempty"`  // what these hosts have in common
}

// AddUnknownSecrets says that hosts were not checked for new secrets, so that nobody takes NewSecrets for complete.
func (p *Plan) AddUnknownSecrets(hosts []string) {
	if len(hosts) > 0 {
		p.NewSecrets = append(p.NewSecrets, PlanSecret{Name: "unknown secrets, if any (not checked)", Hosts: hosts})
	}
}

// PlanSecret is a secret with the hosts that would gain it.
type PlanSecret struct {
	Name  string   `json:"name"`  // its level and key, such as Prod/api_token
	Hosts []string `json:"hosts"` // ENVIRONMENT/HOST
}

// PlanObjects counts the writes of one kind.
type PlanObjects struct {
	Kind  string `json:"kind"`  // type of the objects
	Count int    `json:"count"` // number of objects
}

// PlanHost lists the changes that one host would receive.
type PlanHost struct {
	Environment string `json:"environment"`
	Host        string `json:"host"`
	// Machine lists the files of platform and distribution that would be rendered for a new machine.
	Machine []PlanTask   `json:"machine,omitempty"`
	Changes []PlanChange `json:"changes"` // changes that the host would receive
	// Uninstalls has the names of the applications that the host would lose.
	Uninstalls []string `json:"uninstalls,omitempty"`
	// Observed is true if the host is observed, so that its agent would only compare the resources of the changes.
	Observed bool `json:"observed,omitempty"`
	// Warning says why the effects of the tasks are unknown or uncertain, for instance because the agent is down.
	Warning string `json:"warning,omitempty"`
	// ID is the id of the host.
	ID string `json:"-"`
}

// PlanChange is a change that would be queued.
type PlanChange struct {
	OrderNum    int        `json:"orderNum"`
	Description string     `json:"description"`
	Tasks       []PlanTask `json:"tasks"` // the tasks, in the order in which they would run
	// Risk says when the agent would undo the change, or warns that it should be marked as risky.
	Risk string `json:"risk,omitempty"`
	// Warnings name the resources that other applications of the host describe differently.
	Warnings []string `json:"warnings,omitempty"`
	// Conflict is the first of the warnings that says that two applications would undo each other, or "".
	Conflict string `json:"-"`
	// Planned has the same tasks as the agent would get them; nil if there is no machine yet.
	Planned []Task `json:"-"`
}

// PlanTask is a step of a change that would be queued.
type PlanTask struct {
	OrderNum    int    `json:"orderNum"`
	Description string `json:"description"`
	Application string `json:"application,omitempty"`
	Type        string `json:"collection"` // type of the resource
	Resource    string `json:"resource"`   // id of the resource within its type
	Action      string `json:"action"`     // apply, release, forget, render, or an action: stop, restart, reload, run
	// Error explains why the step would fail: its file cannot be rendered, or the agent would reject it.
	Error string `json:"error,omitempty"`
	// Effect is what happens on the machine, as its agent predicts. A resource that is applied is created, changed,
	// replaced, removed, unchanged or unknown. A resource that is no longer declared is removed, restored, stopped, stays
	// or absent. On an observed host, a resource differs instead of changing, and a script is "not run".
	Effect string `json:"effect,omitempty"`
	// Detail says what is changed or restored, what else is removed, or why the resource stays.
	Detail string `json:"detail,omitempty"`
	// Foreign is true if the task replaces, changes or removes something that Muster did not create.
	Foreign bool `json:"foreign,omitempty"`
	// Diff is a unified diff from the current to the new file or attributes, with secrets masked. It starts from the
	// machine's file if the caller has the shell permission.
	Diff string `json:"diff,omitempty"`
	// Note says why there is no diff, or what it omits.
	Note string `json:"note,omitempty"`
	// Drift says how the machine differs now from what the task makes, as its agent reported: "mode 0600 instead of 0644".
	Drift string `json:"drift,omitempty"`
	// File is the name of the file in the application.
	File string `json:"-"`
	// HidesSecret is set if the task reads a secret that the caller may not see.
	HidesSecret bool `json:"-"`
	// DiffersOnMachine is set if the machine's file may not be the version that Diff starts from.
	DiffersOnMachine bool `json:"-"`
	// ContentDrifted is set if the agent has reported that the file's content differs.
	ContentDrifted bool `json:"-"`
	// Warning is the agent's warning, with which Note starts.
	Warning string `json:"-"`
}

// The values of PlanTask.Effect for a resource that is applied.
const (
	EffectCreated   = "created"
	EffectChanged   = "changed"
	EffectReplaced  = "replaced"
	EffectRemoved   = "removed"
	EffectUnchanged = "unchanged"
	EffectUnknown   = "unknown"
	EffectDiffers   = "differs"
	EffectNotRun    = "not run"
)
