package spec

import "github.com/muster-hq/muster/fsm/model"

// rollouts returns the routes for rollouts, which apply one request to many hosts, and for related operations: applying
// a site, running actions and commands, pausing a host, and reading its timeline.
func rollouts() []Section {
	return []Section{{Own, "Rollouts and actions on selections", []Row{
		{
			Name:     "rollouts.list",
			Method:   GET,
			Path:     "{O}/rollouts/",
			Status:   200,
			Response: listOf[model.Rollout](),
			Query: pageParams(periodParams(
				param[string]("state", "Only rollouts in this state.", "open", "running", "paused", "stopped",
					"succeeded", "failed", "canceled", "reverted", "replaced"),
				param[string]("environment", "Only rollouts that have a host in this environment."),
				param[string]("actor", "Only rollouts of this user or key."))...),
			Func: "ListRollouts",
			Doc:  "returns an organization's rollouts, newest first.",
		},
		{
			Name:     "rollouts.hosts.list",
			Method:   GET,
			Path:     "{O}/rollouts/{rollout}/hosts/",
			Status:   200,
			Response: listOf[model.RolloutHost](),
			Query: []Param{
				param[string]("state", "Only hosts in this state.", "pending", "running", "succeeded", "failed", "canceled",
					"skipped"),
				param[bool]("effects", "Also list the tasks that have changed each host that has succeeded."),
			},
			Func: "ListRolloutHosts",
			Doc:  "returns the hosts of a rollout with their states.",
		},
		{
			Name:     "rollouts.output.show",
			Method:   GET,
			Path:     "{O}/rollouts/{rollout}/output",
			Status:   200,
			Response: jsonOf[model.RolloutOutput](),
			Query: []Param{
				param[string]("host", "Only this host."),
				param[int]("after",
					"Omit the hosts that had already finished at this index, which comes from an earlier response."),
				param[string]("full", "Retrieve up to 16 MiB of this step's output from the host, such as full=command. "+
					"It requires the parameter host, whose agent must be online."),
			},
			Func: "GetRolloutOutput",
			Doc:  "returns the output of a rollout's commands. Hosts with identical results are grouped.",
		},
		{
			Name:     "rollouts.live.show",
			Method:   GET,
			Path:     "{O}/rollouts/{rollout}/live",
			Status:   200,
			Response: jsonOf[model.LiveOutput](),
			Query:    []Param{param[string]("after", "The cursor of the previous response.")},
			Func:     "GetLiveOutput",
			Doc:      "returns the lines that the running commands of a rollout have printed recently.",
		},
		{
			Name:     "rollouts.pause",
			Method:   PUT,
			Path:     "{O}/rollouts/{rollout}/_pause",
			Status:   200,
			Response: jsonOf[model.Rollout](),
			Func:     "PauseRollout",
			Doc:      "pauses a rollout, so that it starts on no more hosts.",
		},
		{
			Name:     "rollouts.resume",
			Method:   PUT,
			Path:     "{O}/rollouts/{rollout}/_resume",
			Status:   200,
			Response: jsonOf[model.Rollout](),
			Func:     "ResumeRollout",
			Doc:      "resumes a paused or stopped rollout.",
		},
		{
			Name:     "rollouts.cancel",
			Method:   PUT,
			Path:     "{O}/rollouts/{rollout}/_cancel",
			Status:   200,
			Response: jsonOf[model.Rollout](),
			Query:    []Param{param[bool]("kill", "Also kill the commands that are running.")},
			Func:     "CancelRollout",
			Doc:      "cancels the open changes of a rollout.",
		},
		{
			Name:     "rollouts.retry",
			Method:   PUT,
			Path:     "{O}/rollouts/{rollout}/_retry",
			Status:   200,
			Response: jsonOf[model.Rollout](),
			Query: []Param{
				param[string]("host", "Only this host."),
				param[bool]("skip",
					"Continue the run of a workflow without what has failed, or without the host that it waits for."),
			},
			Func: "RetryRollout",
			Doc:  "retries a rollout on its failed hosts.",
		},
		{
			Name:     "rollouts.revert",
			Method:   PUT,
			Path:     "{O}/rollouts/{rollout}/_revert",
			Status:   200,
			Response: jsonOf[model.Rollout](),
			Query:    waveParams(),
			Func:     "RevertRollout",
			Doc:      "starts a rollout that undoes another one, and returns the new one.",
		},
		{
			Name:     "rollouts.start",
			Method:   POST,
			Path:     "{O}/rollouts/_start",
			Status:   200,
			Body:     jsonOf[model.ActionRequest](),
			Response: jsonOf[model.Rollout](),
			Query:    waveParams(),
			Func:     "StartRollout",
			Doc:      "runs an action on a selection of hosts.",
		},
		{
			Name:     "sites.apply",
			Method:   POST,
			Path:     "{O}/_apply",
			Status:   200,
			Body:     jsonOf[model.SiteRequest](),
			Response: jsonOf[model.Site](),
			Query:    waveParams(noRepairParam(), noHostFilesParam()),
			Func:     "ApplySite",
			Doc:      "applies a site in one transaction, with one rollout and one change per host.",
		},
		{
			Name:     "sites.compare",
			Method:   POST,
			Path:     "{O}/_compare",
			Status:   200,
			Body:     jsonOf[model.SiteRequest](),
			Response: jsonOf[model.SiteComparison](),
			Func:     "CompareSite",
			Doc:      "returns the contents of a site that the server lacks, or else the differences. It changes nothing.",

			NoTransaction: true,
			ReadOnly:      true,
		},
		{
			Name:     "sites.export",
			Method:   GET,
			Path:     "{O}/_export",
			Status:   200,
			Response: jsonOf[model.SiteExport](),
			Query:    []Param{param[bool]("unmasked", "Include all secrets, or fail if you may not read some of them.")},
			Func:     "ExportSite",
			Doc:      "returns an organization's configuration in the form of a site.",
		},
		{
			Name:     "sites.list",
			Method:   GET,
			Path:     "{O}/sites/",
			Status:   200,
			Response: unpagedListOf[model.Site](),
			Func:     "ListSites",
			Doc:      "returns each site with the objects that it owns and its last apply.",
		},
		{
			Name:     "sites.problems.list",
			Method:   GET,
			Path:     "{O}/site-problems/",
			Status:   200,
			Response: unpagedListOf[model.SiteProblem](),
			Func:     "ListSiteProblems",
			Doc:      "returns the sites whose latest apply was refused, has failed or is blocked.",
		},
		{
			Name:   "sites.report",
			Method: POST,
			Path:   "{O}/site-problems/_report",
			Status: 204,
			Body:   jsonOf[model.ApplyReport](),
			Func:   "ReportApply",
			Doc:    "records how an apply of a site has ended. Repeating a report changes nothing.",
		},
		{
			Name:     "outcome.show",
			Method:   GET,
			Path:     "{O}/outcome",
			Status:   200,
			Response: jsonOf[model.Outcome](),
			Query: []Param{
				param[string]("rollout", "ID of a rollout that must succeed. It may be repeated."),
				param[string]("site", "Also judge what this site assigns, and what its earlier applies have delivered."),
				param[string]("only", "Limit the site to this path, such as applications/web. It may be repeated."),
				param[string]("machine", "A host for which the site creates a machine, as ENVIRONMENT/HOST. It may be repeated."),
				param[string]("environment", "Also judge this environment as after a promotion or, with site, after a hotfix."),
				param[string]("of", "Also judge all hosts of this object: organization, environment:NAME, role:NAME, "+
					"application:NAME, platform:NAME or distribution:NAME."),
				param[string]("q", "Also judge the hosts that this selector matches, unless the rollouts have edited them."),
				param[string]("drift_before", "Drift that was first seen after this time is only named in the notes."),
			},
			Func: "GetOutcome",
			Doc:  "returns whether hosts have a change: running, succeeded, failed or blocked, with the reasons.",
		},
		{
			Name:     "actions.list",
			Method:   GET,
			Path:     "{O}/actions/",
			Status:   200,
			Response: unpagedListOf[model.ActionDefinition](),
			Func:     "ListActions",
			Doc:      "returns the actions that rollouts can run on hosts.",
		},
		{
			Name:     "hosts.run",
			Method:   PUT,
			Path:     "{H}/_run",
			Status:   200,
			Body:     jsonOf[model.HostCommand](),
			Response: jsonOf[model.Rollout](),
			Func:     "RunCommand",
			Doc:      "runs a command or a script once on a host, and returns its rollout.",
		},
		{
			Name:     "hosts.retire",
			Method:   PUT,
			Path:     "{H}/_retire",
			Status:   200,
			Body:     jsonOf[model.HostAction](),
			Response: jsonOf[model.Rollout](),
			Func:     "RetireHost",
			Doc: "starts a rollout that removes a host from host lists, uninstalls its applications and deletes it. It " +
				"uses the fields skipCleanup and destroy.",
		},
		{
			Name:     "hosts.observe",
			Method:   PUT,
			Path:     "{H}/_observe",
			Status:   200,
			Response: jsonOf[model.Rollout](),
			Func:     "ObserveHost",
			Doc:      "starts a rollout that puts a host into observe mode, in which its agent changes nothing.",
		},
		{
			Name:     "hosts.manage",
			Method:   PUT,
			Path:     "{H}/_manage",
			Status:   200,
			Response: jsonOf[model.Rollout](),
			Func:     "ManageHost",
			Doc:      "starts a rollout that ends a host's observe mode and applies its whole desired state.",
		},
		{
			Name:     "hosts.patch",
			Method:   PUT,
			Path:     "{H}/_patch",
			Status:   200,
			Body:     jsonOf[model.HostAction](),
			Response: jsonOrDone[model.ChangeView](),
			Func:     "PatchHost",
			Doc: "queues a change that installs the updates that a host has last reported. It uses security, reboot, " +
				"restart, except and for.",
		},
		{
			Name:     "hosts.reboot",
			Method:   PUT,
			Path:     "{H}/_reboot",
			Status:   200,
			Body:     jsonOf[model.HostAction](),
			Response: jsonOrDone[model.ChangeView](),
			Func:     "RebootHost",
			Doc:      "queues a reboot through the agent, which finishes when the host is back. It uses the field for.",
		},
		{
			Name:     "hosts.pause",
			Method:   PUT,
			Path:     "{H}/_pause",
			Status:   200,
			Body:     jsonOf[model.HostAction](),
			Response: jsonOf[model.Pause](),
			Func:     "PauseHost",
			Doc:      "pauses changes and enforcement on a host temporarily. It uses the fields for and reason.",
		},
		{
			Name:     "host.enforcement.show",
			Method:   GET,
			Path:     "{H}/enforcement",
			Status:   200,
			Response: jsonOf[model.Enforcement](),
			Query:    []Param{param[bool]("resources", "With false, omit the list of resources.")},
			Func:     "GetEnforcement",
			Doc:      "returns how a host handles drift.",
		},
		{
			Name:     "hosts.resume",
			Method:   PUT,
			Path:     "{H}/_resume",
			Status:   200,
			Response: jsonOf[Done](),
			Func:     "ResumeHost",
			Doc:      "resumes a paused host.",
		},
		{
			Name:     "host.drift.reapply",
			Method:   PUT,
			Path:     "{H}/drift/_reapply",
			Status:   200,
			Response: jsonOrDone[model.ChangeView](),
			Query:    []Param{param[string]("resource", "Only this resource.")},
			Func:     "ReapplyDrift",
			Doc:      "queues a change that applies the drifted resources of a host again.",
		},
		{
			Name:     "host.drift.resource.reapply",
			Method:   PUT,
			Path:     "{H}/drift/applications/{app}/{type}/{file}/_reapply",
			Status:   200,
			Response: jsonOf[model.ChangeView](),
			Func:     "ReapplyResource",
			Doc:      "queues a change that applies one drifted resource again.",
		},
		{
			Name:     "host.timeline.show",
			Method:   GET,
			Path:     "{H}/timeline",
			Status:   200,
			Response: jsonOf[Timeline](),
			Query: periodParams(
				param[string]("kind", "Only entries of this kind.", TimelineKinds()...),
				param[int]("limit", "Return at most this many entries.")),
			Func: "GetTimeline",
			Doc:  "returns the latest entries in a host's timeline, oldest first. The host may have been deleted.",
		},
	}}}
}

