package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/suggest"
)

// command declares a client command. Most commands call one route of the API: arguments and flags fill in the path,
// flags named like a query parameter are sent as that parameter, and the response is printed.
type command struct {
	use, short, long, example string // use has the arguments in capitals, optional ones in brackets

	route string
	level func(s *session) (string, error) // for a route with several levels: returns the level from the flags
	// extra is the number of trailing arguments that are not path parameters. It is negative if run supplies some.
	extra int
	// request, if set, completes the operation before it is sent, usually by adding the body.
	request func(s *session, op *client.Op) error
	// columns selects the fields of the response to print. If it is nil, nothing is printed.
	columns []output.Column
	list    bool                                 // the response is a list
	raw     bool                                 // print the response unchanged
	forms   []string                             // values of -o that it takes besides the common ones
	send    func(s *session, op client.Op) error // calls the route, if printing the response is not enough
	verb    string                               // what the confirmation says was done, if that is not the command's name

	run     func(s *session) error      // instead of calling the route
	finish  func(s *session, err error) // receives the result of the work and the wait; may be nil
	access  access
	waits   waiting
	asks    bool          // show the plan and ask first, as every command named delete does
	timeout time.Duration // default of --timeout, if not 10 minutes

	// flags adds the command's own flags. Most other flags follow from the route: see ownFlags.
	flags   func(f *pflag.FlagSet)
	in      []string // path parameters that need flags although the route doesn't have them, such as "env"
	secrets bool     // add --show-secrets although the route masks none
	writes  bool     // add --dry-run and the other flags of a change although the route changes nothing
	oneHost bool     // omit --selector although the route has an action for many hosts

	// variants are other operations of the same command, such as "machine stop --force". Each is a complete declaration,
	// except that it inherits use. The first variant whose flag was passed runs instead of the command.
	variants []command
	// when is the flag that selects a variant. Unless flags defines it, it is a Boolean flag with short as its help.
	when string

	sub     []command
	aliases []string // other names that work but are not listed
	plural  string   // an alias that runs the subcommand "list" when it stands alone
}

// access says how a command authenticates to the API.
type access int

const (
	asUser  access = iota // credentials
	asGuest               // no credentials
	offline               // no API
)

// waiting says what a command waits for, unless --detach is set.
type waiting int

const (
	waitsNot        waiting = iota
	waitsForHost            // like waitsForAll, but it changes one host, so it has no waves
	waitsForAll             // all changes that its writes cause
	waitsForRollout         // the rollout that it controls
	waitsItself             // run does it
	waitsOnRequest          // run does it, but only with --follow
)

// build converts the declaration into a cobra command with its subcommands, but without flags. env looks up
// environment variables.
func (c command) build(env func(string) string) *cobra.Command {
	cmd := &cobra.Command{
		Use:     c.use,
		Short:   c.short,
		Long:    c.long,
		Example: c.example,
		Aliases: slices.Clone(c.aliases),
	}

	if c.plural != "" {
		cmd.Aliases = append(cmd.Aliases, c.plural)
		cmd.Annotations = map[string]string{suggest.PluralAnnotation: c.plural}
	}

	for _, sub := range c.sub {
		cmd.AddCommand(sub.build(env))
	}

	if len(c.sub) > 0 {
		suggest.AddVerbAliases(cmd)
		cmd.Args = refuseUnknownCommand
		cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
		return cmd
	}

	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		return c.complete(env)(cmd, args, prefix)
	}
	cmd.Args = func(cmd *cobra.Command, args []string) error { return c.variantFor(cmd).checkUsage(cmd, args) }
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return c.variantFor(cmd).execute(newSession(cmd, args, env))
	}

	return cmd
}

// addFlags adds the flags of the declaration and its subcommands to cmd, which build has returned. If only is not nil,
// it skips all other commands. It reports whether any command has received its flags.
func (c command) addFlags(cmd, only *cobra.Command) (added bool) {
	for _, sub := range c.sub {
		built, _ := suggest.FindCommand(cmd, []string{sub.name()})
		added = sub.addFlags(built, only) || added
	}

	if len(c.sub) > 0 || (only != nil && only != cmd) {
		return added
	}

	cmd.Flags().AddFlagSet(c.allFlags())

	// Scripts pass --yes to every command that changes something, in case it asks.
	if f := cmd.Flags(); f.Lookup("dry-run") != nil && f.Lookup("yes") == nil {
		f.BoolP("yes", "y", false, "do not ask for confirmation")
		f.Lookup("yes").Hidden = true
	}

	watchFlags(cmd.Flags())
	return true
}

