package spec_test

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
)

//go:generate go test -vet=off -run InSync$ . -update

func TestReferenceIsInSync(t *testing.T) {
	path := filepath.Join("..", "..", "docs", "reference", "api.md")
	if update := flag.Lookup("update"); update != nil && update.Value.String() == "true" {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}

		if err := os.WriteFile(path, []byte(routeReference()), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatalf("read the reference page: %v; make it with go generate ./api/spec", err)
	}

	if string(b) != routeReference() {
		t.Errorf("%s is not what the table says: run go generate ./api/spec", path)
	}
}

func TestMain(m *testing.M) {
	flag.Bool("update", false, "update the reference page")
	flag.Parse()
	os.Exit(m.Run())
}

// routeReference returns the Markdown source of docs/reference/api.md: a count of implemented and planned routes,
// followed by a table of routes for each section.
func routeReference() string {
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

		doc := r.Description()
		if r.Public {
			doc += " It needs no credentials."
		}

		fmt.Fprintf(&b, "| %s | `%s` | %d | `%s` | %s | %s | %s | %s | %s |\n", r.Method, r.ShortPath(), r.Status, r.Name,
			orDash(r.Func), orDash(strings.Join(query, ", ")),
			orDash(r.Body.Describe()), orDash(r.Response.Describe()), orDash(doc))
	}

	return b.String()
}

func orDash(s string) string { return cmp.Or(s, "-") }
