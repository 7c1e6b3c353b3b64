package main

import (
	"cmp"
	"fmt"
	"io/fs"
	"reflect"
	"strings"

	"github.com/muster-hq/muster/api/spec"
)

// routesPage generates the reference page with a count of implemented and planned routes, followed by a table of routes
// for each section.
func routesPage(fs.FS) (files, error) {
	var b strings.Builder
	b.WriteString("<!-- Generated from the route table: go generate ./api/spec -->\n\n# REST API routes\n\n")
	b.WriteString("This page lists all routes. Their behavior is described in\n" +
		"[the contract](api-contract.md). All paths are below the API root, `/api`. " +
		"Trailing and repeated slashes are ignored.\n" +
		"`{O}`, `{E}` and `{H}` are the paths of an organization, an environment and a host. " +
		"Every request that changes something accepts `dry_run=true`: it\n" +
		"returns a Plan with status 200, and changes nothing (contract section 7.8).\n\n" +
		"[openapi.json](openapi.json) describes each parameter and field. " +
		"It omits [the routes that are not built](compatibility.md#unsupported-comodit-features), which respond with 501.\n" +
		"The Go methods are in `api/client`.\n\n")
	built := map[spec.Part]int{}
	planned := map[spec.Part]int{}
	for _, r := range spec.Routes() {
		if r.Built() {
			built[r.Part]++
		} else {
			planned[r.Part]++
		}
	}

	b.WriteString("| Part | built | not built |\n|---|---|---|\n")
	for _, p := range []spec.Part{spec.Core, spec.Extended, spec.Own} {
		fmt.Fprintf(&b, "| %s | %d | %d |\n", p, built[p], planned[p])
	}

	section := ""
	for _, r := range spec.Routes() {
		if title := string(r.Part) + ": " + r.Section; title != section {
			section = title
			fmt.Fprintf(&b, "\n## %s\n\n| Method | Path | Status | Name | Go method | Query | Body | Response | Description "+
				"|\n|---|---|---|---|---|---|---|---|---|\n", title)
		}

		var query []string
		for _, p := range r.Query {
			query = append(query, p.Name)
		}

		doc := description(r)
		if r.Public {
			doc += " It needs no credentials."
		}

		fmt.Fprintf(&b, "| %s | `%s` | %d | `%s` | %s | %s | %s | %s | %s |\n", r.Method, r.ShortPath(), r.Status, r.Name,
			orDash(r.Func), orDash(strings.Join(query, ", ")),
			orDash(describeContent(r.Body)), orDash(describeContent(r.Response)), orDash(doc))
	}

	return files{"docs/reference/api.md": b.String()}, nil
}

func orDash(s string) string { return cmp.Or(s, "-") }

// describeContent names the type of a body, or returns "" if there is no body.
func describeContent(c spec.Content) string {
	var all []string
	switch {
	case c.Type == nil:
	case c.List:
		all = append(all, "list of "+schemaName(c.Type))
	case c.Type.Kind() == reflect.Slice:
		all = append(all, "array of "+schemaName(c.Type.Elem()))
	default:
		all = append(all, schemaName(c.Type))
	}

	if c.OrDone {
		all = append(all, "Done")
	}

	if c.Media != "" {
		all = append(all, c.Media)
	}

	return strings.Join(all, " or ")
}

// description returns a route's Doc as a sentence of its own.
func description(r spec.Route) string {
	if r.Doc == "" {
		return ""
	}

	return strings.ToUpper(r.Doc[:1]) + r.Doc[1:]
}
