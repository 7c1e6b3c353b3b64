package rollout

import (
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// Action defines an action that can be run on a host. It is the single source for rollouts, workflows, the API
// routes for one host, and the CLI commands that take --selector.
type Action struct {
	model.ActionDefinition
	Routes []Route

	title  string                // title of its rollout, with argument names in braces
	run    func(t *target) error // runs the action on one host
	skip   func(t *target) error // returns why a selected host is skipped, or nil
	absent string                // why a selected host is skipped if run returns NotFound

	// execution is set for an action, such as a command, that the agent runs independently of its changes. It returns
	// what the agent has to do. For such an action, run only checks the host.
	execution func(a *model.HostAction) model.ExecutionSpec

	machine    bool // selected hosts without an enrolled machine are skipped
	noAgent    bool // it waits for neither the agent nor the end of a pause
	driver     bool // it ends when the driver has done its work
	reversible bool // run sets the undo
	relists    bool // it gives the host a machine or takes it away, which alters host lists as an edit can
	harmless   bool // it changes no machine, so no gate applies
	observable bool // on an observed host, it only compares the machine instead of being refused
}

// Route is an API route that runs an action on one host.
type Route struct {
	Name   string
	Verb   string // value of the argument "verb" that the route implies
	Body   bool   // the arguments are in the body, not in the URL
	Edit   bool   // it edits a document, and has an endpoint of its own
	Shared bool   // the route also serves edits other than this action
}

// Actions returns all actions.
func Actions() []Action {
	all := slices.Concat(editActions(), agentActions(), commandActions(), patchActions(),
		driftActions(), hostActions(), modeActions(), machineActions(), []Action{retireAction()})
	for i := range all {
		all[i].addVerb()
	}

	return all
}

// addVerb adds the argument "verb" to an action whose routes have verbs.
func (a *Action) addVerb() {
	verb := required("verb", "what to do")
	for _, r := range a.Routes {
		if r.Verb != "" {
			verb.Values = append(verb.Values, r.Verb)
		}
	}

	if verb.Values != nil {
		a.Arguments = append(a.Arguments, verb)
	}
}

// Definitions returns the user-facing definition of each action.
func Definitions() []model.ActionDefinition {
	return slicesx.Map(Actions(), func(a Action) model.ActionDefinition { return a.ActionDefinition })
}

// actionsByName is read for each host of a rollout, so it is computed once.
var actionsByName = sync.OnceValue(func() map[string]Action {
	all := map[string]Action{}
	for _, a := range Actions() {
		all[a.Name] = a
	}

	return all
})

// ActionNamed returns the action with a name. It can fail with an Invalid error.
func ActionNamed(name string) (Action, error) {
	a, ok := actionsByName()[name]
	if !ok {
		return a, model.Errorf(model.Invalid, "action is %.40q: specify one of %s",
			name, strings.Join(slices.Sorted(maps.Keys(actionsByName())), ", "))
	}

	return a, nil
}

// actionOf returns the action of a rollout, or the zero value.
func actionOf(ro *model.RolloutRow) Action {
	if ro.Action == nil {
		return Action{}
	}

	if isRepair(ro) {
		return Action{ActionDefinition: deploy(actionRepair, ""), machine: true}
	}

	return actionsByName()[ro.Action.Action]
}

// MayRelist reports whether a rollout runs an action that can alter its hosts' entries in host lists. Every action that
// edits the desired state can, because even a setting may be a listed key. For a rollout without an action, see
// model.RolloutRow.ListEnvironments.
func MayRelist(ro *model.RolloutRow) bool {
	if ro.Action == nil {
		return false
	}

	action := actionOf(ro)
	return action.Permission == model.PermEdit || action.relists || ro.Action.Action == actionRevert
}

// operate returns the definition of an action that runs only what has been deployed to the host.
func operate(name, help string, arguments ...model.ActionArgument) model.ActionDefinition {
	return model.ActionDefinition{Name: name, Help: help, Permission: model.PermOperate, Arguments: arguments}
}

// edit returns the definition of an action that edits the desired state. It needs approval unless its author may also
// deploy to all hosts that it affects.
func edit(name, help string, arguments ...model.ActionArgument) model.ActionDefinition {
	return model.ActionDefinition{Name: name, Help: help, Permission: model.PermEdit, Arguments: arguments}
}

// deploy returns the definition of an action that decides what runs on a machine, or whether the machine exists.
func deploy(name, help string, arguments ...model.ActionArgument) model.ActionDefinition {
	return model.ActionDefinition{Name: name, Help: help, Permission: model.PermDeploy, Arguments: arguments}
}

func required(name, help string) model.ActionArgument {
	return model.ActionArgument{Name: name, Help: help, Type: model.ArgumentString, Required: true}
}

func optional(name, help string) model.ActionArgument {
	return model.ActionArgument{Name: name, Help: help, Type: model.ArgumentString}
}

func typed(t model.ArgumentType, a model.ActionArgument) model.ActionArgument {
	a.Type = t
	return a
}

// Help of arguments that several actions have.
const (
	applicationHelp = "name of the application"
	resourceHelp    = "applications/APPLICATION/TYPE/NAME"
	servicesHelp    = `like [{"name": "nginx", "enabled": true}]`
	ownerHelp       = "the application that has the setting, instead of the host"
)

// editActions defines the actions that edit a host's desired state: its applications, settings, environment and labels.
// Each records an undo, so that its rollout can be reverted.
func editActions() []Action {
	application := required("application", applicationHelp)
	key := required("key", "key of the setting")
	services := typed(model.ArgumentJSON, optional("services", servicesHelp))
	return []Action{{
		ActionDefinition: edit("install", "Install an application", application,
			typed(model.ArgumentJSON, optional("settings", `like [{"key": "port", "value": 80}]`)), services),
		Routes:     []Route{{Name: "host.applications.create", Edit: true}},
		title:      "Install {application}",
		run:        (*target).install,
		reversible: true,
	}, {
		ActionDefinition: edit("remove", "Uninstall an application", application,
			typed(model.ArgumentBoolean, optional("purge", "also remove what was there before the application"))),
		Routes:     []Route{{Name: "host.applications.delete", Edit: true}},
		title:      "Remove {application}",
		run:        (*target).remove,
		reversible: true,
	}, {
		ActionDefinition: edit("set", "Set a setting", key, typed(model.ArgumentJSON, required("value", "its value")),
			optional("application", ownerHelp)),
		Routes:     []Route{{Name: "settings.bulk", Edit: true, Shared: true}},
		title:      "Set {key}",
		run:        (*target).set,
		reversible: true,
	}, {
		ActionDefinition: edit("unset", "Delete a setting", key, optional("application", ownerHelp)),
		Routes:           []Route{{Name: "settings.delete", Edit: true}},
		title:            "Delete setting {key}",
		run:              (*target).set,
		reversible:       true,
	}, {
		ActionDefinition: edit("move", "Move the host to another environment",
			required("environment", "name of the environment")),
		Routes:     []Route{{Name: "hosts.update", Edit: true, Shared: true}},
		title:      "Move to {environment}",
		run:        (*target).move,
		reversible: true,
	}, {
		ActionDefinition: edit("label", "Set or remove labels",
			typed(model.ArgumentJSON, required("labels", `like {"tier": "web", "old": null}`))),
		Routes:     []Route{{Name: "hosts.update", Edit: true, Shared: true}},
		title:      "Label {labels}",
		run:        (*target).label,
		reversible: true,
		noAgent:    true,
	}}
}

// agentActions defines the actions that queue a change for the agent without editing the desired state. A rollout skips
// the hosts that have no machine.
func agentActions() []Action {
	const services, packages = "host.applications.services.", "host.applications.packages."
	application := required("application", applicationHelp)
	return []Action{{
		ActionDefinition: operate("reapply", "Apply the whole desired state again, or one resource",
			optional("resource", resourceHelp)),
		Routes: []Route{
			{Name: "host.compliance.rebuild"},
			{Name: "host.applications.files.update"},
		},
		title:      "Reapply",
		run:        (*target).reapply,
		machine:    true,
		observable: true,
	}, {
		ActionDefinition: operate("handler", "Run a handler", application, required("handler", "name of the handler")),
		Routes:           []Route{{Name: "host.applications.handler.run"}},
		title:            "Run handler {handler} of {application}",
		run:              (*target).handler,
		machine:          true,
	}, {
		ActionDefinition: operate("service", "Restart, update, enable or disable a service", application,
			required("name", "name of the service")),
		Routes: []Route{
			{Name: services + "restart", Verb: "restart"}, {Name: services + "update", Verb: "update"},
			{Name: services + "enable", Verb: "enable"}, {Name: services + "disable", Verb: "disable"},
		},
		title:   "Service {name} of {application}: {verb}",
		run:     (*target).service,
		machine: true,
	}, {
		ActionDefinition: deploy("package", "Install or update a package", application,
			required("name", "name of the package"), optional("release", "its version")),
		Routes:  []Route{{Name: packages + "install", Verb: "install"}, {Name: packages + "update", Verb: "update"}},
		title:   "Package {name} of {application}: {verb}",
		run:     (*target).installPackage,
		machine: true,
	}, {
		ActionDefinition: operate("upgrade", "Upgrade the agent",
			optional("for", "length of the new agent's trial, from 1s to 1h; 2m by default")),
		Routes:  []Route{{Name: "host.machine.upgrade_agent"}},
		title:   "Upgrade the agent",
		run:     (*target).upgrade,
		machine: true,
	}}
}

// driftActions defines the actions that resolve drift: reapplying it, waiving it, revoking a waiver, and asking someone
// about it. Only reapplying changes the machine, so the others wait for neither the agent nor a gate.
func driftActions() []Action {
	resource := required("resource", resourceHelp)
	return []Action{{
		ActionDefinition: operate("reapply-drift", "Reapply what has drifted", optional("resource", resourceHelp)),
		Routes:           []Route{{Name: "host.drift.reapply"}, {Name: "host.drift.resource.reapply"}},
		title:            "Reapply what has drifted",
		run:              (*target).reapplyDrift,
		machine:          true,
	}, {
		ActionDefinition: operate("waive", "Waive the drift of a resource", resource,
			required("reason", "why this drift is acceptable"),
			optional("for", "length of the waiver, like 7d"), optional("until", "its last day, instead of a length"),
			typed(model.ArgumentBoolean, optional("any", "also cover later changes of the resource"))),
		Routes:   []Route{{Name: "host.drift.waive", Body: true}},
		title:    "Waive drift ({reason})",
		run:      (*target).waive,
		absent:   "the resource has not drifted",
		machine:  true,
		noAgent:  true,
		harmless: true,
	}, {
		ActionDefinition: operate("revoke", "Revoke a waiver", resource),
		Routes:           []Route{{Name: "host.drift.revoke", Body: true}},
		title:            "Revoke the waiver",
		run:              (*target).revoke,
		absent:           "the resource has no waiver",
		machine:          true,
		noAgent:          true,
		harmless:         true,
	}}
}

// hostActions defines the actions that pause, resume and delete a host. They change only the orchestrator's records, so
// they do not wait for the agent.
func hostActions() []Action {
	return []Action{{
		ActionDefinition: operate("pause", "Pause the host", required("for", "its length, like 2h"),
			optional("reason", "what others read while their changes wait")),
		Routes:   []Route{{Name: "hosts.pause", Body: true}},
		title:    "Pause for {for}",
		run:      (*target).pause,
		noAgent:  true,
		harmless: true,
	}, {
		ActionDefinition: operate("resume", "End the pause of the host"),
		Routes:           []Route{{Name: "hosts.resume"}},
		title:            "End the pause",
		run:              onHost(orchestrate.ResumeHost),
		skip:             (*target).skipUnlessPaused,
		noAgent:          true,
		harmless:         true,
	}, {
		ActionDefinition: edit("delete", "Delete the host"),
		Routes:           []Route{{Name: "hosts.delete", Edit: true}},
		title:            "Delete the host",
		run:              onHost(orchestrate.DeleteHost),
		noAgent:          true,
	}}
}

// machineActions defines the actions on a host's machine: provisioning, power, destroying, forgetting and locking. None
// of them involves the agent. Provisioning, power and destroying end when the platform's driver has finished.
func machineActions() []Action {
	const routePrefix = "host.instance."
	newAction := func(name, title string, route Route, f func(tx *state.Tx, orgID, hostID string) error) Action {
		return Action{
			ActionDefinition: deploy(name, title),
			Routes:           []Route{route},
			title:            title,
			run:              onHost(f),
			skip:             (*target).skipWithoutMachine,
			noAgent:          true,
		}
	}

	lockAction := func(name, title string, locked bool) Action {
		a := newAction(name, title, Route{Name: routePrefix + name}, func(tx *state.Tx, orgID, hostID string) error {
			return instances.LockMachine(tx, orgID, hostID, locked)
		})
		a.harmless = true
		return a
	}

	// The flag driver makes a host's turn last until the driver has finished.
	destroy := newAction("destroy", "Destroy the machine",
		Route{Name: routePrefix + "delete"}, machines.Destroy)
	destroy.driver = true
	destroy.relists = true

	forget := newAction("forget", "Forget the machine", Route{Name: routePrefix + "forget"}, delivery.DeleteMachine)
	forget.relists = true
	return []Action{
		{
			ActionDefinition: deploy("provision", "Create a machine for the host"),
			Routes:           []Route{{Name: routePrefix + "set"}},
			title:            "Provision",
			run:              (*target).provision,
			skip:             (*target).skipIfProvisioned,
			noAgent:          true,
			driver:           true,
			relists:          true,
		},
		{
			ActionDefinition: operate("power", "Change the power of the machine"),
			Routes: []Route{
				{Name: routePrefix + "start", Verb: "start"},
				{Name: routePrefix + "stop", Verb: "stop"},
				{Name: routePrefix + "off", Verb: "off"}, {Name: "host.machine.reboot", Verb: "reboot"},
				{Name: routePrefix + "pause", Verb: "pause"},
				{Name: routePrefix + "resume", Verb: "resume"},
			},
			title:   "Power: {verb}",
			run:     (*target).power,
			skip:    (*target).skipIfPowered,
			machine: true,
			noAgent: true,
			driver:  true,
		},
		destroy,
		forget,
		lockAction("lock", "Lock the machine", true),
		lockAction("unlock", "Unlock the machine", false),
	}
}
