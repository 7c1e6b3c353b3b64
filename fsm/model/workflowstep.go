package model

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"

	jsonv2 "github.com/go-json-experiment/json"
)

// WorkflowStep is one thing that each host of a workflow does. Exactly one of run, check, patch, reboot, reapply,
// power, upgrade-agent, handler and service is set. A step without options can also be written as its name, such as
// "reboot".
type WorkflowStep struct {
	Run   string `json:"run,omitempty"`   // shell command to run once, or a script that starts with #!
	Check string `json:"check,omitempty"` // like run, but repeated until it succeeds

	Args []string `json:"args,omitempty"` // arguments of a script
	// Host runs the command instead of the host whose turn it is. It is a name, or ENVIRONMENT/HOST.
	Host    string `json:"host,omitempty"`
	As      string `json:"as,omitempty"`      // account that runs the command
	Timeout string `json:"timeout,omitempty"` // how long the command may take: 30m by default, or 5m for a check
	Expires string `json:"expires,omitempty"` // how long the command waits for an offline host: 10m by default

	Patch   *PatchStep   `json:"patch,omitempty"`   // installs updates
	Reboot  *RebootStep  `json:"reboot,omitempty"`  // reboots the host, and waits until it is back
	Reapply *ReapplyStep `json:"reapply,omitempty"` // applies the host's desired state again
	// Power changes the power of the host's machine through its platform.
	Power        string       `json:"power,omitempty" enum:"start,stop,off,reboot,pause,resume"`
	UpgradeAgent *UpgradeStep `json:"upgrade-agent,omitempty"` // installs the server's version of the agent
	Handler      *HandlerStep `json:"handler,omitempty"`       // runs a handler of an application
	Service      *ServiceStep `json:"service,omitempty"`       // acts on a service of an application
}

// PatchStep has the options of a step that installs updates.
type PatchStep struct {
	Security bool   `json:"security,omitempty"`                             // install only security updates
	Reboot   string `json:"reboot,omitempty" enum:"never,if-needed,always"` // when to reboot; never by default
	Restart  bool   `json:"restart,omitempty"`                              // restart services that run replaced code
	Except   string `json:"except,omitempty"`                               // services not to restart: mysql,php*
	Timeout  string `json:"timeout,omitempty"`                              // how long the reboot may take: 15m by default
}

// RebootStep has the options of a step that reboots.
type RebootStep struct {
	Timeout string `json:"timeout,omitempty"` // how long the reboot may take: 15m by default
}

// ReapplyStep has the options of a step that applies the desired state again.
type ReapplyStep struct {
	Drifted bool `json:"drifted,omitempty"` // apply only the resources that have drifted and have no waiver
}

// UpgradeStep has the options of a step that upgrades the agent.
type UpgradeStep struct {
	Trial string `json:"trial,omitempty"` // how long the new agent has to prove that it works: 2m by default
}

// HandlerStep names the handler that a step runs.
type HandlerStep struct {
	App  string `json:"app"`  // name of the application
	Name string `json:"name"` // name of the handler
}

// ServiceStep says what a step does with a service.
type ServiceStep struct {
	App    string `json:"app"`                                                           // name of the application
	Name   string `json:"name"`                                                          // name of the service
	Action string `json:"action" enum:"start,stop,restart,reload,enable,disable,update"` // what to do with it
}

const stepNames = "run, check, patch, reboot, reapply, power, upgrade-agent, handler or service"

// StepsWithDefaults returns the names of the steps that need no options.
func StepsWithDefaults() []string { return []string{"patch", "reboot", "reapply", "upgrade-agent"} }

// UnmarshalJSON decodes a step. It accepts "reboot", {"reboot": true} and {"reboot": null} for {"reboot": {}}, and
// likewise for the other steps that need no options. It rejects unknown fields, because ignoring a misspelled "host"
// would run a command on the wrong host.
func (s *WorkflowStep) UnmarshalJSON(data []byte) error {
	var name string
	var fields map[string]json.RawMessage
	if jsonv2.Unmarshal(data, &name) == nil && slices.Contains(StepsWithDefaults(), name) {
		fields = map[string]json.RawMessage{name: json.RawMessage("{}")}
	} else if jsonv2.Unmarshal(data, &fields) != nil {
		return Errorf(Invalid, "a step must be an object with one of %s", stepNames)
	}

	for _, name := range StepsWithDefaults() {
		if value := string(fields[name]); value == "null" || value == "true" {
			fields[name] = json.RawMessage("{}")
		}
	}

	type stepFields WorkflowStep
	*s = WorkflowStep{}
	text := ToJSON(fields)
	if unused := UnusedParts(reflect.TypeFor[stepFields](), text); len(unused) > 0 {
		return Errorf(Invalid, "%s", unused[0])
	}

	return decode(text, (*stepFields)(s))
}