// The kinds of entries in the timeline of a host.
const (
	TimelineProvisioning = "provisioning" // a step or event of its machine
	TimelineEdit         = "edit"         // an edit of the host, or of something that affects it
	TimelineChange       = "change"
	TimelinePatch        = "patch"   // a change that installs updates or reboots
	TimelinePackage      = "package" // the host has reported different packages
	TimelineCommand      = "command"
	TimelineSession      = "session" // SSH, the console, or a read of the machine's files
	TimelineDrift        = "drift"
	TimelineNotice       = "notice"
	TimelineRefusal      = "refusal" // requests that were not allowed
)

// TimelineKinds returns the kinds of entries in the timeline of a host.
func TimelineKinds() []string {
	return []string{
		TimelineProvisioning, TimelineEdit, TimelineChange, TimelinePatch, TimelinePackage, TimelineCommand,
		TimelineSession, TimelineDrift, TimelineNotice, TimelineRefusal,
	}
}

// TimelineEntry is something that happened to a host.
type TimelineEntry struct {
	Time string `json:"time"`
	// Kind is the type of the entry.
	Kind    string `json:"kind" enum:"provisioning,edit,change,patch,package,command,session,drift,notice,refusal"`
	Message string `json:"message"`
	Actor   string `json:"actor,omitempty"`
	Result  string `json:"result,omitempty"`     // how it ended
	Millis  int64  `json:"durationMs,omitempty"` // how long it took
	Step    string `json:"step,omitempty"`       // of provisioning
	Attempt int    `json:"attempt,omitempty"`    // of that step
	Change  *int   `json:"change,omitempty"`     // its number
	Rollout string `json:"rollout,omitempty"`    // id of the rollout
}

// Timeline is the timeline of a host. It is not divided into pages: ask for earlier entries with the parameter until.
type Timeline struct {
	Count int             `json:"count"`
	Items []TimelineEntry `json:"items"`
}

// ParamNoHostFiles keeps the dry run of an untrusted site from showing the files that the site names on hosts.
const ParamNoHostFiles = "no_host_files"

func noHostFilesParam() Param {
	return param[bool](ParamNoHostFiles, "In a dry run, read no files on hosts, as if you lacked the shell permission.")
}
