package cli

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
	"github.com/muster-hq/muster/fsm/model"
)

// completionTimeout is how long the completion waits for the server.
const completionTimeout = 2 * time.Second

// complete returns the shell completion function for the command's arguments. It suggests local files for a path
// argument, and otherwise the names of matching objects on the server.
func (c command) complete(env func(string) string) cobra.CompletionFunc {
	if strings.Contains(c.use, syntax.SelectorArgument) {
		return completeSelector(env)
	}

	if strings.Contains(c.use, "CONTEXT") {
		return completeContext(env)
	}

	words := syntax.Arguments(c.use)
	inPath := len(words) - c.extra // the number of arguments that are path parameters
	if c.route == "" || c.extra < 0 || syntax.HostPosition(c.use) > 0 {
		inPath = 0
	}

	return func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		if strings.HasSuffix(c.use, "HOST...") {
			args = args[:min(len(args), len(words)-1)]
		}

		if len(args) >= len(words) {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}

		// Let the shell complete local file names. A FILE in the path of a route is not local but names a file on the
		// server.
		if c.access == offline || slices.Contains([]string{"PATH", "DIR"}, words[len(args)]) ||
			(len(args) >= inPath && words[len(args)] == "FILE") {
			return nil, cobra.ShellCompDirectiveDefault
		}

		return completeFrom(cmd, args, env, typed, func(s *session) []string {
			// An argument that is not in the route's path is completed by its word in the usage line, such as HOST.
			if len(args) >= inPath {
				return s.namesForWord(words[len(args)])
			}

			op := client.Op{Name: c.route}
			if c.level != nil {
				op.Level, _ = c.level(s) // without a level there are no names
			}

			// The argument is part of the path, so list the objects at that point of the path.
			return s.namesBefore(op, inPath)
		})
	}
}

// namesForWord returns the completions for an argument, given its word in the usage line.
func (s *session) namesForWord(word string) []string {
	switch word {
	case "HANDLER": // follows APPLICATION
		return s.parts("{app}/handlers")
	case "GROUP":
		op := client.Op{Name: "groups.list"}
		op.Level, _ = flagLevel(s) // it never fails
		if s.fill(&op, nil) != nil {
			return nil
		}

		return s.names(op, "name")
	}

	return s.namesOf(syntax.KindOfWord(word))
}

// completeFrom returns the names that begin with the typed text. Errors are ignored.
func completeFrom(
	cmd *cobra.Command,
	args []string,
	env func(string) string,
	typed string,
	names func(s *session) []string,
) ([]string, cobra.ShellCompDirective) {
	s := newSession(cmd, args, env)
	s.isCompletion = true
	s.http = &http.Client{Timeout: completionTimeout}
	ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
	defer cancel()

	s.ctx = ctx
	var err error
	if s.cl, err = s.connect(); err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}

	return completionsWithPrefix(names(s), typed)
}

// completionsWithPrefix returns the names that begin with the typed text, except those that shells cannot complete.
func completionsWithPrefix(names []string, typed string) ([]string, cobra.ShellCompDirective) {
	names = slices.DeleteFunc(names, func(n string) bool {
		return n == "" || !strings.HasPrefix(n, typed) || output.OneLine(n) != n
	})
	slices.Sort(names)
	return slices.Compact(names), cobra.ShellCompDirectiveNoFileComp
}

// namesOf returns the names of all objects of a kind in the organization or environment that the flags select.
func (s *session) namesOf(k syntax.Kind) []string {
	op := client.Op{Name: k.Route + ".list"}
	if k.Name == "host" && s.peek("env") == "" {
		op.Name = "fleet.hosts.list"
	}

	if k.Route == "" || s.fill(&op, nil) != nil {
		return nil
	}

	return s.names(op, nameFieldOf(k.Route))
}

// names calls a list route and returns the given field of each item. It returns nil after an error.
func (s *session) names(op client.Op, field string) (names []string) {
	items, _ := client.List[json.RawMessage](s.ctx, s.cl, op)
	for _, item := range items {
		doc, _ := output.Parse(output.WithGroupLabels(item)).(map[string]any)
		names = append(names, output.Cell(doc[field]))
	}

	return names
}