// or returns the command with additional variants.
func (c command) or(variants ...command) command {
	c.variants = slices.Concat(c.variants, variants)
	return c
}

// allVariants returns the command's variants, each with a usage line.
func (c command) allVariants() []command {
	variants := slices.Clone(c.variants)
	for i := range variants {
		variants[i].use = cmp.Or(variants[i].use, c.use)
	}

	return variants
}

// variantFor returns the variant that the flags of cmd select, or else c.
func (c command) variantFor(cmd *cobra.Command) command {
	for _, variant := range c.allVariants() {
		flag := cmd.Flags().Lookup(variant.when)
		if !flag.Changed {
			continue
		}

		if flag.Annotations[flagOfVariant] == nil || flag.Value.String() == "true" {
			return variant
		}
	}

	return c
}

func (c command) name() string {
	name, _, _ := strings.Cut(c.use, " ")
	return name
}

// execute runs the command: it validates the command line, connects to the API, does the work, and waits
// for the affected hosts. The client returns two outcomes as errors, and both are printed here: the plan that a dry run
// produced, and a request that the server stored to wait for approval or for a scheduled time.
func (c command) execute(s *session) error {
	s.args = c.withHostFlag(s.cmd, s.args)
	s.verb = cmp.Or(c.verb, c.name())
	s.variant = c.when
	if err := c.checkCommandLine(s); err != nil {
		return err
	}

	if err := c.openClient(s); err != nil {
		return err
	}

	err := c.takeHosts(s)
	if err != nil {
		return s.suggestHost(err)
	}

	s.isWaiting = c.isWaiting(s)
	c.beginReview(s)

	// With a selector, a command for one host runs as a rollout on all hosts that the selector matches.
	action, complete := c.selectionAction()
	hasSelector := action != "" && s.cmd.Flags().Changed("selector")
	switch {
	case hasSelector:
		err = s.onSelection(action, complete)
	case c.run != nil:
		err = c.run(s)
	default:
		err = c.call(s)
	}

	if s.cl != nil && s.cl.UsedPlan() {
		// A request was accepted with the ID in --plan. Reading the flag marks it as used, so that noteUnusedFlags does not
		// warn that it had no effect.
		s.text("plan")
	}

	if c.shouldWaitForHosts(s, hasSelector) && isSuccess(err) {
		if waitErr := s.waitForHosts(); waitErr != nil {
			err = waitErr
		}
	} else {
		s.noteRevisions()
		s.noteUnfollowed()
	}

	if isSuccess(err) {
		s.noteUnusedFlags()
		err = cmp.Or(s.unfinished, err)
	}

	// Each of these handles one kind of error and passes the others on: an unknown host gets a suggestion, and a plan or a
	// stored request is printed.
	err = s.reportStored(s.printPlan(s.suggestHost(err)))
	if c.finish != nil {
		c.finish(s, err)
	}

	return err
}

// isWaiting reports whether the command waits for the work that it starts or shows.
func (c command) isWaiting(s *session) bool {
	switch {
	case c.waits == waitsOnRequest:
		return s.on("follow")
	case s.cmd.Flags().Lookup("detach") == nil:
		return false
	}

	return !s.on("detach") && s.peek("dry-run") != "true"
}

// isSuccess reports whether a command did its work. errDifferences only selects the exit status.
func isSuccess(err error) bool { return err == nil || errors.Is(err, errDifferences) }

// checkCommandLine rejects an unknown output format, and empty or repeated values.
func (c command) checkCommandLine(s *session) error {
	if err := s.out.CheckFormat(); err != nil && !slices.Contains(c.forms, s.out.Format) {
		return usageError(err)
	}

	if err := s.checkInput(c.use); err != nil {
		return err
	}

	if !c.raw {
		s.text("output") // marks the flag as used; raw output ignores it
	}

	// Mark the flags as used that have had their effect by now, or have one only if something is printed.
	s.text(c.when)
	s.text("quiet")
	s.text("debug")
	return nil
}

