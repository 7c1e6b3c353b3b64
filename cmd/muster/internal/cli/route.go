package cli

import (
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/slicesx"
)

// flagOfBody is the annotation of a flag that goes into the request body, so that fill does not send it as the query
// parameter of the same name.
const flagOfBody = "body"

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
	if err := s.fillPath(op.Params, path, args); err != nil {
		return err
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
		if name := queryParameterOf(f.Name); route.HasQuery(name) && f.Annotations[flagOfBody] == nil {
			op.Query.Set(name, f.Value.String())
		}
	})

	return nil
}

// operation returns a request for a route, which fill has completed.
func (s *session) operation(route string, args []string) (client.Op, error) {
	op := client.Op{Name: route}
	err := s.fill(&op, args)
	return op, err
}

// queryParameterOf returns the name of the query parameter that a flag sets.
func queryParameterOf(flag string) string {
	if k := syntax.KindOfParam(flag); k.Flag == flag {
		return k.Name
	}

	return strings.ReplaceAll(flag, "-", "_")
}

// fillPath sets the parameters of a path in params. args supplies the last ones, and named the others.
func (s *session) fillPath(params map[string]string, path, args []string) error {
	var missing []string
	for i, param := range path {
		if index := i - len(path) + len(args); index >= 0 {
			params[param] = args[index]
		} else {
			missing = append(missing, param)
		}
	}

	// The environment comes last, because it may follow from the host.
	if i := slices.Index(missing, "env"); i >= 0 {
		missing = append(slices.Delete(missing, i, i+1), "env")
	}

	for _, param := range missing {
		if err := s.named(param, params); err != nil {
			return err
		}
	}

	return nil
}

// named sets params[param] from the flag for that path parameter. It returns a usage error if the flag is missing,
// unless it can infer the organization or the environment.
func (s *session) named(param string, params map[string]string) (err error) {
	switch param {
	case "org":
		params[param], err = s.organization()
	case "env":
		params[param], err = s.environment(params["host"])
	default:
		k := syntax.KindOfParam(param)
		params[param] = s.text(k.Flag)
		if params[param] == "" {
			err = usagef("%s needs a %s: pass --%s", s.cmd.CommandPath(), k.Name, k.Flag)
		}
	}

	return err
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

// isAtLevel reports whether a route serves a level. The level "" matches any route, and a route without a level belongs
// to the organization.
func isAtLevel(r *spec.Route, level string) bool {
	return level == "" || r.Level == level || (r.Level == "" && level == "organization")
}

func placeholders(route string) []string { return placeholdersOf(routeNamed(route, "").Pattern) }

var placeholderPattern = regexp.MustCompile(`\{(\w+)`)

// placeholdersOf returns the names of the path parameters in a pattern.
func placeholdersOf(pattern string) []string {
	return slicesx.Map(placeholderPattern.FindAllStringSubmatch(pattern, -1), func(m []string) string { return m[1] })
}
