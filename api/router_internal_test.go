package api

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
)

// Every route is found by its own path, in every spelling of slashes that the page asks for, except
// where a rename or a more exact row responds in its place.
func TestEveryRouteIsFound(t *testing.T) {
	names := regexp.MustCompile(`\{(\w+)(\.\.\.)?\}`)
	for _, r := range spec.Routes() {
		for _, path := range []string{
			r.Pattern, r.Pattern + "/", strings.TrimSuffix(r.Pattern, "/"), strings.ReplaceAll(r.Pattern, "/", "//"),
		} {
			path = names.ReplaceAllString(path, "v-$1")
			segs, err := spec.SplitPath(path)
			if err != nil {
				t.Fatalf("split %s: %v", path, err)
			}

			got, params, ok := FindRoute(r.Method, segs)
			if !ok {
				t.Errorf("%s %s is not found", r.Method, path)
				continue
			}

			same := got.Name == r.Name && got.Level == r.Level
			renamed := strings.HasSuffix(r.Name, ".rename") && got.Name == strings.TrimSuffix(r.Name, "rename")+"update"
			if !same && !renamed {
				t.Errorf("%s %s responds as %s (%s), not %s (%s)", r.Method, path, got.Name, got.Level, r.Name, r.Level)
			}

			for _, name := range names.FindAllStringSubmatch(got.Pattern, -1) {
				if params[name[1]] == "" {
					t.Errorf("%s %s: no value for %s", r.Method, path, name[1])
				}
			}
		}
	}
}

func TestMatch(t *testing.T) {
	for _, c := range []struct{ method, path, name, param, value string }{
		{"GET", "/organizations/a%20b/", "organizations.show", "org", "a b"},
		{"GET", "/organizations/..", "organizations.show", "org", ".."},
		{"GET", "/organizations/a%2Fb", "organizations.show", "org", "a/b"},
		{"GET", "/organizations/o/groups/tree", "groups.tree.show", "org", "o"},
		{"GET", "/organizations/o/groups/trees", "groups.show", "group", "trees"},
		{"PUT", "/organizations/o/jobs/j//_run", "jobs.run", "job", "j"},
		{"GET", "/organizations/o/environments/e/hosts/h/compliance/applications/a/files/etc/nginx/x.conf",
			"host.compliance.files.show", "file", "etc/nginx/x.conf"},
		{"DELETE", "/organizations/o/environments/e/hosts/h/compliance/applications/a/files/etc/x",
			"host.compliance.delete", "type", "files"},
		{"DELETE", "/organizations/o/environments/e/hosts/h/compliance/applications/a/files/etc/x",
			"host.compliance.delete", "id", "etc/x"},
		{"GET", "/organizations/o/environments/e/hosts/h/compliance/applications/a/users/u",
			"host.compliance.show", "type", "users"},
	} {
		segs, err := spec.SplitPath(c.path)
		if err != nil {
			t.Fatalf("split %s: %v", c.path, err)
		}

		r, params, ok := FindRoute(c.method, segs)
		if !ok || r.Name != c.name || params[c.param] != c.value {
			t.Errorf("%s %s: %s with %s=%q, want %s with %q",
				c.method, c.path, r.Name, c.param, params[c.param], c.name, c.value)
		}
	}

	if allowed := allowedMethods([]string{"organizations", "o"}); !slices.Equal(allowed,
		[]string{"DELETE", "GET", "PUT"}) {
		t.Errorf("POST on an organization: allowed %v", allowed)
	}

	if allowed := allowedMethods([]string{"nothing"}); len(allowed) > 0 {
		t.Errorf("an unknown path is allowed %v", allowed)
	}
}
