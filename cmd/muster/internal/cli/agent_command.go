package cli

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

func agentCommand() command {

	return command{
		use:    "agent",
		short:  "Accept new machines, and upgrade or re-enroll their agents",
		plural: "agents",
		example: "  muster agent discovery on --env Prod\n" +
			"  muster agent list\n" +
			"  muster agent accept 7K2M-9QXD-41BF",
		sub: []command{
			{
				use:   "list " + selectorArgument,
				short: "List the machines that wait to be accepted",
				long: "List the machines that have asked to join without a token. muster host list shows the agents that have " +
					"joined.\n" +
					pendingSelectorHelp,
				example: "  muster agent list\n  muster agent list address:10.1.0.0/16",
				run:     listPending,
				flags:   selectorFlag,
			},
			{
				use:   "accept [CODE...]",
				short: "Make pending machines hosts",
				run:   acceptMachines,
				in:    []string{"env"},
				long: "Compare the code in muster agent list with the one that the machine's agent logs: " +
					"a machine can claim any name.\n" +
					"--selector lists the machines and asks. It skips those with a duplicate name.\n" + pendingSelectorHelp,
				example: "  muster agent accept 7K2M-9QXD-41BF\n  muster agent accept 7K2M-9QXD-41BF --host db1\n" +
					"  muster agent accept -l 'web* address:10.1.0.0/16'",
				flags: func(f *pflag.FlagSet) {
					pendingFlags(f)
					f.String("host", "", "the host that the machine becomes; an existing one is taken over with its secrets, "+
						"unless its agent is connected")
				},
				writes: true,
			},
			{
				use:   "reject [CODE...]",
				short: "Keep pending machines out of the waiting list",
				run:   rejectMachines,
				in:    []string{"env"},
				long:  "A rejected machine keeps asking, but is neither listed nor accepted by a rule.\n" + pendingSelectorHelp,
				example: "  muster agent reject 7K2M-9QXD-41BF\n  muster agent reject -l address:192.0.2.7\n" +
					"  muster agent reject --undo 7K2M-9QXD-41BF --env Prod",
				flags: func(f *pflag.FlagSet) {
					pendingFlags(f)
					f.Bool("undo", false, "let rejected machines ask again")
				},
				writes: true,
			},
			discoveryCommand(),
			{
				use:   "upgrade HOST...",
				short: "Replace the agent of a host by the version that the nodes have",
				route: "host.machine.upgrade_agent",
				waits: waitsForHost,
				long: "Queue a change that replaces the agent by the binary in the nodes' directory of agent packages. " +
					"The agent gets it over\n" +
					"the bus and tries it first. If the new binary does not reach the bus, the old one continues, " +
					"and the change fails\n" +
					"with the reason. An agent that has this binary already is left alone.",
				example: "  muster agent upgrade web1\n" +
					"  muster machine show web1 -o yaml      # see agentVersion",
				flags: func(f *pflag.FlagSet) {
					f.Duration("trial", 2*time.Minute, "how long the new binary may take to reach the bus")
				},
			},
			{
				use:   "reenroll HOST",
				short: "Print the line with which a reinstalled machine becomes its host again",
				route: "host.machine.reenroll",
				send:  printInstallLine,
				flags: tokenOnlyFlag,
				long: "The host keeps its changes, settings and applications, and the applications are installed again when " +
					"the machine\n" +
					"enrolls. The keys of its present agent are refused immediately, and pending changes are canceled. " +
					"The token works once,\n" +
					"for this host, within a day; run the command again for another.\n\n" +
					"If the environment requires approvals, the first run stores a request. Run the command again once it is " +
					"approved.",
				example: "  muster agent reenroll web1  # paste the printed line on the machine",
			},
			{
				use:   "separate HOST",
				short: "Separate a host's machine from its copy, and print the token with which it enrolls again",
				route: "host.machine.separate",
				send:  printToken,
				long: "If a machine was copied together with its agent's state directory, both have the same identity, " +
					"and the host gets no\n" +
					"changes while both run. This command refuses the keys of both. " +
					"The machine whose agent gets the printed token is the\n" +
					"host from then on; its pending changes follow, and its applications are installed again. " +
					"The token is valid for a day;\n" +
					"run the command again for another. The other machine does nothing until it gets a token of its own and " +
					"another name.",
				example: "  muster agent separate web1 > token       # copy it to the token file of the machine " +
					"that stays\n" +
					"  muster token create --token-only --env Dev > token2      # for the copy, " +
					"whose agent needs --name web2",
			},
		},
	}
}

