package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

const resourceHelp = `

RESOURCE is an ID from muster drift list, such as applications/nginx/files/nginx.conf. For a single
host, the resource's name or path is enough.`

const adoptHelp = `Keep a manual change by making it part of the desired state.

The command first prints a proposal, which shows how the desired state would change and which hosts
that affects. To apply the proposal, run the command again with --accept and its ID. This fails if
the machine or the desired state has changed in the meantime. To undo an adoption, run
muster revert.

Templates remain templates: edited lines go into the template, and a changed setting value becomes a
setting on the host. A service that was stopped or started is overridden on that host. Any other
change edits the application.`

const waiveHelp = `Tolerate drift temporarily. Waived drift stays visible, but it isn't corrected, sends no
notifications and doesn't affect the host's status. It counts as drift again when the waiver ends,
or as soon as the resource changes again, unless you pass --any.

A waiver doesn't block changes. A change to the resource overwrites the edit and ends the waiver.
To hold off changes, run muster host pause.`

// answerCommands declares the subcommands of "muster drift" that resolve or waive drift.
func answerCommands() []command {
	return []command{
		{
			use:   "reapply HOST [RESOURCE]",
			short: "Undo drift by restoring the desired state",
			route: "host.drift.reapply",
			extra: 1,
			waits: waitsForHost,
			run:   reapplyDrift,
			long: `Undo drift by restoring the desired state of one resource, or of all drifted resources on a host. A
waived resource is restored only if you specify both the host and the resource.` + resourceHelp,
			example: `  muster drift reapply web1
  muster drift reapply applications/nginx/files/nginx.conf -l env:Prod --batch 10%`,
		},
		{
			use:   "adopt HOST RESOURCE",
			short: "Keep a manual change by making it part of the desired state",
			long:  adoptHelp + resourceHelp,
			route: "host.drift.adopt",
			extra: 1,
			waits: waitsForAll,
			flags: adoptFlags,
			send:  adoptDrift,
			example: `  muster drift adopt web1 /etc/motd    # prints a proposal and the command that accepts it
  muster drift adopt web1 /etc/motd --yes --batch 10%`,
		},
		{
			use:     "waive HOST RESOURCE",
			short:   "Tolerate drift temporarily, and record why",
			long:    waiveHelp + resourceHelp,
			route:   "host.drift.waive",
			extra:   1,
			flags:   waiveFlags,
			request: waiverRequest,
			send:    printWaiver("waived"),
			example: "  muster drift waive web1 /etc/motd --until 2030-03-31 --reason 'migration banner'\n" +
				"  muster drift waive applications/web/services/nginx -l env:Dev --for 12h --reason 'load test'",
			variants: []command{
				{
					when:    "revoke",
					short:   "end the waiver, so that the drift counts again",
					route:   "host.drift.revoke",
					extra:   1,
					request: waiverRequest,
					send:    printWaiver("revoked the waiver for"),
					verb:    "revoke",
				},
			},
		},
	}
}

func adoptFlags(f *pflag.FlagSet) {
	f.String("accept", "", "apply the proposal with this `ID`")
	f.Bool("yes", false, "accept the proposal without reviewing it first")
}

func waiveFlags(f *pflag.FlagSet) {
	f.String("until", "",
		"`DATE` of the waiver's last day in UTC, such as 2030-03-31, or an exact end, such as 2030-03-31T18:00:00+02:00")
	f.String("for", "", "`DURATION` of the waiver, such as 12h or 7d, instead of --until")
	f.String("reason", "", "`TEXT` that explains why the drift is acceptable (required)")
	f.Bool("any", false, "keep the waiver in effect even if the resource changes again")
}

func waiverColumns() []output.Column {
	return output.Columns("HOST", "host", "ENVIRONMENT", "environment", "RESOURCE", "resource",
		"UNTIL", "until", "BY", "by", "REASON", "reason")
}

// waiverAction fills in a from the command line, to waive drift or revoke a waiver.
func waiverAction(s *session, a *model.HostAction) error {
	a.Resource = s.args[1]
	a.Until = s.text("until")
	a.For = s.text("for")
	a.Reason = s.text("reason")
	a.Any = s.on("any")
	if s.verb == "waive" && (a.Reason == "" || (a.Until == "") == (a.For == "")) {
		return usagef("a waiver needs --reason, and either --until DATE or --for DURATION")
	}

	return nil
}

func waiverRequest(s *session, op *client.Op) error {
	a := new(model.HostAction)
	op.Body = a
	return waiverAction(s, a)
}

// printWaiver returns a send function for a waiver. The function prints the response, and confirms the request with the
// phrase did, such as "waived".
func printWaiver(did string) func(*session, client.Op) error {
	return func(s *session, op client.Op) error {
		doc, err := receive[json.RawMessage](s, op)
		if err != nil {
			return err
		}

		noteAnswered(s, op, did, output.Field(output.Parse(doc), "resource"))
		if s.verb == "waive" {
			s.note("A change to the resource still overwrites it. To hold off changes, run muster host pause.")
		}

		return s.out.PrintOne(doc, waiverColumns())
	}
}

func noteAnswered(s *session, op client.Op, did, resource string) {
	s.reported = true
	if s.out.IsTabular() {
		host := objectOf(routeNamed("hosts.show", ""), op.Params, "")
		s.note("%s", output.OneLine(capitalize(did)+" "+resource+" of "+host))
	}
}

