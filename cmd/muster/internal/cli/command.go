package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// command declares a client command. Most commands call one route of the API: arguments and flags fill in the path,
// flags named like a query parameter are sent as that parameter, and the response is printed.
type command struct {
	use, short, long, example string // use has the arguments in capitals, optional ones in brackets

	route string
	level func(s *session) (string, error) // for a route with several levels: returns the level from the flags
	// extra is the number of trailing arguments that are not path parameters.
	extra int
	// request, if set, completes the operation before it is sent, usually by adding the body.
	request func(s *session, op *client.Op) error
	// columns selects the fields of the response to print. If it is nil, nothing is printed.
	columns []model.Column
	list    bool     // the response is a list
	raw     bool     // print the response unchanged
	forms   []string // values of -o that it takes besides the common ones
	// secrets adds --show-secrets. Most commands get that flag from their route instead.
	secrets bool
	send    func(s *session, op client.Op) error // calls the route, if printing the response is not enough

	run      func(s *session) error // instead of calling the route
	access   access
	waits    waiting
	waitHelp string
	timeout  time.Duration // default of --timeout, if not 10 minutes

	flags func(f *pflag.FlagSet)
	// in lists path parameters that need flags although the route doesn't have them.
	in      []string
	without []string // flags of the parent that mean nothing here, and are refused
	sub     []command
	alias   string
}

// access says how a command authenticates to the API.
type access int

const (
	asUser  access = iota // credentials
	asGuest               // no credentials
	offline               // no API
)

// waiting says what a command waits for when --wait is set.
type waiting int

const (
	waitsNot        waiting = iota
	waitsForHost            // the changes of the host in the path
	waitsForAll             // all changes that its writes cause
	waitsForRollout         // the rollout that it controls
	waitsItself             // run does it
)

// build converts the declaration into a cobra command with its subcommands. env looks up environment variables, and top
// is true for a direct child of "muster".
//
// Path parameters of a route that no argument supplies become flags. Such a flag is defined on the parent command,
// except that --organization and --environment are defined on the top command.
//
//nolint:gocognit // one independent step for each optional field of a command's declaration
func (c command) build(env func(string) string, top bool) *cobra.Command {
	cmd := &cobra.Command{Use: c.use, Short: c.short, Long: c.long, Example: c.example}
	if c.alias != "" {
		cmd.Aliases = []string{c.alias}
	}

	if c.route != "" || c.run != nil {
		cmd.RunE = func(cmd *cobra.Command, args []string) error { return c.execute(newSession(cmd, args, env)) }
		cmd.ValidArgsFunction = c.complete(env)
	}

	// A command that only groups subcommands passes its flags on to them.
	if c.flags != nil && len(c.sub) > 0 && cmd.RunE == nil {
		c.flags(cmd.PersistentFlags())
	} else if c.flags != nil {
		c.flags(cmd.Flags())
	}

	if c.waits != waitsNot {
		help := "wait until the changes that this makes on hosts are done"
		if c.waitHelp != "" {
			help = c.waitHelp
		}

		c.waitFlags(cmd.Flags(), help)
	}

	c.addRolloutFlags(cmd)

	// c.without lists flags of a parent command that mean nothing here.
	for _, name := range c.without {
		refuseFlag(cmd.PersistentFlags(), name)
	}

	for i, sub := range c.sub {
		if slices.ContainsFunc(c.sub[i+1:], func(later command) bool { return later.name() == sub.name() }) {
			continue // a later subcommand with the same name overrides this one
		}

		cmd.AddCommand(sub.build(env, false))
		for _, param := range sub.params() {
			if top || !isScopeParam(param) {
				pathFlag(cmd.PersistentFlags(), param)
			}

			if !isScopeParam(param) {
				// Mark the flag as required, so that generated examples include it. This cannot fail, because pathFlag has just
				// defined the flag.
				_ = cmd.PersistentFlags().SetAnnotation(typeOfParam(param).Command.Noun, flagNeeded, []string{})
			}
		}
	}

	// c.in lists path parameters, such as "org", that need a flag although no route of the command has them.
	for _, param := range c.in {
		if top {
			pathFlag(cmd.PersistentFlags(), param)
		}
	}

	if c.secrets || (c.route != "" && routeNamed(c.route, "").MasksSecrets()) {
		showSecretsFlag(cmd.Flags())
	}

	if top && c.access == asUser {
		connectionFlags(cmd.PersistentFlags())
	}

	watchFlags(cmd)
	return cmd
}