// namesBefore returns completions for the next argument of op, whose path takes the given number of arguments. It calls
// the list route whose path ends just before that argument, or falls back to parts if there is none.
func (s *session) namesBefore(op client.Op, arguments int) []string {
	path := placeholdersOf(routeNamed(op.Name, op.Level).Pattern)
	pattern, _, found := strings.Cut(routeNamed(op.Name, op.Level).Pattern, "{"+path[len(path)-arguments+len(s.args)])
	if !found {
		return nil
	}

	if strings.HasSuffix(pattern, "/hosts/") {
		return s.namesOf(syntax.KindOfParam("host"))
	}

	for _, r := range routes() {
		if r.Method == spec.GET && r.Pattern == pattern {
			list := client.Op{Name: r.Name, Level: r.Level}
			if s.fill(&list, s.args) != nil {
				return nil
			}

			return s.names(list, nameFieldOf(strings.TrimSuffix(r.Name, ".list")))
		}
	}

	return s.parts(pattern)
}

// parts returns completions for a path segment that has no list route, such as a service of an application or a file of
// a host's platform. pattern is the route's pattern up to that segment. The names are read from the document of the
// owning object. It returns nil after any error.
func (s *session) parts(pattern string) (names []string) {
	segments := strings.Split(strings.TrimSuffix(pattern, "/"), "/")
	listField := strings.TrimSuffix(segments[len(segments)-1], "s") + "s"
	ownerSegment := segments[len(segments)-2]
	owner, _ := model.TypeNamed(ownerSegment)
	name := ""
	if ownerSegment == "{app}" {
		owner, _ = model.TypeNamed("application")
		name = s.args[len(s.args)-1]
	} else {
		// The owner is the host's platform or distribution, so first ask the server for its name.
		var doc map[string]any
		attached := client.Op{Name: "host." + ownerSegment + ".show"}
		if s.fill(&attached, s.args) != nil || s.cl.Call(s.ctx, attached, &doc) != nil {
			return nil
		}

		name = output.Cell(doc[ownerSegment])
	}

	show := client.Op{Name: owner.Route + ".show"}
	var doc map[string]json.RawMessage
	if s.fill(&show, []string{name}) != nil || s.cl.Call(s.ctx, show, &doc) != nil {
		return nil
	}

	var items []struct {
		Name string `json:"name"`
	}
	_ = json.Unmarshal(doc[listField], &items) // no names if the format differs
	for _, item := range items {
		names = append(names, item.Name)
	}

	return names
}

// namesKind is the annotation of a flag whose values are names of objects. Its value is the path parameter of their
// kind.
const namesKind = "names-kind"

// completeFlags registers shell completion for the flags of cmd and its subcommands: selectors, names of objects, and
// output formats.
func completeFlags(cmd *cobra.Command, env func(string) string) {
	for _, sub := range cmd.Commands() {
		completeFlags(sub, env)
	}

	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if f.Name == "selector" {
			_ = cmd.RegisterFlagCompletionFunc(f.Name, completeSelector(env)) // fails only if the flag has a completion already
		}

		if f.Name == "context" {
			_ = cmd.RegisterFlagCompletionFunc(f.Name, completeContext(env)) // as above
		}

		if f.Annotations[namesKind] == nil {
			return
		}

		k := syntax.KindOfParam(f.Annotations[namesKind][0])

		// An error means that the flag has a completion already, which is kept.
		_ = cmd.RegisterFlagCompletionFunc(f.Name, func(
			cmd *cobra.Command, args []string, typed string,
		) ([]string, cobra.ShellCompDirective) {
			return completeFrom(cmd, args, env, typed, func(s *session) []string { return s.namesOf(k) })
		})
	})

	if cmd.LocalFlags().Lookup("output") == nil {
		return
	}

	_ = cmd.RegisterFlagCompletionFunc("output",
		func(_ *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
			formats := []string{output.Table, output.Wide, output.CSV, "json", "yaml", "name", output.JSONPath}
			forms, directive := completionsWithPrefix(formats, typed)
			if len(forms) == 1 && forms[0] == output.JSONPath {
				directive |= cobra.ShellCompDirectiveNoSpace // the expression follows
			}

			return forms, directive
		})
}

// completeContext completes the names of the stored logins.
func completeContext(env func(string) string) cobra.CompletionFunc {
	return func(_ *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		all, err := readContexts(env)
		if err != nil || len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}

		return completionsWithPrefix(slices.Collect(maps.Keys(all.Contexts)), typed)
	}
}