func discoveryCommand() command {
	return command{
		use:    "discovery [STATE]",
		short:  "Let machines without a token ask to join, and print the line that installs them",
		route:  "discovery.show",
		extra:  1,
		run:    discovery,
		writes: true,
		long: "STATE is on or off. While discovery is on, this prints one line to paste into a shell on each machine. " +
			"The line has no secret.\n" +
			"Each machine waits in muster agent list until someone accepts it, or a rule does.",
		example: "  muster agent discovery on --env Prod\n" +
			"  muster agent discovery --env Prod --auto-accept 10.1.0.0/16\n" +
			"  muster agent discovery off --env Prod",
		flags: func(f *pflag.FlagSet) {
			f.StringSlice("auto-accept", nil, "accept machines that connect from this `NETWORK` without a person; "+
				"may be repeated, replaces the former ones; none deletes them")
		},
	}
}

// discovery implements "muster agent discovery". It shows or changes whether machines without a token may ask to
// join an environment. While that is on, it prints the shell command that installs the agent.
func discovery(s *session) error {
	var change spec.DiscoveryRequest
	if len(s.args) > 0 {
		if s.args[0] != "on" && s.args[0] != "off" {
			return usagef("specify on or off, not %q", s.args[0])
		}

		change.Enabled = new(s.args[0] == "on")
	}

	if networks := s.list("auto-accept"); slices.Equal(networks, []string{"none"}) {
		// An empty list removes all networks, whereas nil would leave them unchanged.
		change.AutoAccept = &[]string{}
	} else if len(networks) > 0 {
		change.AutoAccept = &networks
	}

	op := client.Op{Name: "discovery.show"}
	if change != (spec.DiscoveryRequest{}) {
		op = client.Op{Name: "discovery.update", Body: change}
	}

	if err := s.fill(&op, nil); err != nil {
		return err
	}

	var d spec.Discovery
	if err := s.cl.Call(s.ctx, op, &d); err != nil {
		return err
	}

	if s.form != formTable {
		return s.printOne(model.ToJSON(d), columns("ENVIRONMENT", "environment", "ENABLED", "enabled", "AUTO-ACCEPT",
			"autoAccept", "DISCOVER", "discover", "TRUST", "trust", "OWNER", "owner"))
	}

	if !d.Enabled {
		s.note("Discovery is off in environment %s.", oneLine(op.Params["env"]))
		return nil
	}

	s.noteWarnings(d.Warnings)
	s.note("# Discovery is on. Accepted without a person: %s.", cmp.Or(strings.Join(d.AutoAccept, ", "), "none"))
	if d.OwnerProblem != "" {
		s.note("warning: no machine is accepted without a person, because %s", oneLine(d.OwnerProblem))
	}

	s.note("# The agent's settings are discover: %s and trust: %s", oneLine(d.Discover), d.Trust)
	if d.Line == "" {
		return nil
	}

	s.note("# Paste this line on each machine, then see muster agent list. It has no secret.")
	_, err := fmt.Fprintln(s.w, d.Line)
	return err
}

const pendingSelectorHelp = "A selector of pending machines has patterns of names, " +
	"and the keys name, code, env, address and os."

func pendingFlags(f *pflag.FlagSet) {
	f.VarP(new(queryValue), "selector", "l", "instead of codes: selector of pending machines")
	f.BoolP("yes", "y", false, "with --selector: do not ask")
}

func (s *session) pendingMachines(query string) ([]spec.PendingMachine, error) {
	op, err := s.fleetOperation("discovery.machines.list", query)
	if err != nil {
		return nil, err
	}

	return client.List[spec.PendingMachine](s.ctx, s.cl, op)
}

func listPending(s *session) error {
	all, err := s.pendingMachines(s.givenSelector())
	if err != nil {
		return err
	}

	cols := columns("CODE", "code", "NAME", "name", "ENVIRONMENT", "environment", "ADDRESS", "address")
	if s.form != formTable {
		cols = append(cols, columns("OS", "os", "SINCE", "since", "SEEN", "seen")...)
	}

	return s.printList(documentsOf(all), append(cols, columns("DUPLICATE", "duplicate")...))
}

// chosenCodes returns the codes of the pending machines (those that asked to join without a token) to accept or reject,
// by environment. They come from the arguments, or from --selector after the user has confirmed them. Without --env, it
// looks up where each code is pending.
func (s *session) chosenCodes(verb string) (map[string][]string, error) {
	if selects := s.cmd.Flags().Changed("selector"); selects == (len(s.args) > 0) {
		return nil, usagef("specify the codes that muster agent list shows, or --selector, but not both")
	} else if selects {
		return s.selectedCodes(verb)
	}

	if env := s.text("env"); env != "" {
		return map[string][]string{env: s.args}, nil
	}

	// The empty selector lists all pending machines.
	all, err := s.pendingMachines("")
	if err != nil {
		return nil, err
	}

	codes := map[string][]string{}
	for _, code := range s.args {
		found := slices.DeleteFunc(slices.Clone(all), func(m spec.PendingMachine) bool {
			return !strings.EqualFold(m.Code, code)
		})
		if len(found) == 0 {
			return nil, model.Errorf(model.NotFound,
				"no machine with the code %q is pending where you may accept machines: see muster agent list", code)
		} else if len(found) > 1 {
			return nil, usagef("the machine %s is pending in several environments: pass --env", code)
		}

		codes[found[0].Environment] = append(codes[found[0].Environment], code)
	}

	return codes, nil
}

