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

RESOURCE is the id that muster drift list prints, like applications/web/files/site. For one host, its name or path
is enough.`

const adoptHelp = `Make the actual state of a resource its desired state. Without --accept or --yes, this only
prints a proposal: the diff of the desired state, and the plan for all hosts that it changes. --accept applies
exactly that proposal, and fails if the machine or the desired state has changed since. muster revert undoes
it.

Templates stay templates: edited lines go into the template, and another value of a setting becomes a setting of the
host. A stopped or started service is overridden on the host. Everything else edits the application.`

const waiveHelp = `Accept drift for a time. It stays visible, but is not enforced, sends no notifications and does
not count for the state of the host. When the waiver ends, it counts again. If the resource changes further, that
counts immediately, unless you pass --any.`

const askHelp = `Ask what to do about drift. The question goes to the notification channels that get drift, and to
webhooks for question.*. It is repeated until someone reapplies, adopts or waives, or the drift ends. Until then the
resource is not enforced.`

// answerCommands declares the subcommands of "muster drift" that resolve drift, waive it, or ask someone what to do.
func answerCommands() []command {
	return []command{
		{
			use:   "reapply HOST [RESOURCE]",
			short: "Restore the desired state",
			route: "host.drift.reapply",
			extra: 1,
			waits: waitsForHost,
			run:   reapplyDrift,
			long: "Reapply one drifted resource, or all of a host. " +
				"A waived resource is reapplied only if you name it and its host." + resourceHelp,
			example: "  muster drift reapply web1\n" +
				"  muster drift reapply applications/web/files/site -l env:Prod --batch 10%",
		},
		{
			use:   "adopt HOST RESOURCE",
			short: "Make the actual state the desired state, after a review",
			long:  adoptHelp + resourceHelp,
			route: "host.drift.adopt",
			extra: 1,
			waits: waitsForAll,
			flags: adoptFlags,
			send:  adoptDrift,
			example: "  muster drift adopt web1 /etc/motd\n" +
				"  muster drift adopt web1 /etc/motd --accept PROPOSAL --batch 10%",
		},
		{
			use:     "waive HOST RESOURCE",
			short:   "Accept drift until a date, with a reason",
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
			example: "  muster drift ask web1 /etc/motd --to web-team --message 'Is this edit to stay?'",
			request: answerRequest,
			send:    printAnswered(questionColumns(), "asked about"),
			flags: func(f *pflag.FlagSet) {
				f.String("to", "", "who should answer, such as a user or a team; the notification names them")
				f.StringP("message", "m", "", "the question")
				f.String("remind", "1d", "time between reminders, from 1m to 30d")
			},
		},
	}
}

func adoptFlags(f *pflag.FlagSet) {
	f.String("accept", "", "apply the proposal with this id")
	f.Bool("yes", false, "print the proposal and accept it without a review")
}

func waiveFlags(f *pflag.FlagSet) {
	f.String("until", "", "last day of the waiver in UTC, like 2030-03-31, or its end, like 2030-03-31T18:00:00+02:00")
	f.String("for", "", "instead of --until: its length, like 12h or 7d")
	f.String("reason", "", "why the drift is acceptable; required")
	f.Bool("any", false, "also cover other deviations of the resource")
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
		org, host := objectOf(routeNamed("hosts.show", ""), op.Params, "")
		s.note("%s", oneLine(org+did+" "+resource+" of "+host))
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
				f.String("to", "", "only those for this addressee")
				f.Bool("all", false, "also those that were closed in the last 7 days, with their answers")
			},
		},
	}
}
