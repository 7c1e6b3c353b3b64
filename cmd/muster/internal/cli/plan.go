package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

// printPlan prints the plan of a dry run, which the client returns as a PlanError. It returns any other error
// unchanged, and an error of its own if a request would fail on some of its hosts, or skip some that need it. Because
// the plan is an error, a command that sends several requests stops after the first, whose result the others would
// need.
func (s *session) printPlan(err error) error {
	var dryRun *client.PlanError
	if !errors.As(err, &dryRun) {
		return err
	}

	if err := s.printDryRun(dryRun); err != nil {
		return err
	}

	// A script must not take a dry run for a success if the real request would fail.
	switch plan := dryRun.Plan; {
	case plan.Selected != nil && len(plan.Refused) > 0:
		return failedf("this would fail on %s: %s", someHosts(plan.Refused[0].Hosts), output.OneLine(plan.Refused[0].Reason))
	case firstFailure(&plan) != "":
		return failedf("%s", output.OneLine(firstFailure(&plan)))
	case len(plan.Missed) > 0:
		return wouldSkipError(plan.Missed[0].Hosts, plan.Missed[0].Reason)
	}

	return nil
}

// wouldSkipError ends a dry run whose real request would skip hosts that need the change.
func wouldSkipError(hosts []string, reason string) error {
	return failedf("this would skip %s: %s; fix that, or exclude such hosts from the selection", someHosts(hosts),
		output.OneLine(reason))
}

// printDryRun prints a plan in the session's output format.
func (s *session) printDryRun(dryRun *client.PlanError) error {
	if s.out.IsDocument() {
		return s.out.PrintDocument(dryRun.Raw)
	}

	var b strings.Builder
	switch {
	// For an action with a selector, -o name lists all selected hosts. For other requests, it lists the hosts that would
	// change.
	case s.out.Format == "name" && dryRun.Plan.Selected != nil:
		for _, name := range dryRun.Plan.Selected {
			fmt.Fprintln(&b, output.OneLine(name))
		}
	case s.out.Format == "name":
		for _, h := range dryRun.Plan.Hosts {
			fmt.Fprintf(&b, "%s/%s\n", output.OneLine(h.Environment), output.OneLine(h.Host))
		}
	default:
		b.WriteString("Nothing was done.\n")
		writePlan(&b, &dryRun.Plan)
		writePlanID(&b, &dryRun.Plan)
	}

	_, err := io.WriteString(s.out.W, b.String())
	return err
}

// writePlan formats the plan of a dry run as text: how many objects of each type would change, and what would happen on
// hosts. If the server could not try the request, it writes only the reason.
func writePlan(b *strings.Builder, p *model.Plan) {
	if p.Untried != "" {
		fmt.Fprintf(b, "%s.\n", output.OneLine(p.Untried))
		return
	}

	b.WriteString(lossesText(p))

	// These types have internal names that users would not recognize.
	nouns := map[string]string{
		"applicationkey":      "API key",
		"drift":               "drifted resource",
		"context":             "installation",
		"distributioncontext": "distribution assignment",
		"enrolltoken":         "enrollment token",
		"git":                 "Git source",
		"hostgroup":           "host group",
		"machinework":         "machine operation",
		"notification":        "notification channel",
		"platformcontext":     "platform assignment",
		"rpmmodule":           "RPM module",
	}

	for _, o := range p.Objects {
		// A kind looks like "host.created".
		noun, verb, _ := strings.Cut(o.Kind, ".")
		fmt.Fprintf(b, "%s would be %s.\n", model.Quantity(o.Count, cmp.Or(nouns[noun], noun)), verb)
	}

	writePlanHosts(b, p)
	writeOffboarding(b, p.Offboarding)
}

// writePlanID formats the --plan flag with which the user can apply exactly this plan.
func writePlanID(b *strings.Builder, p *model.Plan) {
	if p.Untried == "" {
		fmt.Fprintf(b, "\n%s\n", planIDText(p))
	}
}

func planIDText(p *model.Plan) string {
	if p.ID == "" {
		return "This plan has no id, because rendering all its hosts takes too long: change fewer hosts at a time."
	}

	return "To do exactly this or nothing: --plan " + output.OneLine(p.ID)
}

// someHosts names the first hosts of a list.
func someHosts(hosts []string) string { return output.OneLine(model.SomeNames(hosts)) }

