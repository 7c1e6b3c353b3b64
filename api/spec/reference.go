package spec

import (
	"cmp"
	"fmt"
	"strings"
)

// Reference returns the Markdown source of docs/reference/api.md: a count of implemented and planned routes, followed
// by a table of routes for each section.
func Reference() string {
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
	built := map[Part]int{}
	planned := map[Part]int{}
	for _, r := range Routes() {
		if r.Built() {
			built[r.Part]++
		} else {
			planned[r.Part]++
		}
	}

	b.WriteString("| Part | built | not built |\n|---|---|---|\n")
	for _, p := range []Part{Core, Extended, Own} {
		fmt.Fprintf(&b, "| %s | %d | %d |\n", p, built[p], planned[p])
	}

	section := ""
	for _, r := range Routes() {
		if title := string(r.Part) + ": " + r.Section; title != section {
			section = title
			fmt.Fprintf(&b, "\n## %s\n\n| Method | Path | Status | Name | Go method | Query | Body | Response | Description "+
				"|\n|---|---|---|---|---|---|---|---|---|\n", title)
		}

		var query []string
		for _, p := range r.Query {
			query = append(query, p.Name)
		}

		doc := r.Description()
		if r.Public {
			doc += " It needs no credentials."
		}

		fmt.Fprintf(&b, "| %s | `%s` | %d | `%s` | %s | %s | %s | %s | %s |\n", r.Method, r.ShortPath(), r.Status, r.Name,
			orDash(r.Func), orDash(strings.Join(query, ", ")), orDash(r.Body.String()), orDash(r.Response.String()), orDash(doc))
	}

	return b.String()
}

func orDash(s string) string { return cmp.Or(s, "-") }
