package cli

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/selector"
)

// selectorArgument is the argument of commands that take a selector without --selector.
const selectorArgument = "[SELECTOR...]"

// fleetPage is how many items one request asks for.
const fleetPage = "10000"

// selectorFlag adds --selector, and --env, which narrows the selector.
func selectorFlag(f *pflag.FlagSet) {
	f.VarP(new(queryValue), "selector", "l", "hosts to select, like 'role:web tier=front': see muster help selectors")
	pathFlag(f, "env")
}

// queryValue is the value of --selector. If the flag is repeated, hosts must match all its selectors.
type queryValue string

// Set adds a selector.
func (v *queryValue) Set(text string) error {
	if *v != "" {
		text = bothSelectors(string(*v), text)
	}

	*v = queryValue(text)
	return nil
}

// String returns the selector.
func (v *queryValue) String() string { return string(*v) }

// Type names the value in the help.
func (*queryValue) Type() string { return "string" }

// selectionFlags adds the flags of a command that acts on the hosts of a selector.
func selectionFlags(f *pflag.FlagSet) {
	selectorFlag(f)
	f.BoolP("yes", "y", false, "do not ask, even if the selector has bare words")
}

// selector narrows the selector text to the environment in --env.
func (s *session) selector(text string) string {
	if env := s.text("env"); env != "" {
		return bothSelectors(text, model.Term("env", env))
	}

	return text
}

// bothSelectors returns a selector for the hosts that match both a and b. If one of them is invalid, it returns that
// one unchanged, so that the server reports the error.
func bothSelectors(a, b string) string {
	parts := []string{a, b}
	for i, text := range parts {
		tree, err := selector.Parse(text)
		if err != nil {
			return text
		}

		if _, isOr := tree.(selector.Or); isOr {
			parts[i] = "(" + text + ")"
		}
	}

	return strings.TrimSpace(strings.Join(parts, " "))
}

// givenSelector returns the selector in the arguments, --selector and --env.
func (s *session) givenSelector() string {
	return s.selector(bothSelectors(strings.Join(s.args, " "), s.text("selector")))
}

// hostSelector returns the selector of the host in the first argument, or without arguments the selector in --selector
// and --env.
func (s *session) hostSelector() (string, error) {
	if len(s.args) == 0 {
		return s.selector(s.text("selector")), nil
	}

	name, err := s.findHost(s.args[0])
	if err != nil {
		return "", err
	}

	show := client.Op{Name: "hosts.show"}
	if err := s.fill(&show, []string{name.Environment, name.Host}); err != nil {
		return "", err
	}

	var host model.Host
	err = s.cl.Call(s.ctx, show, &host)
	return model.Term("id", host.UUID), err
}

// fleetOperation returns an operation for an organization-wide route, with query as its host selector.
func (s *session) fleetOperation(route, query string) (client.Op, error) {
	op := client.Op{Name: route}
	if err := s.fill(&op, nil); err != nil {
		return op, err
	}

	op.Query.Set("q", query)
	return op, nil
}

// selectedHosts returns the hosts that a selector matches, and prints the server's warnings. It reads all pages, unless
// the user passed --limit.
func (s *session) selectedHosts(query string) (spec.HostList, error) {
	op, err := s.fleetOperation("fleet.hosts.list", query)
	if err != nil {
		return spec.HostList{}, err
	}

	limited := op.Query.Has("limit")
	op.Query.Set("limit", cmp.Or(op.Query.Get("limit"), fleetPage))
	hosts := []model.HostSummary{}
	for {
		var page spec.HostList
		if err := s.cl.Call(s.ctx, op, &page); err != nil {
			return page, err
		}

		hosts = append(hosts, page.Items...)
		if page.Cursor == "" || limited {
			s.noteWarnings(page.Warnings)
			page.Items = hosts
			page.Count = len(hosts)
			return page, nil
		}

		op.Query.Set("cursor", page.Cursor)
	}
}