// writePlanHosts formats the part of a dry run's plan that concerns hosts: the waves in which they would be changed,
// the gates (approvals and maintenance windows) that would delay the request, the changes, and the hosts that would be
// skipped or fail. Hosts with the same steps are printed together.
func writePlanHosts(b *strings.Builder, p *model.Plan) {
	if p.Adoption != nil {
		writeAdoption(b, p.Adoption)
	}

	if p.Selected != nil {
		fmt.Fprintf(b, "%s; selected: %s\n", output.OneLine(p.Description), someHosts(p.Selected))
	}

	writeRepairs(b, p)
	writePlanCounts(b, p)
	if p.Waves != (model.Waves{}) {
		fmt.Fprintln(b, wavesText(p.Waves, p.ByEnvironment))
	}

	for _, why := range p.Gates {
		fmt.Fprintf(b, "gate: %s\n", output.OneLine(why))
	}

	for _, m := range p.Machines {
		fmt.Fprintf(b, "%s: %s\n", output.OneLine(m.Host), output.OneLine(m.Effect))
	}

	writeNewSecrets(b, p.NewSecrets)
	hasShownMachine := false
	for _, h := range p.Hosts {
		// h.Machine lists the files of the host's platform and distribution that would be rendered to create its machine.
		if len(h.Machine) > 0 {
			fmt.Fprintf(b, "\n%s/%s: for its machine, before there is one\n", output.OneLine(h.Environment),
				output.OneLine(h.Host))
		}

		// These files are long and nearly the same for all machines, so only the first machine's are printed.
		for _, t := range h.Machine {
			if hasShownMachine {
				t.Diff = ""
			}

			b.WriteString(taskTitle(&t) + taskDetails(&t))
		}

		hasShownMachine = hasShownMachine || len(h.Machine) > 0
	}

	for _, groups := range groupsBy(p.Groups, stepsOf) {
		writePlanGroups(b, groups, p.Hosts)
	}

	writeForeign(b, p.Hosts)
	writePlanOperations(b, p.Operations)
	for _, g := range p.Skipped {
		fmt.Fprintf(b, "\n%s: skipped, %s\n", someHosts(g.Hosts), output.OneLine(g.Reason))
	}

	for _, g := range p.Missed {
		fmt.Fprintf(b, "\n%s: would be skipped without the change: %s\n", someHosts(g.Hosts), output.OneLine(g.Reason))
	}

	for _, g := range p.Refused {
		fmt.Fprintf(b, "\n%s: would fail: %s\n", someHosts(g.Hosts), output.OneLine(g.Reason))
	}

	if p.LeftOut > 0 {
		fmt.Fprintf(b, "\nand %d more hosts\n", p.LeftOut)
	}

	if p.NoAccessToAllResources {
		b.WriteString("\nand hosts that you may not read\n")
	}

	b.WriteString(overwritesText(p))
	b.WriteString(leftAloneText(p))
}

// overwritesText lists the waived edits that a plan overwrites, or returns "".
func overwritesText(p *model.Plan) string {
	if len(p.Overwrites) == 0 {
		return ""
	}

	var b strings.Builder
	for _, o := range p.Overwrites {
		fmt.Fprintf(&b, "  %s  %s\n", output.OneLine(o.Host), output.OneLine(o.Resource+", "+o.Waiver.String()))
	}

	return "\nThis overwrites waived edits, and ends their waivers:\n" + b.String()
}

// leftAloneText lists the hosts that deliberately keep something other than the site declares, or returns "".
func leftAloneText(p *model.Plan) string {
	if len(p.LeftAlone) == 0 {
		return ""
	}

	var b strings.Builder
	for _, g := range p.LeftAlone {
		fmt.Fprintf(&b, "  %s  %s\n", someHosts(g.Hosts), output.OneLine(g.Reason))
	}

	return "\nLeft alone:\n" + b.String()
}

// writeRepairs lists the first repairs of a plan, the undone edits that it would bring back, and the additions that it
// would hide.
func writeRepairs(b *strings.Builder, p *model.Plan) {
	for _, text := range slices.Concat(p.Returning, p.HiddenAdditions) {
		fmt.Fprintf(b, "warning: %s\n", output.OneLine(text))
	}

	if len(p.Repairs) == 0 {
		return
	}

	const most = 20
	shown := p.Repairs[:min(len(p.Repairs), most)]
	width := 0
	for _, repair := range shown {
		width = max(width, len(repair.Host))
	}

	b.WriteString("Hosts that don't match the desired state:\n")
	for _, repair := range shown {
		fmt.Fprintf(b, "  %-*s  %-8s  %s\n", width, output.OneLine(repair.Host), repair.Kind, output.OneLine(repair.Reason))
	}

	if more := len(p.Repairs) - most; more > 0 {
		fmt.Fprintf(b, "  and %d more\n", more)
	}

	if p.Count > 0 {
		b.WriteString("\n")
	}
}

