package model

import (
	"cmp"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// Operation is one step of a workflow: a handler of an application, an action on one of its services, or an
// action of Muster.
type Operation struct {
	Position      int            `json:"position"` // place in the order of operations
	Application   string         `json:"application"`
	Handler       *string        `json:"handler"`       // name of the handler to run
	ServiceAction *ServiceAction `json:"serviceAction"` // what to do with a service, in place of a handler
	OperationAction
}

// ServiceAction is what a workflow does with a service.
type ServiceAction struct {
	Name   string `json:"name"`
	Action string `json:"action"` // START, STOP, RESTART, RELOAD, ENABLE, DISABLE or UPDATE
}

// OperationAction is an operation without an application. It is not in ComodIT's contract.
type OperationAction struct {
	// Action is the built-in action to run. A check is a command that is repeated until it succeeds.
	Action string `json:"action,omitempty" enum:"command,check,patch,reboot,reapply,reapply-drift,power,upgrade"`
	HostCommand
	// Host is the HOST or ENVIRONMENT/HOST on which the command runs, instead of the host whose turn it is.
	Host     string `json:"host,omitempty"`
	Security bool   `json:"security,omitempty"` // patching installs only security updates
	Reboot   string `json:"reboot,omitempty"`   // after patching: never, if-needed or always
	Restart  bool   `json:"restart,omitempty"`  // patching restarts stale services
	Except   string `json:"except,omitempty"`   // comma-separated patterns of the services that it must not restart
	For      string `json:"for,omitempty"`      // time limit of a reboot, or length of a new agent's trial
	Verb     string `json:"verb,omitempty"`     // what the action power does: start, stop, off, reboot, pause or resume
}

// The actions of operations.
const (
	OperationCommand      = "command"
	OperationCheck        = "check"
	OperationPatch        = "patch"
	OperationReboot       = "reboot"
	OperationReapply      = "reapply"
	OperationReapplyDrift = "reapply-drift"
	OperationPower        = "power"
	OperationUpgrade      = "upgrade"
)

// Limits of a workflow. Each run stores a copy of its operations.
const (
	maxOperations      = 50
	maxOperationsBytes = 32 << 10 // as JSON
	maxHostgroups      = 100
	maxRunQuery        = 500 // bytes
)

// ValidateOperations returns an Invalid error with one message per problem. It doesn't check that applications exist.
func ValidateOperations(operations []Operation) error {
	if len(operations) > maxOperations || len(ToJSON(operations)) > maxOperationsBytes {
		return Errorf(Invalid,
			"a workflow has at most %d steps of %d bytes in all: install long scripts with an application",
			maxOperations, maxOperationsBytes)
	}

	var c checker
	for i, op := range operations {
		if err := op.validate(); err != nil {
			c.fail("step %d: %s", i+1, err)
		}
	}

	return c.err()
}

// validate returns an Invalid error for the first problem with one operation of a workflow. An operation must be
// exactly one of three things: a built-in action (such as command or patch), an application's handler, or an
// action on an application's service.
func (op *Operation) validate() error {
	if err := op.validateActionFields(); err != nil {
		return err
	}

	hasHandler := op.Handler != nil && *op.Handler != ""
	hasService := op.ServiceAction != nil
	serviceActions := []string{"START", "STOP", "RESTART", "RELOAD", "ENABLE", "DISABLE", "UPDATE"}
	powerVerbs := []string{"start", "stop", "off", "reboot", "pause", "resume"}
	switch {
	case op.Action != "" && (op.Application != "" || hasHandler || hasService):
		return Errorf(Invalid, "specify either an action, or an application with a handler or serviceAction")
	// The action is command or check.
	case op.Executes():
		return op.validateCommand()
	case !slices.Contains([]string{"", "never", "if-needed", "always"}, op.Reboot):
		return Errorf(Invalid, "reboot is %.40q: specify never, if-needed or always", op.Reboot)
	case op.Action == OperationPower && !slices.Contains(powerVerbs, op.Verb):
		return Errorf(Invalid, "power is %.40q: specify one of %s", op.Verb, strings.Join(powerVerbs, ", "))
	case op.Action != "":
		return nil
	// Both are set, or neither.
	case hasHandler == hasService:
		return Errorf(Invalid, "specify either handler or serviceAction, with an application; or an action")
	case hasService && op.ServiceAction.Action == "":
		return Errorf(Invalid, "serviceAction has no action: specify one, such as STOP")
	case hasService && !slices.Contains(serviceActions, strings.ToUpper(op.ServiceAction.Action)):
		return Errorf(Invalid, "the action of serviceAction is %.40q: specify one of %s",
			op.ServiceAction.Action, strings.Join(serviceActions, ", "))
	}

	return nil
}

// validateActionFields returns an Invalid error unless the built-in action of a workflow's operation is known,
// and only the fields that it uses are set.
func (a *OperationAction) validateActionFields() error {
	fieldsByAction := map[string][]string{
		"":                    nil,
		OperationCommand:      {"argv", "script", "as", "limit", "expires", "host"},
		OperationCheck:        {"argv", "script", "as", "limit", "expires", "host"},
		OperationPatch:        {"security", "reboot", "restart", "except", "for"},
		OperationReboot:       {"for"},
		OperationReapply:      nil,
		OperationReapplyDrift: nil,
		OperationPower:        {"verb"},
		OperationUpgrade:      {"for"},
	}

	const actions = "command, check, patch, reboot, reapply, reapply-drift, power or upgrade"
	allowed, known := fieldsByAction[a.Action]
	if !known {
		return Errorf(Invalid, "action is %.40q: specify %s", a.Action, actions)
	}

	// All fields are omitempty, so the JSON encoding lists exactly the ones that are set.
	var set map[string]json.RawMessage
	_ = json.Unmarshal(ToJSON(*a), &set) // a struct always encodes as an object
	delete(set, "action")
	for _, name := range slices.Sorted(maps.Keys(set)) {
		if a.Action == "" {
			return Errorf(Invalid, "%s needs an action: specify %s", name, actions)
		}

		if !slices.Contains(allowed, name) {
			return Errorf(Invalid, "the action %s has no field %s: it takes %s", a.Action, name,
				cmp.Or(strings.Join(allowed, ", "), "none"))
		}
	}

	return nil
}

// validateCommand checks the arguments of a command or check action.
func (a *OperationAction) validateCommand() error {
	if err := a.Validate(); err != nil {
		return err
	}

	// The hosts aren't known yet, so check the placeholders with a dummy value.
	if _, err := Interpolate(a.Argv, func(string) (string, bool) { return "x", true }); err != nil {
		return err
	}

	return a.validateLiterals()
}

// validateLiterals checks the format of Host, and rejects placeholders in the fields where Interpolate would not
// replace them.
func (a *OperationAction) validateLiterals() error {
	if strings.Contains(a.Script+a.Host, "${_host.") {
		return Errorf(Invalid,
			"${_host...} is not replaced in a script or in host: pass the value to the script as an argument")
	}

	names := strings.SplitN(a.Host, "/", 2)
	if a.Host != "" && slices.ContainsFunc(names, func(name string) bool { return CheckName("host", name) != nil }) {
		return InvalidAt("host", "host is %.80q: write it as HOST or ENVIRONMENT/HOST", a.Host)
	}

	return nil
}

// Executes reports whether the operation runs an arbitrary program, which requires permission to see secrets.
func (a *OperationAction) Executes() bool {
	return a.Action == OperationCommand || a.Action == OperationCheck
}

// Interpolate replaces the placeholders ${_host.name}, ${_host.environment} and ${_host.labels.KEY} in a command's
// arguments. It calls value with the part after "_host." to look each one up. It returns an Invalid error for an
// unknown placeholder, a missing value or an unsafe value.
//
// A value is unsafe if a shell or program could take it for anything but a plain word, such as an option. The command
// may run on a different host, where the user who chose the name or label may not be allowed to run commands.
func Interpolate(argv []string, value func(name string) (string, bool)) (out []string, err error) {
	if !slices.ContainsFunc(argv, func(arg string) bool { return strings.Contains(arg, "${_host") }) {
		return argv, nil
	}

	placeholder := regexp.MustCompile(`\$\{_host[^}]*\}?`)
	word := regexp.MustCompile(`^\w[\w.:@+/-]*$`)
	for _, arg := range argv {
		out = append(out, placeholder.ReplaceAllStringFunc(arg, func(found string) string {
			name, closed := strings.CutSuffix(strings.TrimPrefix(found, "${_host."), "}")
			key, isLabel := strings.CutPrefix(name, "labels.")
			isKnown := name == "name" || name == "environment" || (isLabel && key != "")
			if !closed || !isKnown {
				err = Errorf(Invalid,
					"%.60s is unknown: use ${_host.name}, ${_host.environment} or ${_host.labels.KEY}; facts are not trusted", found)
				return ""
			}

			text, ok := value(name)
			if !ok {
				err = Errorf(Invalid, "%.100s has no value: add that label to the host", found)
			} else if !word.MatchString(text) {
				err = Errorf(Invalid,
					"%.100s is %.80q: a value in a command begins with a letter or digit, and has only those and _.:@+/-", found, text)
			}

			return text
		}))
	}

	return out, err
}

// OperationRow is the row of an operation.
type OperationRow struct {
	AppID         string         `json:"appId,omitempty"`
	Handler       *string        `json:"handler,omitempty"`
	ServiceAction *ServiceAction `json:"serviceAction,omitempty"` // what to do with a service, in place of a handler
	OperationAction
}

// Document returns the operation at a position. application is the name for AppID.
func (op OperationRow) Document(position int, application string) Operation {
	return Operation{
		Position:        position,
		Application:     application,
		Handler:         op.Handler,
		ServiceAction:   op.ServiceAction,
		OperationAction: op.OperationAction,
	}
}