// openClient sets the session's API client, unless the command is offline. The client records the rollouts that the
// command starts, so that it can wait for them.
func (c command) openClient(s *session) (err error) {
	switch c.access {
	case asUser:
		s.cl, err = s.connect()
	case asGuest:
		s.cl, err = s.newClient(client.Config{URL: s.nodes()[0]})
	}

	if err != nil {
		return err
	}

	if s.cl != nil {
		s.cl, s.rollout = s.cl.TrackRollout()
	}

	return nil
}

// shouldWaitForHosts reports whether the command ends with waitForHosts.
func (c command) shouldWaitForHosts(s *session, hasSelector bool) bool {
	switch {
	case !s.isWaiting:
		return false
	case hasSelector:
		return true
	case c.waits == waitsNot:
		return s.rollout.HasChanges() || len(s.paused) > 0
	}

	return c.waits != waitsItself && c.waits != waitsOnRequest
}

// call calls the command's route and prints the response.
func (c command) call(s *session) error {
	op, err := c.operation(s)
	if err != nil {
		return err
	}

	// These commands send several requests, which must all reach the same host even if it is renamed in between.
	followsHost := (c.waits == waitsItself && s.isWaiting) || s.peek("follow") == "true" || op.Name == "hosts.pause"
	if op.Params["host"] != "" && followsHost {
		if op.Params, err = s.cl.PinHost(s.ctx, op.Params); err != nil {
			return err
		}
	}

	return c.print(s, op)
}

// print calls the route and prints the response. If the request modified something and the output is a table, it also
// confirms on standard error what was done.
func (c command) print(s *session, op client.Op) error {
	var before editable
	if (s.out.IsTabular() || (s.isWaiting && editsHosts(op))) && s.peek("dry-run") != "true" {
		before = s.readEditable(op)
	}

	answer, err := c.printResponse(s, op)
	err = s.withApplicationLines(err)
	if op.Name == "platforms.create" || op.Name == "distributions.create" {
		s.noteWarnings(misspelledSettings(answer))
	}

	if err == nil {
		s.expectIfUnchanged(op, before)
	}

	if err == nil && strings.HasSuffix(op.Name, ".content.set") && !s.rollout.HasChanges() {
		s.expectDesiredState(op) // the same content may have failed before
	}

	needsConfirmation := err == nil && s.out.IsTabular() && !c.raw && !s.reported
	if needsConfirmation && routeNamed(op.Name, op.Level).Method != spec.GET {
		c.noteWritten(s, op, answer)
		s.noteEdits(op, before)
	}

	return err
}

// printResponse calls the route and prints the response as the command declares: through its send function, as a list,
// as one object, or unchanged. It returns the response body, which is nil in the first two cases.
func (c command) printResponse(s *session, op client.Op) (answer []byte, err error) {
	if c.send != nil {
		return nil, c.send(s, op)
	}

	if c.list {
		items, err := client.List[json.RawMessage](s.ctx, s.cl, op)
		if err != nil {
			return nil, err
		}

		if len(items) == 0 && s.out.IsTabular() && routeNamed(op.Name, op.Level).Method != spec.GET {
			return nil, nil // an empty table would be a confusing response to a modification
		}

		return nil, s.printList(items, c.columns)
	}

	// Columns without the list option mean that the response is a single object.
	if c.columns != nil && !c.raw {
		doc, err := receive[json.RawMessage](s, op)
		if err != nil {
			return nil, err
		}

		return doc, s.out.PrintOne(doc, c.columns)
	}

	if err = s.cl.Call(s.ctx, op, &answer); err == nil && c.raw {
		_, err = s.out.W.Write(answer)
	}

	return answer, err
}

// operation returns the operation for the command's route.
func (c command) operation(s *session) (op client.Op, err error) {
	if c.level != nil {
		if op.Level, err = c.level(s); err != nil {
			return op, err
		}
	}

	op.Name = c.route
	if err = s.fill(&op, c.pathArguments(s.args)); err == nil && c.request != nil {
		err = c.request(s, &op)
	}

	return op, err
}

// withFlags returns the command with additional flags.
func (c command) withFlags(more func(f *pflag.FlagSet)) command {
	own := c.flags
	c.flags = func(f *pflag.FlagSet) {
		if own != nil {
			own(f)
		}

		more(f)
	}

	return c
}
