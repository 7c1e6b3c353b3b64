package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/selector"
)

// fleetPage is how many items one request asks for.
const fleetPage = 10_000

// selectorFlag adds --selector, and --env, which narrows the selector.
func selectorFlag(f *pflag.FlagSet) {
	f.VarP(new(queryValue), "selector", "l",
		"select hosts with this `SELECTOR`, such as tier=web or 'role:web env:Prod'; see muster help selectors")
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
	f.BoolP("yes", "y", false, "do not ask for confirmation")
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

	org, err := s.organization()
	if err != nil {
		return "", err
	}

	host, err := s.cl.GetHost(s.ctx, org, name.Environment, name.Host, client.WithObfuscate(true))
	return model.Term("id", host.UUID), err
}

// fleetOperation returns an operation for an organization-wide route, with query as its host selector.
func (s *session) fleetOperation(route, selector string) (client.Op, error) {
	op, err := s.operation(route, nil)
	if err != nil {
		return op, err
	}

	op.Query.Set("q", selector)
	return op, nil
}

// selectedHosts returns the hosts that a selector matches, the most urgent first unless the user passed --sort.
func (s *session) selectedHosts(selector string) (spec.HostList, error) {
	op, err := s.fleetOperation("fleet.hosts.list", selector)
	if err != nil {
		return spec.HostList{}, err
	}

	if op.Query.Has("sort") || op.Query.Has("limit") {
		return readHostPages(s, op)
	}

	// In the server's default order, a host whose status changes between two pages could be skipped.
	op.Query.Set("sort", "name")
	list, err := readHostPages(s, op)
	if err != nil {
		return list, err
	}

	byUrgency := model.HostStatuses()
	slices.SortStableFunc(list.Items, func(a, b model.HostSummary) int {
		return cmp.Compare(slices.Index(byUrgency, a.Status), slices.Index(byUrgency, b.Status))
	})

	return list, nil
}

// readHostPages reads a list of hosts, and prints the server's warnings. It reads all pages, unless op has a limit.
func readHostPages(s *session, op client.Op) (spec.HostList, error) {
	limited := op.Query.Has("limit")
	op.Query.Set("limit", cmp.Or(op.Query.Get("limit"), strconv.Itoa(fleetPage)))
	hosts := []model.HostSummary{}
	for {
		page, err := receive[spec.HostList](s, op)
		if err != nil {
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
		// A request and its dry run have the same warnings.
		if _, isRepeated := s.warnings.LoadOrStore(warning, true); !isRepeated {
			s.warn("%s", output.OneLine(warning))
		}
	}
}

// matchingHosts returns the hosts that a selector matches, or an error if there are none.
func (s *session) matchingHosts(selector string) (spec.HostList, error) {
	list, err := s.selectedHosts(selector)
	if err != nil {
		return list, err
	}

	if list.Total == 0 {
		return list, model.Errorf(model.NotFound, "no host matches %s", selector)
	}

	return list, nil
}

// confirmedSelector returns the selector in --selector for a command that runs on hosts, or an error if no host
// matches. If the selector has bare words, which match loosely, it lists the hosts and asks for confirmation, unless
// --yes or --dry-run is set. It then returns a selector of their IDs, so that the command runs on exactly the hosts
// that the user saw.
func (s *session) confirmedSelector(action string) (string, error) {
	selector := s.selector(s.text("selector"))
	list, err := s.matchingHosts(selector)
	if err != nil || !list.BareWords || s.on("yes") || s.on("dry-run") {
		return selector, err
	}

	ids := make([]string, len(list.Items))
	for i, h := range list.Items {
		ids[i] = h.UUID
	}

	question := fmt.Sprintf("%s: %s. These are %d of %d hosts.", action, looseSelectorReason(list), list.Total, list.All)
	return model.Term("id", ids...), s.confirm("yes", selectionLines(list)+output.OneLine(question))
}

// selectionLines lists the selected hosts with their addresses.
func selectionLines(list spec.HostList) string {
	var b strings.Builder
	for _, h := range list.Items {
		fmt.Fprintf(&b, "  %s\n", output.OneLine(strings.TrimSpace(h.Environment+"/"+h.Name+"  "+h.Address)))
	}

	return b.String()
}

// looseSelectorReason says why a selector with bare words needs confirmation.
func looseSelectorReason(list spec.HostList) string {
	if len(list.Warnings) > 0 {
		return "the selector may match other hosts than you mean: see the warnings"
	}

	return "a bare word or an exclusion may select more than you mean"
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
		Short: "Select hosts by name, label, role, status or facts",
		Long: `A selector chooses hosts for -l, for muster host list and for roles, like a host pattern in Ansible.
It is a list of terms, and a host must match all of them:

  web*                     a name pattern; * alone matches all hosts
  web                      a bare word: part of a name, address or ID. Commands that change hosts ask first
  tier=web                 a label; short for label.tier:web. label:tier matches any value
  role:web                 a role
  env:Prod app:nginx       an environment and an application; also name, id, os, platform, distribution,
                           hostgroup and reason
  state:drifted            a status: failed, drifted, updating, offline, not-applied, in-sync, no-agent or
                           not-provisioned; also ready, error, defined or provisioning
  address:10.1.0.0/16      an IP address, a pattern or a network
  agent:offline            online, offline or none; agent.version<1.4 compares the version
  drift:site.conf          a resource that has drifted; drift:* matches any drift
  updates:security         updates: unfinished, security, any, held, none or unknown
  reboot:required          a pending reboot
  mode:observed            observed or managed
  cve:CVE-2024-6387        a vulnerability, by the ID of a CVE or an advisory; see muster vuln
  vulns:critical           a vulnerability that is critical, high, medium, low, unrated, unimportant or
                           fixable; also unknown, and uncovered for third-party packages
  setting.port:8443        the effective value of a setting, unless it is a secret; setting.python<v3.9
                           compares versions
  fact.os:debian           a fact; fact.cpus>=8 compares numbers
  package:nginx            an installed package or its source; package.openssl<3.0.15 compares versions as
                           dpkg or rpm does
  document.facter.a.b:x    a value in the output of an inventory command; document:facter matches any output

To exclude hosts, write -TERM. To match either of two values, write key:a,b. You can combine terms
with "or" and parentheses. Put values that contain spaces in double quotes. For details, see
docs/reference/hosts.md.

A selector covers the whole organization unless you pass --env.`,
		Example: `  muster host list tier=web
  muster host list 'app:nginx env:Prod -state:in-sync'
  muster host list 'package.openssl<3.0.15'
  muster host list '(app:nginx or tier=web) fact.cpus>=4'`,
	}
}
