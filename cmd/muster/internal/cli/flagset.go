package cli

import (
	"cmp"
	"net/url"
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

// Annotations of flags.
const (
	flagOfVariant = "variant" // the flag only selects a variant, and only if it is true
	flagOwners    = "owners"  // the flags that select the variants that take this flag
)

// Headings of flags in the help.
const (
	ownSection     = "Flags"
	rolloutSection = "Rollout flags"
	globalSection  = "Global flags"
)

// annotate sets an annotation on flags, which must exist.
func annotate(f *pflag.FlagSet, key, value string, names ...string) {
	for _, name := range names {
		if err := f.SetAnnotation(name, key, []string{value}); err != nil {
			panic(err) // every test builds all commands
		}
	}
}

// globalFlags returns the flags that all client commands take.
func globalFlags() *pflag.FlagSet {
	f := pflag.NewFlagSet("", pflag.ContinueOnError)
	f.String("server", "", "`URL` of the server, or of several nodes separated by commas ($MUSTER_SERVER)")
	f.String("context", "", "use the stored login with this `NAME` instead of the current one")
	f.String("org", "", "`NAME` of the organization (default: from muster.yaml, $MUSTER_ORG or the context)")
	f.StringP("output", "o", output.Table, "`FORMAT`: table, wide, csv, json, yaml, name or jsonpath=EXPRESSION")
	f.Bool("quiet", false, "print only results, warnings and errors")
	f.Bool("debug", false, "print each API request to standard error")
	annotate(f, namesKind, "org", "org")

	// Most people log in instead, so only "muster help variables" describes these.
	f.String("user", "", "user name ($MUSTER_USER)")
	f.String("password-file", "", "file with the password ($MUSTER_PASSWORD_FILE)")
	f.String("api-key-file", "", "file with the token of an API key ($MUSTER_API_KEY_FILE)")
	for _, name := range []string{"user", "password-file", "api-key-file"} {
		f.Lookup(name).Hidden = true
	}

	f.VisitAll(func(flag *pflag.Flag) { annotate(f, syntax.FlagSection, globalSection, flag.Name) })
	return f
}

// allFlags returns the flags of the command and of all its variants.
func (c command) allFlags() *pflag.FlagSet {
	all := c.ownFlags()
	if len(c.variants) == 0 {
		return all
	}

	all.VisitAll(func(f *pflag.Flag) { _ = all.SetAnnotation(f.Name, flagOwners, []string{}) })
	for _, variant := range c.allVariants() {
		variant.ownFlags().VisitAll(func(f *pflag.Flag) {
			if all.Lookup(f.Name) == nil {
				all.AddFlag(f)
			}

			owners := all.Lookup(f.Name).Annotations[flagOwners]
			_ = all.SetAnnotation(f.Name, flagOwners, append(owners, variant.when)) // the flag is there
		})
	}

	return all
}

// ownFlags returns the flags that have an effect on the command, without the flags of its variants.
func (c command) ownFlags() *pflag.FlagSet {
	f := pflag.NewFlagSet("", pflag.ContinueOnError)
	if c.flags != nil {
		c.flags(f)
	}

	c.addScopeFlags(f)
	if c.when != "" && f.Lookup(c.when) == nil {
		f.Bool(c.when, false, c.short)
		annotate(f, flagOfVariant, "", c.when)
	}

	route := routeNamed(c.route, "")
	if c.secrets || (c.route != "" && route.MasksSecrets()) {
		showSecretsFlag(f)
	}

	action, _ := c.selectionAction()
	if action != "" {
		selectionFlags(f)
	}

	if (action != "" || c.waits == waitsForAll) && f.Lookup("batch") == nil {
		waveFlags(f)
	}

	if c.mayAsk() && f.Lookup("yes") == nil {
		f.BoolP("yes", "y", false, "do not ask for confirmation")
	}

	c.addWaitFlags(f, action != "")
	c.addWriteFlags(f, route)
	return f
}

// addScopeFlags adds a flag for each path parameter that no argument supplies.
func (c command) addScopeFlags(f *pflag.FlagSet) {
	for _, param := range c.in {
		pathFlag(f, param)
	}

	path := placeholders(c.route)
	for _, param := range path[:min(max(len(path)-len(syntax.Arguments(c.use))+c.extra, 0), len(path))] {
		if param == "org" || f.Lookup(syntax.KindOfParam(param).Flag) != nil {
			continue
		}

		pathFlag(f, param)
	}

	if c.takesHost() && f.Lookup("host") == nil {
		pathFlag(f, "env")
		pathFlag(f, "host")
		f.Lookup("host").Hidden = true
	}
}

// pathFlag adds the flag for a path parameter, unless the command has defined it with its own help.
func pathFlag(f *pflag.FlagSet, param string) {
	k := syntax.KindOfParam(param)
	switch {
	case f.Lookup(k.Flag) != nil:
	case param == "host":
		f.String(k.Flag, "", "`NAME` of the host, or ENVIRONMENT/HOST if the name is not unique")
	default:
		f.String(k.Flag, "", "`NAME` of the "+k.Name)
	}

	annotate(f, namesKind, param, k.Flag)
}

// addWaitFlags adds the flags that control waiting. Every action on many hosts waits for its rollout.
func (c command) addWaitFlags(f *pflag.FlagSet, hasAction bool) {
	switch {
	case c.waits == waitsOnRequest:
		f.Bool("follow", false, "keep showing the progress until the work finishes or stops")
	case c.waits != waitsNot || hasAction:
		f.Bool("detach", false, "return immediately instead of waiting for the hosts")
	default:
		return
	}

	f.Duration("timeout", cmp.Or(c.timeout, defaultTimeout),
		"stop waiting after this `DURATION`; the work continues on the server")
}

// addWriteFlags adds the flags that preview, schedule or force a change, as far as the route supports them.
func (c command) addWriteFlags(f *pflag.FlagSet, route spec.Route) {
	if c.access != asUser || (!c.writes && (c.route == "" || route.Method == spec.GET)) {
		return
	}

	params := route.Params()
	supports := func(name string) bool {
		return c.writes || slices.ContainsFunc(params, func(p spec.Param) bool { return p.Name == name })
	}

	f.Bool("dry-run", false, "show what would change on each host, without changing anything")
	if supports(spec.ParamPlan) {
		f.String("plan", "", "proceed only if the plan still matches the one that --dry-run printed with this `ID`")
		annotate(f, syntax.FlagSection, rolloutSection, "plan")
	}

	if supports(spec.ParamEmergency) {
		schedulingFlags(f)
	}
}

// flagOfWrites marks the --at flag that schedules a request. Some read-only commands have an unrelated --at flag.
const flagOfWrites = "writes"

// schedulingFlags adds --at, which schedules a request for later, and --emergency, which bypasses the gates of
// environments.
func schedulingFlags(f *pflag.FlagSet) {
	f.String(spec.ParamEmergency, "",
		"bypass approvals and all other gates for this `REASON`; only administrators can, and it is audited and "+
			"sends a notification")
	annotate(f, syntax.FlagSection, rolloutSection, spec.ParamEmergency)

	// For a workflow, --at is the time of its run.
	if f.Lookup(spec.ParamAt) != nil {
		return
	}

	f.String(spec.ParamAt, "",
		"schedule the change for this `TIME` in the next 7 days, such as 22:30, 'sat 02:00' or '2026-01-31 02:00'")
	annotate(f, flagOfWrites, "", spec.ParamAt)
	annotate(f, syntax.FlagSection, rolloutSection, spec.ParamAt)
}

// writeParameters returns the query parameters that accompany every modifying request of the command: waves,
// --emergency and --at. A time without a zone is local time.
func (s *session) writeParameters() (url.Values, error) {
	query := s.waves()
	if reason := s.peek(spec.ParamEmergency); reason != "" {
		query.Set(spec.ParamEmergency, reason)
	}

	if text := s.peek(spec.ParamAt); text != "" && s.cmd.Flags().Lookup(spec.ParamAt).Annotations[flagOfWrites] != nil {
		at, err := model.ParseAt(text, time.Now(), time.Local)
		if err != nil {
			return nil, usagef("--%s", err)
		}

		query.Set(spec.ParamAt, at.Format(time.RFC3339))
	}

	return query, nil
}

// waveFlags adds the flags that make a change reach its hosts in waves.
func waveFlags(f *pflag.FlagSet) {
	limitFlags(f)
	f.String("canary", "", "change this `HOST` first, and stop the rollout if it fails")
	f.String("check", "",
		"health check: a shell `COMMAND` to run on each host after the change; it is retried for up to 5 minutes")
	f.String("soak", "",
		"watch each host for this `DURATION` after its health check, such as 10m, and then check it again")
	annotate(f, syntax.FlagSection, rolloutSection, waveFlagNames()...)
}

// waveFlagNames returns the names of the flags of waveFlags.
func waveFlagNames() []string { return []string{"batch", "max-failures", "canary", "check", "soak"} }

func limitFlags(f *pflag.FlagSet) {
	f.String("batch", "", "change the hosts in waves of this `SIZE`, such as 5, 10% or all (default: the waves of the "+
		"environment or organization, or else all)")
	f.Int("max-failures", 1, "stop starting new waves when this `NUMBER` of hosts has failed")
}

// waves returns the parameters of the wave flags that were passed, unless the command stores them in an object.
func (s *session) waves() url.Values {
	query := url.Values{}
	for _, name := range waveFlagNames() {
		if f := s.cmd.Flags().Lookup(name); f != nil && f.Changed && f.Annotations[flagOfBody] == nil {
			query.Set(strings.ReplaceAll(name, "-", "_"), s.text(name))
		}
	}

	return query
}

// fileFlag returns a function that adds the flag for a document.
func fileFlag(help string) func(f *pflag.FlagSet) {
	return func(f *pflag.FlagSet) { f.StringP("file", "f", "", help) }
}

// limitFlag adds --limit, which requestNewest reads.
func limitFlag(f *pflag.FlagSet) {
	f.Int("limit", 50, "maximum `NUMBER` of entries to list, up to 1000")
}

// requestNewest requests as many records as --limit says, newest first.
func requestNewest(s *session, op *client.Op) error {
	limit, err := s.cmd.Flags().GetInt("limit")
	if err == nil && (limit < 1 || limit > 1000) {
		err = usagef("--limit %d is out of range: specify a number from 1 to 1000", limit)
	}

	op.Query.Set("order", "newest")
	op.Query.Set("limit", s.text("limit"))
	return err
}
