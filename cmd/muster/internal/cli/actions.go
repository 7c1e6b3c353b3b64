package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/slicesx"
)

// actionFunc fills in the arguments of an action that runs on the hosts of a selector. The session's arguments have the
// same positions as for one host, with an empty string in place of HOST.
type actionFunc func(s *session, a *model.HostAction) error

// selectionAction returns the name of the action that the command runs when --selector selects several hosts, and the
// function that fills in its arguments. The name is "" if the command has no such action.
func (c command) selectionAction() (name string, complete actionFunc) {
	if c.oneHost {
		return "", nil
	}

	for _, action := range hostActionDefinitions() {
		for _, route := range action.Routes {
			if route.Name != c.route || (route.Shared && c.name() != action.Name) {
				continue
			}

			return action.Name, func(s *session, a *model.HostAction) error {
				a.Verb = route.Verb
				return readArguments(s, a)
			}
		}
	}

	return "", nil
}

// hostActionDefinitions caches the list of actions, which every command consults when it is built.
var hostActionDefinitions = sync.OnceValue(rollout.Actions)

// readArguments copies the arguments and flags that belong to a.Action from the command line into a, for an action that
// runs on all hosts of a selector. For commands that take HOST, s.args[0] is an empty placeholder. It returns an error
// if the arguments are invalid.
func readArguments(s *session, a *model.HostAction) (err error) {
	switch a.Action {
	case "install":
		return contextAction(s, a)
	case "set":
		return settingAction(s, a)
	case "label":
		return labelAction(s, a)
	case "waive", "revoke":
		return waiverAction(s, a)
	case "remove":
		a.Application = s.args[1]
		a.Purge = s.on("purge")
	case "unset":
		a.Key = s.args[0]
		a.Application = s.text("app")
	case "move":
		a.Environment = s.args[1]
	case "handler":
		a.Application = s.args[1]
		a.Handler = s.args[2]
	case "service":
		a.Application = s.args[1]
		a.Name = s.args[2]
	case "package":
		a.Application = s.text("app")
		a.Name = s.text("package")
		a.Release = s.text("release")
	case "reapply":
		a.Resource, err = reappliedFile(s)
	case "reapply-drift":
		// The resource is optional, and it is the only argument that is not empty.
		a.Resource = strings.Join(s.args, "")
	case "patch", "reboot":
		readPatchArguments(s, a)
	case rollout.ActionRetire:
		readRetireArguments(s, a)
	case "upgrade":
		a.For = s.text("trial")
	case "pause":
		a.For = s.text("for")
		a.Reason = s.text("reason")
	}

	return err
}

func contextAction(s *session, a *model.HostAction) error {
	doc, err := s.readDocument("host.applications.create")
	if err != nil {
		return err
	}

	ctx, err := model.Decode[model.ApplicationContext](model.ToJSON(doc))
	a.Application = s.args[1]
	a.Settings = ctx.Settings
	a.Services = ctx.Services
	return err
}

func settingAction(s *session, a *model.HostAction) error {
	if sources := s.valueSources(); len(sources) > 0 {
		return usagef("--%s cannot set a value on several hosts: omit --selector, and set it on a role "+
			"with --role", sources[0])
	}

	if err := s.splitAssignment(); err != nil {
		return err
	}

	value, err := s.typedValue()
	a.Key = s.args[0]
	a.Value = model.ToJSON(value)
	a.Application = s.text("app")
	return err
}

// onSelection runs an action, such as install or reboot, on the hosts that --selector selects. It first requests and
// prints a plan (the result of a dry run). It then starts a rollout that is tied to the plan's hosts and ID, so that
// the server does what was shown or nothing.
func (s *session) onSelection(action string, complete actionFunc) error {
	s.review.isManual = true // the request has its own kind of dry run
	op, req, err := s.selectionRequest(action, complete)
	if err != nil {
		return err
	}

	selection, err := s.matchingHosts(req.Q)
	if err != nil {
		return err
	}

	// The plan fixes the package versions, so the hosts must report their updates first.
	if action == "patch" {
		if err := s.preparePatch(op.Params["org"], req.Q, selection.Items); err != nil {
			return err
		}
	}

	plan, err := s.planAction(op, req)
	if err != nil {
		return err
	}

	if err := s.confirmAction(action, &plan, selection); err != nil {
		return err
	}

	s.cvePatch.addPlanned(plan.Selected)

	// op.Body points to req, so this turns the dry run into the real request.
	req.Hosts = plan.Selected
	req.DryRun = false
	if plan.ID == "" {
		s.warn("%s", planIDText(&plan))
	} else {
		op.Query.Set(spec.ParamPlan, plan.ID)
	}

	if slices.Contains([]string{"set", "unset", "install", "remove", "label", "move"}, action) {
		s.expect(op.Params["org"], model.OutcomeScope{Selector: req.Q, DriftBefore: model.IgnoreDrift()})
	}

	if action == "pause" {
		for _, name := range plan.Selected {
			env, host, _ := strings.Cut(name, "/")
			s.paused = append(s.paused, map[string]string{"org": op.Params["org"], "env": env, "host": host})
		}
	}

	return s.callRollout(op)
}