// writePlanCounts says how many hosts would change, and how many of them the plan is based on.
func writePlanCounts(b *strings.Builder, p *model.Plan) {
	// Most repairs are planned only in their hosts' turns, so they are not counted.
	if p.Count > 0 || len(p.Repairs) == 0 {
		fmt.Fprintf(b, "%s would receive changes.\n", hostCount(max(p.Count-p.Observed, 0)))
	}

	if p.Observed > 0 {
		fmt.Fprintf(b, "%s would only be compared with the desired state.\n", model.Quantity(p.Observed, "observed host"))
	}

	if p.Asked > 0 && p.LeftOut > 0 {
		fmt.Fprintf(b, "Asked %d of %d hosts what is on their machines. The others may differ.\n", p.Asked, p.Count)
	}
}

// writeForeign lists everything that a plan would alter although Muster did not create it.
func writeForeign(b *strings.Builder, hosts []model.PlanHost) {
	var lines []string
	hostsOfLine := map[string][]string{}
	for _, host := range hosts {
		for _, change := range host.Changes {
			for _, task := range change.Tasks {
				if !task.Foreign {
					continue
				}

				line := task.Effect + " " + model.ResourceRef{Type: task.Type, Key: task.Resource}.Label()
				if hostsOfLine[line] == nil {
					lines = append(lines, line)
				}

				hostsOfLine[line] = append(hostsOfLine[line], host.Environment+"/"+host.Host)
			}
		}
	}

	if len(lines) > 0 {
		b.WriteString("\nThis overwrites what Muster did not create:\n")
	}

	for _, line := range lines {
		fmt.Fprintf(b, "  %s on %s\n", output.OneLine(line), someHosts(slices.Compact(hostsOfLine[line])))
	}
}

// groupsBy partitions groups into sets for which textOf returns the same text, in order of first appearance.
func groupsBy(groups []model.PlanGroup, textOf func(model.PlanGroup) string) (sets [][]model.PlanGroup) {
	var texts []string
	for _, g := range groups {
		text := textOf(g)
		if i := slices.Index(texts, text); i >= 0 {
			sets[i] = append(sets[i], g)
		} else {
			texts = append(texts, text)
			sets = append(sets, []model.PlanGroup{g})
		}
	}

	return sets
}

// stepsOf returns the changes and tasks of a group, without their details.
func stepsOf(g model.PlanGroup) string {
	var b strings.Builder
	for _, ch := range g.Changes {
		fmt.Fprintf(&b, "\n%q", ch.Description)
		for _, t := range ch.Tasks {
			fmt.Fprintf(&b, " %q %q", t.Description, t.Application)
		}
	}

	return b.String()
}

func hostsOfGroups(groups []model.PlanGroup) (hosts []string) {
	for _, g := range groups {
		hosts = append(hosts, g.Hosts...)
	}

	return hosts
}

// writePlanGroups formats groups of hosts that have the same changes and tasks, followed by their warnings. Each task
// is printed once for all groups. hosts supplies the warnings about individual hosts.
func writePlanGroups(b *strings.Builder, groups []model.PlanGroup, hosts []model.PlanHost) {
	names := hostsOfGroups(groups)

	// All groups have the same steps, so the first one represents them.
	for i, change := range groups[0].Changes {
		title := output.OneLine(change.Description)
		if len(names) > 1 {
			title += fmt.Sprintf(" (the same on %d hosts)", len(names))
		}

		fmt.Fprintf(b, "\n%s: %s\n", someHosts(names), title)
		if change.Risk != "" {
			fmt.Fprintf(b, "  %s\n", output.OneLine(change.Risk))
		}

		for j, task := range change.Tasks {
			b.WriteString(taskTitle(&task))
			writeTaskVariants(b, groups, i, j)
		}
	}

	for _, variant := range groupsBy(groups, changeWarnings) {
		for line := range strings.Lines(changeWarnings(variant[0])) {
			fmt.Fprintf(b, "  warning: %s: %s", someHosts(hostsOfGroups(variant)), line)
		}
	}

	writeHostWarnings(b, names, hosts)
}