func (c command) waitFlags(f *pflag.FlagSet, help string) {
	f.Bool("wait", false, help)
	f.Duration("timeout", cmp.Or(c.timeout, 10*time.Minute), "how long to wait")
}

func (c command) name() string {
	name, _, _ := strings.Cut(c.use, " ")
	return name
}

// params returns the path parameters that flags must supply for this command, plus the organization and environment if
// a subcommand needs them.
func (c command) params() []string {
	var all []string
	if c.route != "" {
		path := placeholders(c.route)
		all = append(all, path[:max(len(path)-len(argumentsOf(c.use))+c.extra, 0)]...)
	}

	for _, sub := range c.sub {
		for _, param := range sub.params() {
			if isScopeParam(param) {
				all = append(all, param)
			}
		}
	}

	return append(all, c.in...)
}

// isScopeParam reports whether a path parameter is the organization or the environment, which most commands need.
func isScopeParam(param string) bool { return param == "org" || param == "env" }

// flagOfBody is the annotation of a flag that goes into the request body, so that fill does not send it as the query
// parameter of the same name.
const flagOfBody = "body"

// flagNeeded is the annotation of a required flag, for which there is no variable and no default in the login.
const flagNeeded = "needed"

// pathFlag adds the flag for a path parameter.
func pathFlag(f *pflag.FlagSet, param string) {
	t := typeOfParam(param)
	name := t.Command.Noun
	switch {
	case f.Lookup(name) != nil: // it has a specific help text
	case param == "org":
		f.StringP(name, "O", "", "organization ($MUSTER_ORGANIZATION)")
	case param == "env":
		f.StringP(name, "E", "", "environment ($MUSTER_ENVIRONMENT)")
	case param == "host":
		f.String(name, "", hostFlagHelp)
	default:
		f.String(name, "", name+" that is meant")
	}

	_ = f.SetAnnotation(name, namesType, []string{t.Name}) // the flag is there
}

// refuseFlag shadows an inherited flag with a hidden one that rejects every value.
func refuseFlag(f *pflag.FlagSet, name string) {
	short := map[string]string{"environment": "E"}[name]
	f.VarPF(refusedValue{}, name, short, "").Hidden = true
}

// refusedValue is the value of a flag that a command does not take.
type refusedValue struct{}

// Set implements pflag.Value.
func (refusedValue) Set(string) error { return errors.New("this command does not take it") }

// String implements pflag.Value.
func (refusedValue) String() string { return "" }

// Type implements pflag.Value.
func (refusedValue) Type() string { return "string" }

