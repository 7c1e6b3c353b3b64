package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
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
or as soon as the resource changes again, unless you pass --any.`

const askHelp = `Ask someone what to do about drift. Muster sends the question to the notifications that subscribe to
drift, and to webhooks for question.* events. It repeats the question until someone reapplies,
adopts or waives the resource, or the drift goes away. Until then, the agent doesn't correct the
resource.`

// answerCommands declares the subcommands of "muster drift" that resolve drift, waive it, or ask someone what to do.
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
			request: answerRequest,
			send:    printAnswered(waiverColumns(), "waived"),
			example: "  muster drift waive web1 /etc/motd --until 2030-03-31 --reason 'migration banner'\n" +
				"  muster drift waive applications/web/services/nginx -l env:Dev --for 12h --reason 'load test'",
			variants: []command{
				{
					when:    "revoke",
					short:   "end the waiver, so that the drift counts again",
					route:   "host.drift.revoke",
					extra:   1,
					request: answerRequest,
					send:    printAnswered(waiverColumns(), "revoked the waiver for"),
					verb:    "revoke",
				},
			},
		},
		{
			use:     "ask HOST RESOURCE",
			short:   "Ask someone what to do about drift",
			long:    askHelp + resourceHelp,
			route:   "host.drift.ask",
			extra:   1,
			example: "  muster drift ask web1 /etc/motd --to web-team --message 'Should we keep this edit?'",
			request: answerRequest,
			send:    printAnswered(questionColumns(), "asked about"),
			flags: func(f *pflag.FlagSet) {
				f.String("to", "", "`NAME` of the person or team who should answer; it appears in the notification")
				f.StringP("message", "m", "", "`TEXT` of the question")
				f.String("remind", "1d", "`DURATION` between reminders, from 1m to 30d")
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

func waiverColumns() []column {
	return columns("HOST", "host", "ENVIRONMENT", "environment", "RESOURCE", "resource",
		"UNTIL", "until", "BY", "by", "REASON", "reason")
}

func questionColumns() []column {
	return columns("HOST", "host", "ENVIRONMENT", "environment", "RESOURCE", "resource", "SINCE", "since",
		"BY", "by", "TO", "to", "MESSAGE", "message")
}

// answerAction fills in a from the command line, to waive drift, revoke a waiver, or ask a question about drift.
func answerAction(s *session, a *model.HostAction) error {
	a.Resource = s.args[1]
	a.Until = s.text("until")
	a.For = s.text("for")
	a.Reason = s.text("reason")
	a.Any = s.on("any")
	a.To = s.text("to")
	a.Message = s.text("message")
	a.Remind = s.text("remind")
	if s.verb == "waive" && (a.Reason == "" || (a.Until == "") == (a.For == "")) {
		return usagef("a waiver needs --reason, and either --until DATE or --for DURATION")
	}

	return nil
}

func answerRequest(s *session, op *client.Op) error {
	a := new(model.HostAction)
	op.Body = a
	return answerAction(s, a)
}

// printAnswered returns a send function for a waiver or a question about drift. The function prints the response, and
// confirms the request with the phrase did, such as "waived".
func printAnswered(cols []column, did string) func(*session, client.Op) error {
	return func(s *session, op client.Op) error {
		var doc json.RawMessage
		if err := s.cl.Call(s.ctx, op, &doc); err != nil {
			return err
		}

		s.noteAnswered(op, did, field(parse(doc), "resource"))
		return s.printOne(doc, cols)
	}
}

func (s *session) noteAnswered(op client.Op, did, resource string) {
	s.reported = true
	if s.tabular() {
		host := objectOf(routeNamed("hosts.show", ""), op.Params, "")
		s.note("%s", oneLine(capitalize(did)+" "+resource+" of "+host))
	}
}

func listAnswers(route string, cols []column) func(*session) error {
	return func(s *session) error {
		items, err := readAnswers[json.RawMessage](s, route)
		if err != nil {
			return err
		}

		if s.on("all") {
			return s.printList(items, slices.Concat(cols, columns("ANSWER", "answer", "ANSWERED BY", "answeredBy")))
		}

		return s.printList(items, cols)
	}
}

// readAnswers returns the waivers or the questions of the selected hosts.
func readAnswers[T any](s *session, route string) ([]T, error) {
	query, err := s.hostSelector()
	if err != nil {
		return nil, err
	}

	op, err := s.fleetOperation(route, query)
	if err != nil {
		return nil, err
	}

	return client.List[T](s.ctx, s.cl, op)
}

// printOpenAnswers prints the open questions about drift and the waivers of the selected hosts, limited to --resource
// if that is set. It is called below the list of drift.
func (s *session) printOpenAnswers() error {
	questions, err := readAnswers[model.HostQuestion](s, "questions.list")
	if err != nil {
		return err
	}

	waivers, err := readAnswers[model.HostWaiver](s, "waivers.list")
	if err != nil {
		return err
	}

	var b strings.Builder
	write := func(kind string, about model.Subject, text string) {
		if only := s.text("resource"); only == "" || strings.HasSuffix("/"+about.Resource, "/"+only) {
			fmt.Fprintf(&b, "%s on %s\n", kind, oneLine(about.Environment+"/"+about.Host+" ("+about.Resource+")"))
			fmt.Fprintf(&b, "  %s\n  %s\n", oneLine(cmp.Or(about.Drift, "it does not differ now")), oneLine(text))
		}
	}

	for _, q := range questions {
		write("open question", q.Subject, q.String())
	}

	for _, w := range waivers {
		write("waiver", w.Subject, waiverText(&w.Waiver, w.Exceeded))
	}

	_, err = io.WriteString(s.w, b.String())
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
		if req.Proposal, err = s.proposeAdoption(op); err != nil || !s.on("yes") {
			return err
		}
	}

	var doc json.RawMessage
	if err := s.cl.Call(s.ctx, op, &doc); err != nil {
		return err
	}

	s.noteAnswered(op, "adopted", field(parse(doc), "resource"))
	if s.whole() {
		return s.printDocument(doc)
	}

	return nil
}

// proposeAdoption asks the server how it would edit the desired state to match a drifted resource. It prints that
// proposal and returns its ID. Nothing is changed.
func (s *session) proposeAdoption(op client.Op) (string, error) {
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
	case s.tabular():
		writePlanHosts(&b, &plan)
		if !s.on("yes") {
			fmt.Fprintf(&b, "\nNothing was done. To accept this proposal:\n  %s\n", oneLine(s.acceptCommand(op, plan.Adoption)))
		}
	case !s.whole():
		fmt.Fprintln(&b, oneLine(id))
	case !s.on("yes"):
		return id, s.printDocument(model.ToJSON(plan))
	}

	_, err := io.WriteString(s.w, b.String())
	return plan.Adoption.Proposal, err
}

// acceptCommand returns the command line that accepts a proposal, with the same wave flags as the current command.
func (s *session) acceptCommand(op client.Op, a *model.Adoption) string {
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
	fmt.Fprintf(b, "proposal %s:\n", oneLine(a.Proposal))
	for _, edit := range a.Edits {
		fmt.Fprintf(b, "  %s\n", oneLine(edit))
	}

	for line := range strings.Lines("\n" + a.Diff + "\n") {
		fmt.Fprintln(b, oneLine(strings.TrimSuffix(line, "\n")))
	}
}

// answerLists declares the variants of "muster drift list" for waivers and questions.
func answerLists() []command {
	return []command{
		{
			when:  "waived",
			short: "list the waivers instead",
			flags: selectorFlag,
			run:   listAnswers("waivers.list", waiverColumns()),
		},
		{
			when:  "questions",
			short: "list the open questions instead",
			run:   listAnswers("questions.list", questionColumns()),
			flags: func(f *pflag.FlagSet) {
				selectorFlag(f)
				f.String("to", "", "with --questions, list only the questions for this `NAME`")
				f.Bool("all", false,
					"with --questions, also list the questions that were closed in the last 7 days, with their answers")
			},
		},
	}
}