func listWaivers(s *session) error {
	waivers, err := readWaivers(s)
	if err != nil {
		return err
	}

	return printStructs(s, waivers, waiverColumns())
}

// readWaivers returns the waivers of the selected hosts.
func readWaivers(s *session) ([]model.HostWaiver, error) {
	selector, err := s.hostSelector()
	if err != nil {
		return nil, err
	}

	op, err := s.fleetOperation("waivers.list", selector)
	if err != nil {
		return nil, err
	}

	return client.List[model.HostWaiver](s.ctx, s.cl, op)
}

// printWaivedDrift prints the waivers of the selected hosts, limited to --resource if that is set. It is called below
// the list of drift.
func printWaivedDrift(s *session) error {
	waivers, err := readWaivers(s)
	if err != nil {
		return err
	}

	var b strings.Builder
	for _, w := range waivers {
		if only := s.text("resource"); only != "" && !strings.HasSuffix("/"+w.Resource, "/"+only) {
			continue
		}

		fmt.Fprintf(&b, "waiver on %s\n", output.OneLine(w.Environment+"/"+w.Host+" ("+w.Resource+")"))
		fmt.Fprintf(&b, "  %s\n", output.OneLine(cmp.Or(w.Drift, "it does not differ now")))
		fmt.Fprintf(&b, "  %s\n", output.OneLine(waiverText(&w.Waiver, w.Exceeded)))
	}

	_, err = io.WriteString(s.out.W, b.String())
	return err
}

func waiverText(w *model.Waiver, exceeded bool) string {
	if exceeded {
		return "it has changed again since it was " + w.String()
	}

	return w.String()
}

func reapplyDrift(s *session) error {
	c := command{route: "host.drift.reapply", extra: len(s.args) - 1, waits: waitsForHost}
	c.request = func(s *session, op *client.Op) error {
		op.Query.Set("resource", strings.Join(s.args[1:], ""))
		return nil
	}

	return c.call(s)
}

// adoptDrift prints the proposal of an adoption, accepts one, or does both.
func adoptDrift(s *session, op client.Op) error {
	req := &model.AdoptRequest{Resource: s.args[1], Proposal: s.text("accept")}
	op.Body = req
	s.reported = true
	if !s.cmd.Flags().Changed("accept") {
		var err error
		if req.Proposal, err = proposeAdoption(s, op); err != nil || !s.on("yes") {
			return err
		}
	}

	doc, err := receive[json.RawMessage](s, op)
	if err != nil {
		return err
	}

	noteAnswered(s, op, "adopted", output.Field(output.Parse(doc), "resource"))
	if s.out.IsDocument() {
		return s.out.PrintDocument(doc)
	}

	return nil
}

// proposeAdoption asks the server how it would edit the desired state to match a drifted resource. It prints that
// proposal and returns its ID. Nothing is changed.
func proposeAdoption(s *session, op client.Op) (string, error) {
	op.Query.Set("dry_run", "true")

	// A proposal changes no host, so there is nothing to wait for or to report.
	s.isWaiting = s.isWaiting && s.on("yes")

	// The caller shares op.Query, and reuses it to accept the proposal.
	defer op.Query.Del("dry_run")

	plan := model.Plan{Adoption: &model.Adoption{}}
	if err := s.cl.Call(s.ctx, op, &plan); err != nil {
		return "", err
	}

	var b strings.Builder

	// Tables show the proposal, and CSV and -o name only its ID. JSON and YAML print the whole plan, unless --yes is set,
	// which accepts the proposal right away.
	switch id := plan.Adoption.Proposal; {
	case s.out.IsTabular():
		writePlanHosts(&b, &plan)
		if !s.on("yes") {
			fmt.Fprintf(&b, "\nNothing was done. To accept this proposal:\n  %s\n",
				output.OneLine(acceptCommand(s, op, plan.Adoption)))
		}
	case !s.out.IsDocument():
		fmt.Fprintln(&b, output.OneLine(id))
	case !s.on("yes"):
		return id, s.out.PrintDocument(model.ToJSON(plan))
	}

	_, err := io.WriteString(s.out.W, b.String())
	return plan.Adoption.Proposal, err
}

// acceptCommand returns the command line that accepts a proposal, with the same wave flags as the current command.
func acceptCommand(s *session, op client.Op, a *model.Adoption) string {
	words := []string{
		"muster drift adopt", model.ShellWord(s.args[0]), model.ShellWord(a.Resource), "--accept", a.Proposal,
	}
	for _, flag := range waveFlagNames() {
		if s.cmd.Flags().Changed(flag) {
			words = append(words, "--"+flag, model.ShellWord(s.text(flag)))
		}
	}

	return strings.Join(append(words, "--env", model.ShellWord(op.Params["env"]), "--org",
		model.ShellWord(op.Params["org"])),
		" ")
}

// writeAdoption formats the proposal in a plan.
func writeAdoption(b *strings.Builder, a *model.Adoption) {
	fmt.Fprintf(b, "proposal %s:\n", output.OneLine(a.Proposal))
	for _, edit := range a.Edits {
		fmt.Fprintf(b, "  %s\n", output.OneLine(edit))
	}

	writeIndented(b, "", "\n"+a.Diff+"\n")
}
