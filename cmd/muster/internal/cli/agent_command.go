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
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
	"github.com/muster-hq/muster/fsm/model"
)

func agentCommand() command {
	return command{
		use:    "agent",
		short:  "Accept machines that ask to join, and upgrade or re-enroll agents",
		plural: "agents",
		example: "  muster agent discovery on --env Prod\n" +
			"  muster agent list\n" +
			"  muster agent accept 7K2M-9QXD-41BF",
		sub: []command{
			{
				use:   "list " + syntax.SelectorArgument,
				short: "List the machines that are waiting to be accepted",
				long: `List the machines that have asked to join without a token. To list the machines that have already
joined, run muster host list.

` +
					pendingSelectorHelp,
				example: "  muster agent list\n  muster agent list address:10.1.0.0/16",
				run:     listPending,
				flags:   selectorFlag,
			},
			{
				use:   "accept [CODE...]",
				short: "Accept waiting machines as hosts",
				run:   acceptMachines,
				in:    []string{"env"},
				long: `Accept waiting machines as hosts. A machine can claim any name, so first compare the code in
muster agent list with the code that muster-agent status prints on the machine.

With --selector, the command lists the matching machines and asks for confirmation. It skips
machines that have a duplicate name.

` + pendingSelectorHelp,
				example: "  muster agent accept 7K2M-9QXD-41BF\n  muster agent accept 7K2M-9QXD-41BF --host db1\n" +
					"  muster agent accept -l 'web* address:10.1.0.0/16'",
				flags: func(f *pflag.FlagSet) {
					pendingFlags(f)
					f.String("host", "", "accept the machine as the host with this `NAME`; if that host exists and its agent is "+
						"not connected, the machine takes it over, including its secrets")
					f.Bool("observe", false, "accept the machines in observe mode, so that Muster changes nothing on them")
				},
				writes: true,
			},
			{
				use:   "reject [CODE...]",
				short: "Reject waiting machines",
				run:   rejectMachines,
				in:    []string{"env"},
				long: `Reject waiting machines. A rejected machine keeps asking to join, but Muster no longer lists it or
accepts it automatically.

` + pendingSelectorHelp,
				example: "  muster agent reject 7K2M-9QXD-41BF\n  muster agent reject -l address:192.0.2.7\n" +
					"  muster agent reject --undo 7K2M-9QXD-41BF --env Prod",
				flags: func(f *pflag.FlagSet) {
					pendingFlags(f)
					f.Bool("undo", false, "undo the rejection, so that the machines can ask to join again")
				},
				writes: true,
			},
			discoveryCommand(),
			{
				use:   "upgrade HOST...",
				short: "Upgrade the agent on hosts to the version that the server provides",
				route: "host.machine.upgrade_agent",
				waits: waitsForHost,
				long: `Upgrade the agent on hosts to the binary in the server's directory of agent packages.

The agent downloads the new binary over its existing connection and tests it first. If the new
binary can't connect to the server, the old agent keeps running and the change fails with the
reason. Agents that already run this binary are not touched.`,
				example: `  muster agent upgrade web1
  muster agent upgrade -l '*' --canary web1 --batch 20%`,
				flags: func(f *pflag.FlagSet) {
					f.Duration("trial", 2*time.Minute, "`DURATION` that the new binary has to connect to the server")
				},
			},
			{
				use:   "reenroll HOST",
				short: "Print the command that reconnects a reinstalled machine to its host",
				route: "host.machine.reenroll",
				send:  printInstallLine,
				flags: tokenOnlyFlag,
				long: `Print the command that reconnects a reinstalled machine to its host. Run the printed command on the
machine. The host keeps its history, settings and applications, and the applications are installed
again.

The host's current agent is locked out immediately, and its pending changes are canceled. The token
in the printed command works once, only for this host, and expires after a day. To get a new token,
run this command again.

If the environment requires approval, the first run only creates a request. Run the command again
after the request is approved.`,
				example: "  muster agent reenroll web1    # then run the printed command on the machine",
			},
			{
				use:   "separate HOST",
				short: "Separate a machine from a clone that has the same agent identity",
				route: "host.machine.separate",
				send:  printToken,
				long: `Separate a machine from its clone. If you clone a machine together with the agent's state directory,
both machines have the same identity, and the host receives no changes while both are running.

This command locks out both agents and prints a new token. The machine that enrolls with this token
becomes the host. It receives the host's pending changes, and its applications are installed again.
The token expires after a day. To get a new one, run the command again.

The other machine stays idle until you enroll it with its own token and a different name.`,
				example: `  muster agent separate web1 > token                     # for the original machine's agent
  muster token create --token-only --env Dev > token2    # for the clone, whose agent needs --name web2`,
			},
		},
	}
}

