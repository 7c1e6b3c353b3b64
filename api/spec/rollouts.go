package spec

// rollouts returns the routes for changing many hosts, and for following what changed one.
func rollouts() []Section {
	const waves = "batch, max_failures, canary"
	return []Section{{Own, "Rollouts and actions on selections", []Row{
		{GET, "{O}/rollouts/", "rollouts.list", 200, "state, actor, since, until, limit, cursor", "", "list of Rollout: the writes that changed hosts, the newest first"},
		{GET, "{O}/rollouts/{rollout}/hosts/", "rollouts.hosts.list", 200, "state", "", "list of RolloutHost"},
		{PUT, "{O}/rollouts/{rollout}/_pause", "rollouts.pause", 200, "", "empty", "Rollout"},
		{PUT, "{O}/rollouts/{rollout}/_resume", "rollouts.resume", 200, "", "empty", "Rollout"},
		{PUT, "{O}/rollouts/{rollout}/_cancel", "rollouts.cancel", 200, "", "empty", "Rollout"},
		{PUT, "{O}/rollouts/{rollout}/_retry", "rollouts.retry", 200, "host", "empty", "Rollout"},
		{PUT, "{O}/rollouts/{rollout}/_revert", "rollouts.revert", 200, waves, "empty", "Rollout: the new one"},
		{GET, "{O}/actions/", "actions.list", 200, "", "", "list of ActionDefinition"},
		{POST, "{O}/rollouts/_start", "rollouts.start", 200, waves, "ActionRequest", "Rollout"},
		{PUT, "{H}/_pause", "hosts.pause", 200, "", "HostAction with for and reason", "Pause"},
		{GET, "{H}/enforcement", "host.enforcement.show", 200, "resources", "", "Enforcement"},
		{PUT, "{H}/_resume", "hosts.resume", 200, "", "empty", "non-empty JSON"},
		{PUT, "{H}/drift/_reapply", "host.drift.reapply", 200, "resource", "empty", "the change, or non-empty JSON if nothing has drifted"},
		{PUT, "{H}/drift/applications/{app}/{type}/{file}/_reapply", "host.drift.resource.reapply", 200, "", "empty", "Change"},
		{GET, "{H}/timeline", "host.timeline.show", 200, "since, until, kind, limit", "", "list of TimelineEntry: the newest entries, the oldest first"},
	}}}
}

// The kinds of entries in the timeline of a host.
const (
	TimelineProvisioning = "provisioning" // a step or event of its machine
	TimelineEdit         = "edit"         // a write to the host, or one elsewhere that changed it
	TimelineChange       = "change"
	TimelineDrift        = "drift"
	TimelineNotice       = "notice"
)

// TimelineEntry is something that happened to a host.
type TimelineEntry struct {
	Time    string `json:"time"`
	Kind    string `json:"kind"`
	Message string `json:"message"`
	Actor   string `json:"actor,omitempty"`
	Result  string `json:"result,omitempty"`
	Millis  int64  `json:"durationMs,omitempty"`
	Step    string `json:"step,omitempty"`    // of provisioning
	Attempt int    `json:"attempt,omitempty"` // of that step
	Change  *int   `json:"change,omitempty"`  // its number
	Rollout string `json:"rollout,omitempty"` // id of the rollout
}

// Timeline is the timeline of a host. It is not divided into pages: ask for earlier entries with the parameter until.
type Timeline struct {
	Count int             `json:"count"`
	Items []TimelineEntry `json:"items"`
}