// selectionRequest builds the operation that starts an action on the hosts of --selector, and also returns its body.
func (s *session) selectionRequest(action string, complete actionFunc) (client.Op, *model.ActionRequest, error) {
	// Yes tells the server not to ask for confirmation, which confirmAction handles.
	req := &model.ActionRequest{HostAction: model.HostAction{Action: action}, Yes: true}
	op := client.Op{Name: "rollouts.start", Body: req}
	for _, flag := range []string{"host", "role", "platform", "distribution", "no-handlers", "property", "add"} {
		if s.cmd.Flags().Changed(flag) {
			return op, nil, usagef("--%s cannot be combined with several hosts or --selector: omit it, or run the command "+
				"once for each host",
				flag)
		}
	}

	if err := s.fill(&op, nil); err != nil {
		return op, nil, err
	}

	// complete copies the arguments of this particular action, such as the application to install, into the request.
	if complete != nil {
		if err := complete(s, &req.HostAction); err != nil {
			return op, nil, err
		}
	}

	req.Q = s.selector(s.text("selector"))
	return op, req, nil
}

// confirmAction shows the plan of an action on a selection. It asks for confirmation if the command always does, if
// the hosts are in several environments, if the selector matches loosely, or if it uninstalls applications as a side
// effect.
func (s *session) confirmAction(action string, plan *model.Plan, selection spec.HostList) error {
	var b strings.Builder
	writePlanHosts(&b, plan)

	environments := slicesx.Map(selection.Items, func(host model.HostSummary) string { return host.Environment })

	environments = model.Union(environments)
	sideEffect := ""
	if action != "remove" {
		sideEffect = uninstallText(plan, action == "label" || action == "move")
	}

	needsAnswer := s.review.alwaysAsks || len(environments) > 1 || selection.BareWords || sideEffect != ""
	if !needsAnswer || s.on("yes") {
		s.showPlan(b.String())
		return nil
	}

	// The plan names only the first hosts.
	b.WriteString("\n" + selectionLines(selection))
	question := fmt.Sprintf("This will %s %d of %d hosts.", s.verb, selection.Total, selection.All)
	if !s.review.alwaysAsks {
		question = fmt.Sprintf("This changes %d of %d hosts, in %s.", selection.Total, selection.All,
			someHosts(environments))
	}

	question = strings.TrimSpace(question + " " + sideEffect)
	if selection.BareWords {
		question += " " + capitalize(looseSelectorReason(selection)) + "."
	}

	_, err := s.confirmPlan(b.String(), question, plan.ID)
	return err
}

// planAction sends req as a dry run and returns the plan. If the server rejects the value of a setting as invalid, it
// retries with the value as a string, as sendSetting does.
func (s *session) planAction(op client.Op, req *model.ActionRequest) (plan model.Plan, err error) {
	req.DryRun = true
	err = s.cl.Call(s.ctx, op, &plan)
	if req.Action == "set" && model.CodeOf(err) == model.Invalid && !s.on("json") {
		req.Value = model.ToJSON(s.args[1])
		if again := s.cl.Call(s.ctx, op, &plan); again == nil || errors.As(again, new(*client.PlanError)) {
			err = again
		}
	}

	return plan, err
}

// daysValue is the value of a duration flag that also takes days.
type daysValue struct{ pflag.Value }

// Set implements pflag.Value.
func (v daysValue) Set(text string) error {
	if v.Value.Set(normalizeTime(text, time.Now())) != nil {
		return errors.New("specify a duration like 30m, 2h or 7d")
	}

	return nil
}