func discoveryCommand() command {
	return command{
		use:    "discovery [STATE]",
		short:  "Let machines ask to join without a token, and print their install command",
		route:  "discovery.show",
		extra:  1,
		run:    discovery,
		writes: true,
		long: `Turn discovery on or off for an environment, or show whether it is on. STATE is on or off.

While discovery is on, this command prints an install command to run on each machine. The install
command contains no secret, so you can put it in an image. Each machine then waits in muster agent
list until someone accepts it, unless it matches --auto-accept. A machine that connects through one
of the nodes' trusted-proxies never matches, because its address is unknown.`,
		example: "  muster agent discovery on --env Prod\n" +
			"  muster agent discovery --env Prod --auto-accept 10.1.0.0/16\n" +
			"  muster agent discovery off --env Prod",
		flags: func(f *pflag.FlagSet) {
			f.StringSlice("auto-accept", nil, "automatically accept machines that connect from this `NETWORK`; may be "+
				"repeated, and replaces the current list; none clears the list")
			f.Bool("observe", false, "put every accepted machine into observe mode; --observe=false turns that off")
		},
	}
}

// discovery implements "muster agent discovery". It shows or changes whether machines without a token may ask to
// join an environment. While that is on, it prints the shell command that installs the agent.
func discovery(s *session) error {
	var change spec.DiscoveryRequest
	if len(s.args) > 0 {
		if s.args[0] != "on" && s.args[0] != "off" {
			return usagef("STATE must be on or off, not %q", s.args[0])
		}

		change.Enabled = new(s.args[0] == "on")
	}

	if networks := s.list("auto-accept"); slices.Equal(networks, []string{"none"}) {
		// An empty list removes all networks, whereas nil would leave them unchanged.
		change.AutoAccept = &[]string{}
	} else if len(networks) > 0 {
		change.AutoAccept = &networks
	}

	if observe := s.on("observe"); s.cmd.Flags().Changed("observe") {
		change.Observe = &observe
	}

	op := client.Op{Name: "discovery.show"}
	if change != (spec.DiscoveryRequest{}) {
		op = client.Op{Name: "discovery.update", Body: change}
	}

	if err := s.fill(&op, nil); err != nil {
		return err
	}

	d, err := receive[spec.Discovery](s, op)
	if err != nil {
		return err
	}

	if s.out.Format != output.Table {
		return s.out.PrintOne(model.ToJSON(d),
			output.Columns("ENVIRONMENT", "environment", "ENABLED", "enabled",
				"AUTO-ACCEPT", "autoAccept", "DISCOVER", "discover", "TRUST", "trust", "OWNER", "owner"))
	}

	if !d.Enabled {
		s.note("Discovery is off in environment %s.", output.OneLine(op.Params["env"]))
		return nil
	}

	s.noteWarnings(d.Warnings)
	s.note("# Discovery is on. Networks that are accepted automatically: %s.",
		cmp.Or(strings.Join(d.AutoAccept, ", "), "none"))
	if d.Observe {
		s.note("# Accepted machines are observed, so Muster changes nothing on them.")
	}

	if d.OwnerProblem != "" {
		s.warn("no machine is accepted automatically, because %s", output.OneLine(d.OwnerProblem))
	}

	s.note("# The agent's settings are discover: %s and trust: %s", output.OneLine(d.Discover), d.Trust)
	if d.Line == "" {
		return nil
	}

	s.note("# Run this command on each machine, then see muster agent list. It contains no secret.")
	_, err = fmt.Fprintln(s.out.W, d.Line)
	return err
}

const pendingSelectorHelp = "A selector for waiting machines can use name patterns and the keys name, code, env, " +
	"address and os."

func pendingFlags(f *pflag.FlagSet) {
	f.VarP(new(queryValue), "selector", "l", "select waiting machines with this `SELECTOR`, such as address:10.1.0.0/16")
	f.BoolP("yes", "y", false, "do not ask for confirmation")
}

func pendingMachines(s *session, selector string) ([]spec.PendingMachine, error) {
	org, err := s.organization()
	if err != nil {
		return nil, err
	}

	return s.cl.ListPendingMachines(s.ctx, org, client.WithQ(selector))
}

func listPending(s *session) error {
	all, err := pendingMachines(s, s.givenSelector())
	if err != nil {
		return err
	}

	cols := output.Columns("CODE", "code", "NAME", "name", "ENVIRONMENT", "environment", "ADDRESS", "address")
	if s.out.Format != output.Table {
		cols = append(cols, output.Columns("OS", "os", "SINCE", "since", "SEEN", "seen")...)
	}

	return s.printList(output.Documents(all), append(cols, output.Columns("DUPLICATE", "duplicate")...))
}

// chosenCodes returns the codes of the pending machines (those that asked to join without a token) to accept or reject,
// by environment. They come from the arguments, or from --selector after the user has confirmed them. Without --env, it
// looks up where each code is pending.
func chosenCodes(s *session, verb string) (map[string][]string, error) {
	if selects := s.cmd.Flags().Changed("selector"); selects == (len(s.args) > 0) {
		return nil, usagef("specify either the codes from muster agent list or --selector, but not both")
	} else if selects {
		return selectedCodes(s, verb)
	}

	if env := s.text("env"); env != "" {
		return map[string][]string{env: s.args}, nil
	}

	// The empty selector lists all pending machines.
	all, err := pendingMachines(s, "")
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
				"no machine with the code %q is pending in an environment where you can accept machines: see "+
					"muster agent list", code)
		} else if len(found) > 1 {
			return nil, usagef("the machine %s is pending in several environments: pass --env", code)
		}

		codes[found[0].Environment] = append(codes[found[0].Environment], code)
	}

	return codes, nil
}