// selectedCodes lists the pending machines that match --selector, asks for confirmation, and returns their codes by
// environment. If verb is "accept", it skips machines with a duplicate name.
func (s *session) selectedCodes(verb string) (map[string][]string, error) {
	query := s.selector(s.text("selector"))
	all, err := s.pendingMachines(query)
	if err != nil {
		return nil, err
	}

	codes := map[string][]string{}
	count := 0
	for _, m := range all {
		line := oneLine(strings.TrimSpace(fmt.Sprintf("%s  %s/%s  %s", m.Code, m.Environment, m.Name, m.Address)))
		if m.Duplicate != "" && verb == "accept" {
			s.note("warning: skipped, because %s: %s", m.Duplicate, line)
			continue
		}

		s.note("  %s", line)
		codes[m.Environment] = append(codes[m.Environment], m.Code)
		count++
	}

	if count == 0 {
		return nil, model.Errorf(model.NotFound, "there is no pending machine to %s that matches %s", verb, query)
	}

	if s.on("dry-run") {
		return codes, nil
	}

	return codes, s.confirm("yes", fmt.Sprintf("%s: these are %d machines. A machine can claim any name.", verb, count))
}

// decide accepts or rejects machines that asked to join without a token by calling route, and prints the outcome for
// each. codes holds the machines' codes by environment, and body builds the request for up to spec.MaxCodes of them.
// done is the verb for the messages, in the past tense.
func (s *session) decide(route, done string, codes map[string][]string, body func(codes []string) any) error {
	params := map[string]string{}
	if err := s.named("org", params); err != nil {
		return err
	}

	// A dry run and its plan ID cover only one request, so all codes must fit in one.
	total := len(slices.Concat(slices.Collect(maps.Values(codes))...))
	usesPlan := s.on("dry-run") || s.peek("plan") != ""
	if usesPlan && (len(codes) > 1 || total > spec.MaxCodes) {
		return usagef("a dry run shows at most %d machines of one environment: choose fewer", spec.MaxCodes)
	}

	org := params["org"]
	var all []spec.Decision
	for _, env := range slices.Sorted(maps.Keys(codes)) {
		for chunk := range slices.Chunk(codes[env], spec.MaxCodes) {
			op := client.Op{Name: route, Params: map[string]string{"org": org, "env": env}, Body: body(chunk)}
			var out spec.Decisions
			if err := s.cl.Call(s.ctx, op, &out); err != nil {
				return err
			}

			all = append(all, out.Machines...)
			s.noteDecisions(org, env, done, out.Machines)
		}
	}

	if s.form == formTable {
		s.note("%d machine(s) will learn it within a minute", len(all))
		return nil
	}

	return s.printList(documentsOf(all), columns("CODE", "code", "HOST", "host"))
}

func (s *session) noteDecisions(org, env, done string, machines []spec.Decision) {
	for _, m := range machines {
		name := m.Code
		if m.Host != "" {
			name += " as host " + m.Host
		}

		s.note("%s", oneLine(fmt.Sprintf("%s: %s machine %s in environment %s", org, done, name, env)))
	}
}

func acceptMachines(s *session) error {
	host := s.text("host")
	if host != "" && len(s.args) != 1 {
		return usagef("--host is for one machine: specify its code")
	}

	codes, err := s.chosenCodes("accept")
	if err != nil {
		return err
	}

	return s.decide("discovery.accept", "accepted", codes, func(codes []string) any {
		return spec.AcceptRequest{Codes: codes, Host: host}
	})
}

func rejectMachines(s *session) error {
	if !s.on("undo") {
		codes, err := s.chosenCodes("reject")
		if err != nil {
			return err
		}

		return s.decide("discovery.reject", "rejected", codes, func(codes []string) any {
			return spec.RejectRequest{Codes: codes}
		})
	}

	if len(s.args) == 0 || s.cmd.Flags().Changed("selector") {
		return usagef("--undo takes codes: muster agent discovery -o yaml lists the rejected ones")
	}

	env, err := s.environment("")
	if err != nil {
		return err
	}

	return s.decide("discovery.reject", "undid the rejection of", map[string][]string{env: s.args},
		func(codes []string) any { return spec.RejectRequest{Codes: codes, Undo: true} })
}
