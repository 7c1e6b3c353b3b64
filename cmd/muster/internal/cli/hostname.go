package cli

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// hostFlagHelp describes --host, which only names the owner of another object.
const hostFlagHelp = "host that it belongs to, as HOST or ENVIRONMENT/HOST: see muster help naming-hosts"

// takesHost reports whether the first argument in a usage line is a host.
func takesHost(use string) bool { return slices.Index(argumentsOf(use), "HOST") == 0 }

// takeHost returns the name of the host in the first argument or in --host, or "". If the host is written as
// ENVIRONMENT/HOST, it rewrites the command line to the bare name plus --environment, so that later code handles only
// one form.
func (c command) takeHost(s *session) (string, error) {
	flags := s.cmd.Flags()
	if flags.Lookup("environment") == nil || flags.Changed("query") {
		return "", nil
	}

	given := s.peek("host")
	isArgument := c.route != "" && len(s.args) > 0 && takesHost(c.use)
	if isArgument {
		given = s.args[0]
	}

	env, name, _ := strings.Cut(given, "/")
	if env == "" || name == "" {
		return given, nil
	}

	if other := s.text("environment"); other != "" && other != env {
		return "", usagef("%s is not in environment %q: omit --environment", given, other)
	}

	if isArgument {
		s.args[0] = name
	} else if err := flags.Set("host", name); err != nil {
		return "", err
	}

	return name, flags.Set("environment", env)
}

// suggestHost adds a suggestion to a "no host" error: to use -q if name looks like a selector, or the hosts with that
// name in other environments. It returns other errors unchanged.
func (s *session) suggestHost(name string, err error) error {
	if s.cl == nil || model.CodeOf(err) != model.NotFound ||
		!strings.Contains(err.Error(), fmt.Sprintf("no host %q", name)) {
		return err
	}

	if strings.ContainsAny(name, "*?:,") && s.cmd.Flags().Lookup("query") != nil {
		return fmt.Errorf("%w: for several hosts, pass -q '%s' instead", err, name)
	}

	found, _ := s.selectedHosts(model.Term("name", name)) // the first error matters
	var names []string
	for _, h := range found.Items {
		names = append(names, h.Environment+"/"+h.Name)
	}

	if names == nil {
		return err
	}

	return fmt.Errorf("%w: did you mean %s?", err, someHosts(names))
}

// printList prints objects in the selected format. With -o name, it prints a host outside the current environment as
// ENVIRONMENT/HOST, because a command that receives the bare name would look in the wrong environment.
func (s *session) printList(items []json.RawMessage, cols []model.Column) error {
	listsHosts := len(cols) >= 2 && cols[1].Field == "environment" && (cols[0].Field == "host" || cols[0].Field == "name")
	if s.form != "name" || !listsHosts {
		return s.printer.printList(items, cols)
	}

	current := s.environment(s.organization())
	for _, item := range items {
		doc := parse(item)
		name := field(doc, cols[0].Field)
		if env := field(doc, "environment"); env != current {
			name = env + "/" + name
		}

		if _, err := fmt.Fprintln(s.w, name); err != nil {
			return err
		}
	}

	return nil
}