// execute runs the command: it validates the command line, connects to the API, does the work, and with --wait waits
// for the affected hosts. The client returns two outcomes as errors, and both are printed here: the plan that a dry run
// produced, and a request that the server stored to wait for approval or for a scheduled time.
func (c command) execute(s *session) error {
	if err := c.checkCommandLine(s); err != nil {
		return err
	}

	host, err := c.takeHost(s)
	if err != nil {
		return err
	}

	if err := c.openClient(s); err != nil {
		return err
	}

	// With -q, a command for one host runs as a rollout on all hosts that the selector matches.
	action, complete := c.selectionAction()
	hasSelector := action != "" && s.cmd.Flags().Changed("query")
	switch {
	case hasSelector:
		err = s.onSelection(action, complete)
	case c.run != nil:
		err = c.run(s)
	default:
		err = c.call(s)
	}

	s.noteRevisions()
	s.noteWaves()
	if s.cl != nil && s.cl.UsedPlan() {
		// A request was accepted with the ID in --plan. Reading the flag marks it as used, so that noteUnusedFlags does not
		// warn that it had no effect.
		s.text("plan")
	}

	if c.shouldWaitForRollout(s, hasSelector) && isSuccess(err) {
		if waitErr := s.waitForAllHosts(); waitErr != nil {
			err = waitErr
		}

		s.noteRelease()
	}

	if isSuccess(err) {
		s.noteUnusedFlags()
	}

	// Each of these handles one kind of error and passes the others on: an unknown host gets a suggestion, and a plan or a
	// stored request is printed.
	return s.reportStored(s.printPlan(s.suggestHost(host, err)))
}

// isSuccess reports whether a command did its work. errDifferences only selects the exit status.
func isSuccess(err error) bool { return err == nil || errors.Is(err, errDifferences) }

// checkCommandLine rejects an unknown output format, empty or repeated values, and a dry run of an offline command.
func (c command) checkCommandLine(s *session) error {
	if err := s.checkForm(); err != nil && !slices.Contains(c.forms, s.form) {
		return err
	}

	if err := s.checkInput(); err != nil {
		return err
	}

	if !c.raw {
		s.text("output") // marks the flag as used; raw output ignores it
	}

	if c.access == offline {
		return s.refuseDryRun()
	}

	return nil
}

// openClient sets the session's API client, unless the command is offline. The client records the rollouts that the
// command starts, so that --wait can follow them.
func (c command) openClient(s *session) (err error) {
	switch c.access {
	case asUser:
		s.cl, err = s.connect()
	case asGuest:
		s.cl, err = newClient(client.Config{URL: s.value("api")})
	}

	if err != nil {
		return err
	}

	if s.cl != nil {
		s.cl, s.rollout = s.cl.TrackRollout()
	}

	return nil
}

// shouldWaitForRollout reports whether --wait was passed and applies to the command's rollout.
func (c command) shouldWaitForRollout(s *session, hasSelector bool) bool {
	// A health check or a soak runs after the host's change, and only the rollout has its result. In a rollout with
	// waves, the host may not even have a change before its turn.
	checked := c.waits == waitsForHost && (len(s.waves()) > 0 || len(s.rollout.InWaves()) > 0)
	usesRollout := hasSelector || checked || c.waits == waitsForAll || c.waits == waitsForRollout
	return usesRollout && s.on("wait")
}

// waitForAllHosts waits for the command's rollouts, then for the hosts of its expectation, and then for the readers of
// their host lists.
func (s *session) waitForAllHosts() error {
	if err := s.waitForRollout(); err != nil {
		return err
	}

	// This comes second, because the command's own rollout may correct the earlier ones.
	if err := s.waitForSite(); err != nil {
		return err
	}

	if err := s.waitForExpected(); err != nil {
		return err
	}

	return s.waitForHostLists()
}

// call calls the command's route and prints the response. If the command changes one host and --wait is set, it then
// waits for the changes that were queued on that host after the call started.
func (c command) call(s *session) error {
	op, err := c.operation(s)
	if err != nil {
		return err
	}

	// These commands send several requests, which must all reach the same host even if it is renamed in between.
	if op.Params["host"] != "" && (s.peek("wait") == "true" || s.peek("follow") == "true" || op.Name == "hosts.pause") {
		if op.Params, err = s.cl.PinHost(s.ctx, op.Params); err != nil {
			return err
		}
	}

	follow := c.waits == waitsForHost && s.on("wait")
	lastChange := 0
	if follow {
		if lastChange, err = s.cl.LastChange(s.ctx, op.Params); err != nil {
			return err
		}
	}

	if err := c.print(s, op); err != nil || !follow {
		return err
	}

	// If the command's own rollout gives the host a turn, shouldWaitForRollout covers it.
	return s.waitForHost(s.cl.WaitQueuedChanges, op.Params, lastChange)
}