// selectedCodes lists the pending machines that match --selector, asks for confirmation, and returns their codes by
// environment. If verb is "accept", it skips machines with a duplicate name.
func selectedCodes(s *session, verb string) (map[string][]string, error) {
	selector := s.selector(s.text("selector"))
	all, err := pendingMachines(s, selector)
	if err != nil {
		return nil, err
	}

	codes := map[string][]string{}
	count := 0
	for _, m := range all {
		line := output.OneLine(strings.TrimSpace(fmt.Sprintf("%s  %s/%s  %s", m.Code, m.Environment, m.Name, m.Address)))
		if m.Duplicate != "" && verb == "accept" {
			s.warn("skipped, because %s: %s", m.Duplicate, line)
			continue
		}

		s.note("  %s", line)
		codes[m.Environment] = append(codes[m.Environment], m.Code)
		count++
	}

	if count == 0 {
		return nil, model.Errorf(model.NotFound, "there is no pending machine to %s that matches %s", verb, selector)
	}

	if s.on("dry-run") {
		return codes, nil
	}

	return codes, s.confirm("yes", fmt.Sprintf("This will %s %s. Check their codes, because a machine can "+
		"claim any name.", verb, model.Quantity(count, "machine")))
}

// decisionFunc accepts or rejects up to spec.MaxCodes machines of one environment.
type decisionFunc func(org, env string, codes []string) (spec.Decisions, error)

// decideOnMachines accepts or rejects machines that asked to join without a token by calling send, and prints the
// outcome for each. codes holds the machines' codes by environment. done is the verb for the messages, in the past
// tense.
func decideOnMachines(s *session, done string, codes map[string][]string, send decisionFunc) error {
	org, err := s.organization()
	if err != nil {
		return err
	}

	// A dry run and its plan ID cover only one request, so all codes must fit in one.
	total := len(slices.Concat(slices.Collect(maps.Values(codes))...))
	usesPlan := s.on("dry-run") || s.peek("plan") != ""
	if usesPlan && (len(codes) > 1 || total > spec.MaxCodes) {
		return usagef("a dry run can show at most %d machines, all from one environment: select "+
			"fewer machines", spec.MaxCodes)
	}

	var all []spec.Decision
	for _, env := range slices.Sorted(maps.Keys(codes)) {
		for chunk := range slices.Chunk(codes[env], spec.MaxCodes) {
			out, err := send(org, env, chunk)
			if err != nil {
				return err
			}

			all = append(all, out.Machines...)
			noteDecisions(s, org, env, done, out.Machines)
		}
	}

	if s.out.Format == output.Table {
		s.note("%s will be notified within a minute", model.Quantity(len(all), "machine"))
		return nil
	}

	return s.printList(output.Documents(all), output.Columns("CODE", "code", "HOST", "host"))
}

func noteDecisions(s *session, org, env, done string, machines []spec.Decision) {
	for _, m := range machines {
		name := m.Code
		if m.Host != "" {
			name += " as host " + m.Host
		}

		s.note("%s", output.OneLine(fmt.Sprintf("%s: %s machine %s in environment %s", org, done, name, env)))
	}
}

func acceptMachines(s *session) error {
	observe := s.on("observe")
	host := s.text("host")
	if host != "" && len(s.args) != 1 {
		return usagef("--host works for only one machine: specify exactly one code")
	}

	codes, err := chosenCodes(s, "accept")
	if err != nil {
		return err
	}

	return decideOnMachines(s, "accepted", codes, func(org, env string, codes []string) (spec.Decisions, error) {
		return s.cl.AcceptMachines(s.ctx, org, env, spec.AcceptRequest{Codes: codes, Host: host, Observe: observe})
	})
}

func rejectMachines(s *session) error {
	reject := func(org, env string, codes []string) (spec.Decisions, error) {
		return s.cl.RejectMachines(s.ctx, org, env, spec.RejectRequest{Codes: codes, Undo: s.on("undo")})
	}

	if !s.on("undo") {
		codes, err := chosenCodes(s, "reject")
		if err != nil {
			return err
		}

		return decideOnMachines(s, "rejected", codes, reject)
	}

	if len(s.args) == 0 || s.cmd.Flags().Changed("selector") {
		return usagef("--undo needs the codes of rejected machines: muster agent discovery -o yaml lists them")
	}

	env, err := s.environment("")
	if err != nil {
		return err
	}

	return decideOnMachines(s, "undid the rejection of", map[string][]string{env: s.args}, reject)
}
