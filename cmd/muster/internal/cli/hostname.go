package cli

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
	"github.com/muster-hq/muster/fsm/model"
)

// takeHosts brings the hosts on the command line into the one form that later code handles. HOST becomes the first
// argument, which is empty if there is a selector. Several hosts become a selector, and ENVIRONMENT/HOST becomes the
// bare name plus --env.
func (c command) takeHosts(s *session) error {
	flags := s.cmd.Flags()
	position := syntax.HostPosition(c.use)
	switch {
	case !c.takesHost():
		return s.splitHostFlag()
	case flags.Changed("selector"):
		if action, _ := c.selectionAction(); action != "" {
			s.args = slices.Insert(s.args, 0, "")
		}

		return nil
	case position >= len(s.args):
		return nil
	}

	hosts := s.args[position : position+1]
	switch {
	case strings.HasSuffix(c.use, "HOST... LABEL..."):
		hosts = s.args[:firstLabel(s.args)]
	case syntax.Arguments(c.use)[position] == "HOST...":
		hosts = s.args[position:]
	}

	others := slices.Concat(s.args[:position], s.args[position+len(hosts):])
	if len(hosts) > 1 {
		s.args = append([]string{""}, others...)
		return s.selectHosts(hosts)
	}

	name, err := s.splitHost(hosts[0])
	s.args = append([]string{name}, others...)
	return err
}

// splitHostFlag applies splitHost to --host, if the command also has --env.
func (s *session) splitHostFlag() error {
	given := s.peek("host")
	if given == "" || s.cmd.Flags().Lookup("env") == nil {
		return nil
	}

	name, err := s.splitHost(given)
	if err != nil || name == given {
		return err
	}

	return s.cmd.Flags().Set("host", name)
}

// splitHost returns the bare name of HOST or ENVIRONMENT/HOST, and sets --env to the environment.
func (s *session) splitHost(given string) (string, error) {
	env, name, _ := strings.Cut(given, "/")
	if env == "" || name == "" {
		return given, nil
	}

	if other := s.text("env"); other != "" && other != env {
		return "", usagef("%s is not in environment %q: omit --env", given, other)
	}

	return name, s.cmd.Flags().Set("env", env)
}

// selectHosts sets --selector to exactly the named hosts.
func (s *session) selectHosts(names []string) error {
	var ids []string
	for _, name := range names {
		host, err := s.lookUpHost(name)
		if err != nil {
			return err
		}

		ids = append(ids, host.UUID)
	}

	return s.cmd.Flags().Set("selector", model.Term("id", ids...))
}

// findHost returns the host that HOST or ENVIRONMENT/HOST names. It asks the server only if the environment is unknown.
func (s *session) findHost(name string) (spec.HostName, error) {
	if env, host, ok := strings.Cut(name, "/"); ok {
		return spec.HostName{Environment: env, Host: host}, nil
	}

	if env := s.text("env"); env != "" {
		return spec.HostName{Environment: env, Host: name}, nil
	}

	host, err := s.lookUpHost(name)
	return spec.HostName{Environment: host.Environment, Host: host.Name}, err
}

// lookUpHost returns the only host that HOST or ENVIRONMENT/HOST names. It remembers the result, so that all requests
// of a command reach the same environment.
func (s *session) lookUpHost(given string) (model.HostSummary, error) {
	if host, ok := s.hosts[given]; ok {
		return host, nil
	}

	env, name, hasEnv := strings.Cut(given, "/")
	if !hasEnv {
		name = given
		env = s.text("env")
	}

	hosts, err := s.hostsNamed(name)
	if err != nil {
		return model.HostSummary{}, err
	}

	hosts = slices.DeleteFunc(hosts, func(h model.HostSummary) bool { return env != "" && h.Environment != env })
	switch {
	case len(hosts) == 0:
		return model.HostSummary{}, model.Errorf(model.NotFound, "there is no host %q", given).
			WithKind(model.KindNoHost, given)
	case len(hosts) > 1:
		return model.HostSummary{}, usagef("%d hosts are named %q: specify one of %s",
			len(hosts), name, someHosts(qualifiedNames(hosts)))
	}

	s.hosts[given] = hosts[0]
	return hosts[0], nil
}

// hostsNamed returns the organization's hosts that have exactly this name.
func (s *session) hostsNamed(name string) ([]model.HostSummary, error) {
	org, err := s.organization()
	if err != nil {
		return nil, err
	}

	hosts, err := s.cl.Direct().SelectHosts(s.ctx, org,
		client.WithQ(model.Term("name", name)), client.WithLimit(fleetPage))

	// Selectors ignore case.
	return slices.DeleteFunc(hosts.Items, func(h model.HostSummary) bool { return h.Name != name }), err
}

// qualifiedNames returns ENVIRONMENT/HOST for each host, in alphabetical order.
func qualifiedNames(hosts []model.HostSummary) (names []string) {
	for _, h := range hosts {
		names = append(names, h.Environment+"/"+h.Name)
	}

	slices.Sort(names)
	return names
}

// suggestHost adds a suggestion to a "no host" error: the hosts with that name in other environments, or the selector
// that the name stands for in Ansible. It returns other errors unchanged.
func (s *session) suggestHost(err error) error {
	kind, name := model.KindOf(err)
	if s.cl == nil || kind != model.KindNoHost {
		return err
	}

	if found, _ := s.hostsNamed(name); len(found) > 0 { // the first error matters
		return fmt.Errorf("%w: did you mean %s?", err, someHosts(qualifiedNames(found)))
	}

	if selector := s.selectorMeantBy(name); selector != "" && s.cmd.Flags().Lookup("selector") != nil {
		return fmt.Errorf("%w: for several hosts, pass -l %s instead", err, syntax.QuoteWord(selector))
	}

	return err
}

// selectorMeantBy returns the selector for a word that someone wrote in place of a host's name, or "".
func (s *session) selectorMeantBy(word string) string {
	switch {
	case word == "all":
		return "*"
	case strings.ContainsAny(word, "*?:="):
		return word
	case strings.Contains(word, ","):
		return "name:" + word
	}

	// The result is only a hint, so errors don't matter.
	roles, _ := s.cl.Direct().ListRoles(s.ctx, s.org, client.WithObfuscate(true))
	if slices.ContainsFunc(roles, func(role model.Role) bool { return role.Name == word }) {
		return model.Term("role", word)
	}

	if envs, _ := s.environmentNames(s.org); slices.Contains(envs, word) {
		return model.Term("env", word)
	}

	return ""
}

// printList prints objects in the selected format. With -o name, it prints a host as
// ENVIRONMENT/HOST unless --env names its environment, because the bare name may not be unique. In place of an empty
// table, it prints a note.
func (s *session) printList(items []json.RawMessage, cols []output.Column) error {
	if len(items) == 0 && s.out.IsTabular() {
		s.noteEmptyList()
		return nil
	}

	listsHosts := len(cols) >= 2 && cols[1].Field == "environment" && (cols[0].Field == "host" || cols[0].Field == "name")
	if s.out.Format != "name" || !listsHosts {
		return s.out.PrintList(items, cols)
	}

	current := s.peek("env")
	for _, item := range items {
		doc := output.Parse(item)
		name := output.Field(doc, cols[0].Field)
		if env := output.Field(doc, "environment"); env != current {
			name = env + "/" + name
		}

		if _, err := fmt.Fprintln(s.out.W, name); err != nil {
			return err
		}
	}

	return nil
}