// print calls the route and prints the response. If the request modified something and the output is a table, it also
// confirms on standard error what was done.
func (c command) print(s *session, op client.Op) error {
	answer, err := c.printResponse(s, op)
	if op.Name == "platforms.create" || op.Name == "distributions.create" {
		s.noteWarnings(misspelledSettings(answer))
	}

	if err == nil && strings.HasSuffix(op.Name, ".content.set") && !s.rollout.HasChanges() {
		s.expectDesiredState(op) // the same content may have failed before
	}

	if op.Name == "jobs.run" {
		s.noteSkippedJob(answer)
	}

	needsConfirmation := err == nil && s.tabular() && !c.raw && !s.reported
	if needsConfirmation && routeNamed(op.Name, op.Level).Method != spec.GET {
		c.noteWritten(s, op, answer)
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

		if len(items) == 0 && s.tabular() && routeNamed(op.Name, op.Level).Method != spec.GET {
			return nil, nil // an empty table would be a confusing response to a modification
		}

		return nil, s.printList(items, c.columns)
	}

	// Columns without the list option mean that the response is a single object.
	if c.columns != nil && !c.raw {
		var doc json.RawMessage
		if err := s.cl.Call(s.ctx, op, &doc); err != nil {
			return nil, err
		}

		return doc, s.printOne(doc, c.columns)
	}

	if err = s.cl.Call(s.ctx, op, &answer); err == nil && c.raw {
		_, err = s.w.Write(answer)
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
	if err = s.fill(&op, s.args[:max(len(s.args)-c.extra, 0)]); err == nil && c.request != nil {
		err = c.request(s, &op)
	}

	return op, err
}

// fill sets the path and query parameters of an operation from the command line. args supplies the last path
// parameters, and flags or defaults supply the others. Each flag that the user passed is sent as the query parameter of
// the same name, if the route has one. Secrets are masked unless --show-secrets is set.
func (s *session) fill(op *client.Op, args []string) error {
	route := routeNamed(op.Name, op.Level)

	// Some operations have one route for each level, such as organization, environment and host. This one has none for the
	// level that the flags select.
	if route.Name == "" {
		return usagef("this is not available for a single %s: omit --%s", op.Level, op.Level)
	}

	op.Name = route.Name
	op.Level = route.Level
	op.Params = map[string]string{}
	op.Query = url.Values{}
	path := placeholdersOf(route.Pattern)
	for i, param := range path {
		if argIndex := i - len(path) + len(args); argIndex >= 0 {
			op.Params[param] = args[argIndex]
		} else if err := s.named(param, op.Params); err != nil {
			return err
		}
	}

	for _, p := range route.Query {
		// The trigger_* parameters control whether the application's handlers run after a change.
		if strings.HasPrefix(p.Name, "trigger_") && s.on("no-handlers") {
			op.Query.Set(p.Name, "false")
		}
	}

	// Let the server copy an application from Muster's built-in library if the organization does not have it yet.
	if route.HasQuery("library") {
		op.Query.Set("library", "true")
	}

	if route.MasksSecrets() && !s.on("show-secrets") {
		op.Query.Set("obfuscate", "true")
	}

	s.visitPassedFlags(func(f *pflag.Flag) {
		if name := strings.ReplaceAll(f.Name, "-", "_"); route.HasQuery(name) && f.Annotations[flagOfBody] == nil {
			op.Query.Set(name, f.Value.String())
		}
	})

	return nil
}

// named sets params[param] from the flag for that path parameter. An organization or environment may also come from an
// environment variable or from the stored login. It returns a usage error if there is no value.
func (s *session) named(param string, params map[string]string) error {
	noun := typeOfParam(param).Command.Noun
	name := s.text(noun)
	more := ""
	switch param {
	case "org":
		name = s.organization()
		more = ", set MUSTER_ORGANIZATION, or keep one with muster context set"
	case "env":
		name = s.environment(params["org"])
		more = ", set MUSTER_ENVIRONMENT, or keep one with muster context set"
	}

	if name == "" {
		return usagef("which %s? pass --%s%s", noun, noun, more)
	}

	params[param] = name
	return nil
}

// routes is the route table, created once.
var routes = sync.OnceValue(spec.Routes)

// routeNamed returns the route of an operation at a level, which is the type of object that it applies to, such as
// "host". At some levels the route's name has a prefix, as in host.groups.list and hostgroups.settings.list. It returns
// the zero Route if there is none.
func routeNamed(name, level string) spec.Route {
	var otherNames []string
	if level != "" {
		t, _ := model.TypeNamed(level)
		otherNames = []string{level + "." + name, t.Route + "." + name}
	}

	all := routes()
	for i := range all { // a route is large, so it is not copied
		r := &all[i]
		if r.Name == name && isAtLevel(r, level) {
			return *r
		}

		if r.Level == "" && slices.Contains(otherNames, r.Name) {
			return *r
		}
	}

	return spec.Route{}
}

func placeholders(route string) []string { return placeholdersOf(routeNamed(route, "").Pattern) }

var placeholderPattern = regexp.MustCompile(`\{(\w+)`)

// placeholdersOf returns the names of the path parameters in a pattern.
func placeholdersOf(pattern string) (all []string) {
	for _, m := range placeholderPattern.FindAllStringSubmatch(pattern, -1) {
		all = append(all, m[1])
	}

	return all
}

// argumentsOf returns the arguments in a usage line.
func argumentsOf(use string) (words []string) {
	for _, w := range strings.Fields(use)[1:] {
		w = strings.Trim(w, "[]")
		if w != strings.ToUpper(w) || strings.HasPrefix(w, "-") {
			break
		}

		words = append(words, w)
	}

	return words
}

// checkArguments installs a check of the number of arguments on cmd and its subcommands, derived from each usage line.
// Where the first argument is HOST, -q replaces it. A command that only groups subcommands prints its help, and rejects
// unknown names.
func checkArguments(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		checkArguments(sub)
	}

	if cmd.Args != nil || cmd.Name() == "help" || cmd.Name() == "completion" {
		return
	}

	helpHint := ": see " + cmd.CommandPath() + " --help"
	if !cmd.Runnable() && cmd.HasSubCommands() {
		cmd.Args = refuseUnknownCommand
		cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
		return
	}

	if q := cmd.Flags().Lookup("query"); q != nil && takesHost(cmd.Use) {
		q.Usage = "instead of HOST: " + q.Usage
	}

	words := argumentsOf(cmd.Use)
	required, _, _ := strings.Cut(cmd.Use, "[")
	minArgs := len(argumentsOf(required))
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		// Copy both, so that the adjustment for -q does not affect later calls.
		words := words
		minArgs := minArgs
		if takesHost(cmd.Use) && cmd.Flags().Changed("query") {
			words = words[1:]
			minArgs--
			if len(args) > len(words) {
				return usagef("specify HOST or -q, not both%s", helpHint)
			}
		}

		switch {
		case len(args) < minArgs:
			return usagef("%s needs %s%s", cmd.CommandPath(), strings.Join(words, " "), helpHint)
		case len(args) > len(words) && !strings.Contains(cmd.Use, "..."):
			return usagef("%s takes no argument %q%s", cmd.CommandPath(), args[len(words)], helpHint)
		}

		return nil
	}
}

// isAtLevel reports whether a route serves a level. The level "" matches any route, and a route without a level belongs
// to the organization.
func isAtLevel(r *spec.Route, level string) bool {
	return level == "" || r.Level == level || (r.Level == "" && level == "organization")
}