// writeHostWarnings formats the warnings about the named hosts, each of them once.
func writeHostWarnings(b *strings.Builder, names []string, hosts []model.PlanHost) {
	var warned []model.PlanGroup
	for _, h := range hosts {
		if name := h.Environment + "/" + h.Host; h.Warning != "" && slices.Contains(names, name) {
			warned = append(warned, model.PlanGroup{Reason: h.Warning, Hosts: []string{name}})
		}
	}

	for _, same := range groupsBy(warned, func(g model.PlanGroup) string { return g.Reason }) {
		if len(names) == 1 {
			fmt.Fprintf(b, "  warning: %s\n", output.OneLine(same[0].Reason))
		} else {
			fmt.Fprintf(b, "  warning: %s: %s\n", someHosts(hostsOfGroups(same)), output.OneLine(same[0].Reason))
		}
	}
}

// writeTaskVariants formats the details, such as the diff, of the task at the given indexes. If the details differ
// between the groups, each variant names its hosts.
func writeTaskVariants(b *strings.Builder, groups []model.PlanGroup, change, task int) {
	details := func(g model.PlanGroup) string { return taskDetails(&g.Changes[change].Tasks[task]) }
	variants := groupsBy(groups, details)
	for _, variant := range variants {
		text := details(variant[0])
		if len(variants) > 1 && text != "" {
			fmt.Fprintf(b, "    on %s:\n", someHosts(hostsOfGroups(variant)))
		}

		b.WriteString(text)
	}
}

// changeWarnings returns the warnings of a group's changes as lines.
func changeWarnings(g model.PlanGroup) (lines string) {
	for _, ch := range g.Changes {
		for _, warning := range ch.Warnings {
			lines += output.OneLine(warning) + "\n"
		}
	}

	return lines
}

func taskTitle(t *model.PlanTask) string {
	return fmt.Sprintf("  %d. %s\n", t.OrderNum+1, output.OneLine(withApplication(t.Description, t.Application)))
}

// withApplication returns the description of a task followed by its application, if it has one.
func withApplication(description, application string) string {
	if application == "" {
		return description
	}

	return description + " (" + application + ")"
}

// plannedEffectText says what a task would do to the machine, or returns "" if the diff of its file says it all.
func plannedEffectText(t *model.PlanTask) string {
	isPlain := t.Effect == model.EffectCreated || t.Effect == model.EffectChanged
	switch {
	case t.Foreign:
		return strings.TrimSuffix(t.Effect+" (not created by Muster): "+t.Detail, ": ")
	case t.Type == model.TypeFiles && isPlain && t.Diff != "" && t.Detail == "":
		return ""
	}

	return strings.TrimSuffix(t.Effect+": "+t.Detail, ": ")
}

func taskDetails(t *model.PlanTask) string {
	b := new(strings.Builder)
	if t.Error != "" {
		fmt.Fprintf(b, "     would fail: %s\n", output.OneLine(t.Error))
	}

	if effect := plannedEffectText(t); effect != "" {
		fmt.Fprintf(b, "     %s\n", output.OneLine(effect))
	}

	if t.Drift != "" {
		fmt.Fprintf(b, "     on the machine: %s\n", output.OneLine(t.Drift))
	}

	if t.Note != "" {
		fmt.Fprintf(b, "     %s\n", output.OneLine(t.Note))
	}

	writeIndented(b, "     ", t.Diff)

	return b.String()
}

// writeNewSecrets adds a line to a plan for each secret that its hosts would gain.
func writeNewSecrets(b *strings.Builder, secrets []model.PlanSecret) {
	for _, secret := range secrets {
		hosts := withoutCommonEnvironment(secret.Hosts)
		receivers := someHosts(hosts) + " receive"
		switch len(hosts) {
		case 1:
			receivers += "s"
		case 2:
			receivers = output.OneLine(hosts[0] + " and " + hosts[1] + " receive")
		}

		fmt.Fprintf(b, "New secrets: %s %s\n", receivers, output.OneLine(secret.Name))
	}
}

// withoutCommonEnvironment shortens names of the form ENVIRONMENT/HOST if they all have the same environment.
func withoutCommonEnvironment(hosts []string) []string {
	short := slices.Clone(hosts)
	for i, host := range hosts {
		env, name, _ := strings.Cut(host, "/")
		if !strings.HasPrefix(hosts[0], env+"/") {
			return hosts
		}

		short[i] = name
	}

	return short
}

// wavesText describes the waves of a plan or a rollout.
func wavesText(waves model.Waves, byEnvironment bool) string {
	text := "waves: " + output.OneLine(waves.String())
	if byEnvironment {
		text += ", except in environments that have their own"
	}

	return text
}
