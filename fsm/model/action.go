package model

import (
	"encoding/json"
	"maps"
	"slices"
	"time"
)

// HostAction is an action to perform on each selected host. The action determines which other fields are used.
type HostAction struct {
	Action      string             `json:"action"` // name of the action
	Application string             `json:"application,omitempty"`
	Settings    []Setting          `json:"settings,omitempty"`
	Services    []ServiceSwitch    `json:"services,omitempty"` // which services of the application are enabled
	Purge       bool               `json:"purge,omitempty"`    // uninstalling also removes what it keeps by default
	Resource    string             `json:"resource,omitempty"` // applications/APPLICATION/TYPE/NAME
	Handler     string             `json:"handler,omitempty"`  // name of the handler to run
	Key         string             `json:"key,omitempty"`      // key of the setting
	Value       json.RawMessage    `json:"value,omitempty"`    // value of the setting
	Name        string             `json:"name,omitempty"`     // name of the service or package
	Verb        string             `json:"verb,omitempty"`     // what to do with the service, package or machine
	Release     string             `json:"release,omitempty"`  // version of the package
	Environment string             `json:"environment,omitempty"`
	Labels      map[string]*string `json:"labels,omitempty"` // labels to set; null removes a label
	// For is the duration of a pause or waiver, or the time allowed for a new agent's trial or for a reboot.
	For      string `json:"for,omitempty"`
	Reason   string `json:"reason,omitempty"`   // reason for the pause or waiver
	Until    string `json:"until,omitempty"`    // end of a waiver: a date or a time
	Any      bool   `json:"any,omitempty"`      // the waiver covers every deviation
	Security bool   `json:"security,omitempty"` // patching installs only security updates
	Reboot   string `json:"reboot,omitempty"`   // after patching: never, if-needed or always
	Restart  bool   `json:"restart,omitempty"`  // patching restarts stale services
	CVE      string `json:"cve,omitempty"`      // patching fixes only this CVE or advisory
	// Except has comma-separated names or patterns of the services that patching must not restart.
	Except string `json:"except,omitempty"`
	// SkipCleanup retires a host without uninstalling its applications.
	SkipCleanup bool `json:"skipCleanup,omitempty"`
	Destroy     bool `json:"destroy,omitempty"` // retiring a host also destroys its machine
	HostCommand
}

// The results of HostAction.Subjects that stand for a single part of a host, and so have no name appended.
const (
	SubjectEnvironment = "environment"
	SubjectPause       = "pause"
	SubjectMachine     = "machine"
	SubjectPower       = "power"
	SubjectLock        = "lock"
	SubjectMode        = "mode"
)

// Subjects returns the parts of a host's desired state that the action changes, such as "setting/APP/KEY" or
// "label/KEY". If two requests have a subject in common, the later request wins. The result is empty for actions that
// change nothing lasting, such as restarting a service.
func (a *HostAction) Subjects() (all []string) {
	switch a.Action {
	case "set", "unset":
		return []string{"setting/" + a.Application + "/" + a.Key}
	case "install", "remove":
		return []string{"application/" + a.Application}
	case "service":
		if a.Verb == "enable" || a.Verb == "disable" {
			return []string{"service/" + a.Application + "/" + a.Name}
		}
	case "label":
		for _, key := range slices.Sorted(maps.Keys(a.Labels)) {
			all = append(all, "label/"+key)
		}
	case "move":
		return []string{SubjectEnvironment}
	case "pause", "resume":
		return []string{SubjectPause}
	case "observe", "manage":
		return []string{SubjectMode}
	case "destroy", "forget":
		return []string{SubjectMachine}
	case "lock", "unlock":
		return []string{SubjectLock}
	case "power":
		if slices.Contains([]MachineAction{ActionStart, ActionStop, ActionOff, ActionPause, ActionResume},
			MachineAction(a.Verb)) {
			return []string{SubjectPower}
		}
	}

	return all
}

// ActionDefinition describes an action on a host.
type ActionDefinition struct {
	Name       string           `json:"name"`
	Help       string           `json:"help"`                // what the action does
	Permission Permission       `json:"permission"`          // permission required on each host
	Arguments  []ActionArgument `json:"arguments,omitempty"` // the fields that it reads
}

// ActionArgument describes a field of HostAction that an action reads.
type ActionArgument struct {
	Name     string       `json:"name"`
	Help     string       `json:"help"` // what the argument means
	Type     ArgumentType `json:"type"`
	Required bool         `json:"required,omitempty"` // the argument is required
	Values   []string     `json:"values,omitempty"`   // the allowed values, if there are only a few
}

// ArgumentType is the type of an action's argument.
type ArgumentType string

// The types of arguments.
const (
	ArgumentString  ArgumentType = "string"
	ArgumentBoolean ArgumentType = "boolean"
	ArgumentJSON    ArgumentType = "json"
)

// ActionRequest requests an action on a set of hosts. The hosts are specified with a selector, by name, or both. With
// both, only the named hosts that match the selector are included.
type ActionRequest struct {
	HostAction
	Q      string   `json:"q,omitempty"`       // selector of the hosts
	Hosts  []string `json:"hosts,omitempty"`   // ENVIRONMENT/HOST or id
	Yes    bool     `json:"yes,omitempty"`     // confirms a selector with bare words
	DryRun bool     `json:"dry_run,omitempty"` // return the plan, and change nothing
}

// Pause means that a host is paused. Its changes wait until the pause ends.
type Pause struct {
	Until  time.Time `json:"until"`            // when it ends
	Reason string    `json:"reason,omitempty"` // why the host is paused
	By     string    `json:"by,omitempty"`     // who paused it
}

// String returns a human-readable description of the pause.
func (p *Pause) String() string {
	text := "paused by " + p.By + " until " + p.Until.UTC().Format(time.RFC3339)
	if p.Reason != "" {
		text += ": " + p.Reason
	}

	return text
}

// PausedHosts is the range of all hosts with a Pause.
const PausedHosts = "paused"