func (s *session) noteWarnings(warnings []string) {
	for _, warning := range warnings {
		if strings.Contains(warning, "emergency") { // this warning shows that --emergency had an effect
			s.text("emergency")
		}

		s.note("warning: %s", oneLine(warning))
	}
}

// confirmedSelector returns the selector in --selector for an action, or an error if no host matches. If the selector
// has bare words, which match loosely, or the action is irreversible, it lists the hosts and asks for confirmation,
// unless --yes or --dry-run is set. It then returns a selector of their IDs, so that the action affects exactly the
// hosts that the user saw.
func (s *session) confirmedSelector(action string, irreversible bool) (string, error) {
	query := s.selector(s.text("selector"))
	list, err := s.selectedHosts(query)
	switch {
	case err != nil:
		return "", err
	case list.Total == 0:
		return "", model.Errorf(model.NotFound, "no host matches %s", query)
	case (!list.BareWords && !irreversible) || s.on("yes") || s.on("dry-run"):
		return query, nil
	}

	ids := make([]string, len(list.Items))
	for i, h := range list.Items {
		ids[i] = h.UUID
		s.note("  %s", oneLine(strings.TrimSpace(h.Environment+"/"+h.Name+"  "+h.Address)))
	}

	why := "a bare word or an exclusion may select more than you mean"
	if len(list.Warnings) > 0 {
		why = "the selector may match other hosts than you mean: see the warnings"
	}

	if !list.BareWords {
		why = "this cannot be undone"
	}

	question := fmt.Sprintf("%s: %s. These are %d of %d hosts.", action, why, list.Total, list.All)
	return model.Term("id", ids...), s.confirm("yes", question)
}

// completeSelector completes the last term of a selector.
func completeSelector(env func(string) string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		texts, directive := completeFrom(cmd, args, env, typed, func(s *session) []string {
			op, err := s.fleetOperation("fleet.suggest", typed)
			if err != nil {
				return nil
			}

			terms := s.names(op, "value")
			for i := range terms {
				terms[i] = typed[:strings.LastIndexByte(typed, ' ')+1] + terms[i]
			}

			return terms
		})

		return texts, directive | cobra.ShellCompDirectiveNoSpace
	}
}

// selectorTopic returns the page "muster help selectors".
func selectorTopic() *cobra.Command {
	return &cobra.Command{
		Use:   "selectors",
		Short: "How to select hosts",
		Long: `A selector is a list of terms. A host must match all of them:

  web*                     a pattern of the name; * alone is all hosts
  web                      a bare word: part of the name, address or id. Actions then ask, or need --yes
  state:drifted            failed, drifted, updating, offline, not-applied, in-sync, no-agent, not-provisioned;
                           also ready, error, defined, provisioning
  env:prod app:web         likewise name, id, os, platform, distribution, hostgroup, reason
  address:10.1.0.0/16      an address, a pattern or a network
  agent:offline            online, offline, none; agent.version<1.4
  drift:site.conf          a resource that has drifted; drift:* is any
  updates:security         security, any, none, unknown; reboot:required
  tier=web                 a label; short for label.tier:web. label:tier is any value
  setting.port:8443        the effective value for an application of the host; never a secret
  fact.os:debian           fact.cpus>=8
  package:nginx            package.openssl<3.0.15 compares as dpkg or rpm does; setting.python<v3.9 compares versions
  document.facter.a.b:x    a value in the response to an inventory command; document:facter is any response
  role:shop                a role: see muster role

-TERM excludes. key:a,b takes either value. Combine terms with or and parentheses. Put values with spaces in double
quotes. Braces hold an expression with arithmetic, regular expressions, or two keys. docs/reference/hosts.md has the
details.

A selector covers the whole organization, unless you pass --env.`,
		Example: `  muster host list 'app:web env:prod -state:ready'
  muster host list 'package.openssl<3.0.15'
  muster host list '(app:web or label.tier:web) {setting.workers > fact.cpus * 2}'`,
	}
}