// validate returns an Invalid error for the first problem with the step.
func (s WorkflowStep) validate() error {
	kinds := []bool{
		s.Run != "", s.Check != "", s.Patch != nil, s.Reboot != nil, s.Reapply != nil, s.Power != "",
		s.UpgradeAgent != nil, s.Handler != nil, s.Service != nil,
	}

	command := s.Run + s.Check
	switch {
	case len(slices.DeleteFunc(kinds, func(isSet bool) bool { return !isSet })) != 1:
		return Errorf(Invalid, "specify exactly one of %s", stepNames)
	case command == "" && s.Host+s.As+s.Timeout+s.Expires != "":
		return Errorf(Invalid, "only run and check take host, as, timeout and expires: move or remove them")
	case len(s.Args) > 0 && !isScript(command):
		return Errorf(Invalid, "only a script that starts with #! takes args: write the arguments in the command")
	case s.Handler != nil && (s.Handler.App == "" || s.Handler.Name == ""):
		return Errorf(Invalid, "handler: specify app and name")
	case s.Service != nil && (s.Service.App == "" || s.Service.Name == "" || s.Service.Action == ""):
		return Errorf(Invalid, "service: specify app, name and action")
	}

	if s.Timeout != "" {
		if _, err := commandTime("timeout", s.Timeout); err != nil {
			return err
		}
	}

	op := s.Operation()
	return op.validate()
}

func isScript(command string) bool { return strings.HasPrefix(command, "#!") }

// Operation converts a valid step to the operation of a workflow that performs it.
func (s WorkflowStep) Operation() Operation {
	var action OperationAction
	switch {
	case s.Handler != nil:
		return Operation{Application: s.Handler.App, Handler: &s.Handler.Name}
	case s.Service != nil:
		service := &ServiceAction{Name: s.Service.Name, Action: strings.ToUpper(s.Service.Action)}
		return Operation{Application: s.Service.App, ServiceAction: service}
	case s.Run != "":
		action = s.command(OperationCommand, s.Run)
	case s.Check != "":
		action = s.command(OperationCheck, s.Check)
	case s.Patch != nil:
		action = OperationAction{
			Action:   OperationPatch,
			Security: s.Patch.Security,
			Reboot:   s.Patch.Reboot,
			Restart:  s.Patch.Restart,
			Except:   s.Patch.Except,
			For:      s.Patch.Timeout,
		}
	case s.Reboot != nil:
		action = OperationAction{Action: OperationReboot, For: s.Reboot.Timeout}
	case s.Reapply != nil && s.Reapply.Drifted:
		action = OperationAction{Action: OperationReapplyDrift}
	case s.Reapply != nil:
		action = OperationAction{Action: OperationReapply}
	case s.UpgradeAgent != nil:
		action = OperationAction{Action: OperationUpgrade, For: s.UpgradeAgent.Trial}
	default:
		action = OperationAction{Action: OperationPower, Verb: s.Power}
	}

	return Operation{OperationAction: action}
}

func (s WorkflowStep) command(action, text string) OperationAction {
	command := HostCommand{Argv: []string{"sh", "-c", text}, As: s.As, Limit: s.Timeout, Expires: s.Expires}
	if isScript(text) {
		command.Script = text
		command.Argv = s.Args
	}

	return OperationAction{Action: action, HostCommand: command, Host: s.Host}
}

// Step converts an operation to the step of a workflow. A program with arguments becomes a shell command, so converting
// the step back has the same effect, but not always the same fields.
func (op *Operation) Step() WorkflowStep {
	switch {
	case op.ServiceAction != nil:
		action := strings.ToLower(op.ServiceAction.Action)
		return WorkflowStep{Service: &ServiceStep{App: op.Application, Name: op.ServiceAction.Name, Action: action}}
	case op.Handler != nil:
		return WorkflowStep{Handler: &HandlerStep{App: op.Application, Name: *op.Handler}}
	}

	switch op.Action {
	case OperationPatch:
		return WorkflowStep{Patch: &PatchStep{
			Security: op.Security,
			Reboot:   op.Reboot,
			Restart:  op.Restart,
			Except:   op.Except,
			Timeout:  op.For,
		}}
	case OperationReboot:
		return WorkflowStep{Reboot: &RebootStep{Timeout: op.For}}
	case OperationReapply, OperationReapplyDrift:
		return WorkflowStep{Reapply: &ReapplyStep{Drifted: op.Action == OperationReapplyDrift}}
	case OperationUpgrade:
		return WorkflowStep{UpgradeAgent: &UpgradeStep{Trial: op.For}}
	case OperationPower:
		return WorkflowStep{Power: op.Verb}
	}

	step := WorkflowStep{Run: op.ShellCommand(), Host: op.Host, As: op.As, Timeout: op.Limit, Expires: op.Expires}
	if op.Script != "" {
		step.Run = op.Script
		step.Args = op.Argv
	}

	if op.Action == OperationCheck {
		step.Check, step.Run = step.Run, step.Check
	}

	return step
}

// ShellCommand returns a shell command that has the same effect as Argv.
func (a *OperationAction) ShellCommand() string {
	if len(a.Argv) == 3 && a.Argv[0] == "sh" && a.Argv[1] == "-c" && a.Argv[2] != "" {
		return a.Argv[2]
	}

	words := make([]string, len(a.Argv))
	for i, arg := range a.Argv {
		words[i] = ShellWord(arg)
	}

	return strings.Join(words, " ")
}
