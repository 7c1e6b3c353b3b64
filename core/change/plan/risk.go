package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// agentSettings is the directory of the agent's configuration.
const agentSettings = "/etc/muster-agent/"

// inheritRisky merges "risky" settings, which make the agent undo a change that cuts the machine off. They are passed
// most specific first and may be nil. The first that is not nil decides whether the change is risky. If it is not, the
// result is nil. Otherwise each field comes from the first setting that has it.
func inheritRisky(settings ...*model.Risky) *model.Risky {
	first := cmp.Or(settings...)
	if first == nil || first.Off {
		return nil
	}

	out := new(*first)
	for _, setting := range settings {
		if setting == nil {
			continue
		}

		out.Timeout = cmp.Or(out.Timeout, setting.Timeout)
		if len(out.Check) == 0 {
			out.Check = setting.Check
		}

		if len(out.Undo) == 0 {
			out.Undo = setting.Undo
		}
	}

	out.Timeout = cmp.Or(out.Timeout, model.DefaultRiskyTimeout)
	return out
}

// RiskyOf returns the effective "risky" setting of a resource, which makes the agent undo a change that cuts the
// machine off. It returns nil if changing the resource is not risky. Firewall rules are risky by default.
func RiskyOf(app *model.Application, r model.Resource) *model.Risky {
	var byDefault *model.Risky
	ref := r.Ref()
	if ref.Type == "firewall" {
		byDefault = &model.Risky{}
	}

	mark := inheritRisky(r.Handled().Risky, app.Risky, byDefault)
	if mark != nil && len(mark.Check) == 0 && strings.HasPrefix(ref.Key, agentSettings) {
		mark.Check = []string{"muster-agent", "doctor"} // the running agent does not read its configuration again
	}

	return mark
}

// taskFor returns a new task for a resource of the current application.
func (p *planner) taskFor(r model.Resource, verb, description string) model.Task {
	t := p.task(r.Ref(), verb, description)
	t.Risky = RiskyOf(&p.app.Document, r)
	return t
}

// riskyRelease returns the "risky" setting for releasing a resource. It uses the application's health check rather than
// the resource's, which tests what is being removed.
func (p *planner) riskyRelease(r model.Resource) *model.Risky {
	mark := RiskyOf(&p.app.Document, r)
	if mark != nil {
		mark.Check = cmp.Or(p.app.Document.Risky, &model.Risky{}).Check
	}

	return mark
}

// dropChecks removes the health checks from the tasks of an application that is being uninstalled, because they test
// what is being removed. Checks that its _uninstall handlers declare are kept.
func (p *planner) dropChecks() {
	for _, t := range p.draft.Tasks {
		if t.Risky == nil || t.Origin.Application != p.app.Name {
			continue
		}

		declares := func(h model.Handler) bool {
			return h.Triggers("_uninstall") && h.Risky != nil && slices.Equal(h.Risky.Check, t.Risky.Check)
		}
		if !slices.ContainsFunc(p.app.Document.Handlers, declares) {
			t.Risky.Check = nil
		}
	}
}

// markAction applies a handler's "risky" setting to the tasks of one of its actions, including tasks that were already
// in the draft. A handler that turns the setting off does not affect the resources that it updates.
func (p *planner) markAction(mark *model.Risky, do model.Action) {
	update := do.Action == "update"
	if mark == nil || (mark.Off && update) {
		return
	}

	kind, name, _ := do.Target()
	for i := range p.draft.Tasks {
		t := &p.draft.Tasks[i]
		tree, _ := model.TreeOf(t.Origin.Name)
		named := (t.Origin.Type == kind+"s" && t.Origin.Name == name) || (kind == "tree" && tree == name) ||
			(kind == "resource" && t.Origin.Type+"/"+t.Origin.Name == name)
		if named && t.Origin.Application == p.app.Name && update == (t.Verb == VerbApply) {
			t.Risky = inheritRisky(mark, t.Risky)
		}
	}
}

// describeRisk returns a note about the risk of a change for a dry run. If tasks are marked as risky, the note says
// under which conditions the agent undoes the change. If none is marked but one touches the configuration of the
// network, SSH or the agent, the note recommends marking it. Otherwise the result is "".
func describeRisk(tasks []model.Task) string {
	timeout := 0
	checks := ""
	for _, task := range tasks {
		if task.Risky == nil {
			continue
		}

		timeout = max(timeout, task.Risky.Timeout)
		if text := " and `" + strings.Join(task.Risky.Check, " ") + "` passes"; len(task.Risky.Check) > 0 &&
			!strings.Contains(checks, text) {
			checks += text
		}
	}

	// Every risky task has a timeout, because inheritRisky fills in a default.
	if timeout > 0 {
		return fmt.Sprintf("risky: undone unless the agent can reconnect%s within %d s", checks, timeout)
	}

	vital := []string{
		agentSettings, "/etc/systemd/system/muster-agent", "/etc/ssh/sshd_config", "/etc/network/",
		"/etc/netplan/", "/etc/systemd/network/",
		"/etc/NetworkManager/", "/etc/sysconfig/network", "/etc/resolv.conf", "/etc/nftables", "/etc/iptables/",
	}

	for _, task := range tasks {
		if slices.ContainsFunc(vital, func(prefix string) bool { return strings.HasPrefix(task.Resource, prefix) }) {
			return "warning: a mistake in " + task.Resource +
				` can cut the machine off; with "risky": true the agent would undo it`
		}
	}

	return ""
}
