package api_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
)

// The Allow header of status 405 is sorted and omits HEAD, however the path is spelled.
func TestWrongMethodListsAllowedMethods(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	const host = "/organizations/o/environments/e/hosts/h"
	for _, c := range []struct{ method, path, allow string }{
		{"POST", "/organizations/o", "DELETE, GET, PUT"},
		{"PATCH", "//organizations//o/", "DELETE, GET, PUT"},
		{"OPTIONS", "/organizations/a%2Fb", "DELETE, GET, PUT"},
		{"DELETE", "/flavors", "GET"},
		{"GET", "/organizations/o/jobs/j/_run", "PUT"},
		{"HEAD", "/organizations/o/jobs/j/%5Frun", "PUT"},
		{"POST", "/organizations/o/groups/tree", "GET, PUT"}, // PUT treats "tree" as the name of a group
		{"PUT", host + "/compliance/applications/a/files/etc/motd", "DELETE, GET"},
	} {
		a := s.raw(c.method, c.path, "")
		if a.status != http.StatusMethodNotAllowed || a.header.Get("Allow") != c.allow {
			t.Errorf("%s %s: status %d, Allow %q, want 405 and %q", c.method, c.path, a.status, a.header.Get("Allow"), c.allow)
		}
	}

	for _, path := range []string{"", "/", "/nothing", "/links", "/livez"} {
		if a := s.raw("POST", path, ""); a.status != http.StatusNotFound || a.header.Get("Allow") != "" {
			t.Errorf("POST %s: status %d, Allow %q, want 404 and none", path, a.status, a.header.Get("Allow"))
		}
	}
}

// A parameter is decoded exactly once, as in a path and not as in a query.
func TestPathParametersAreDecodedOnce(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	for sent, want := range map[string]string{
		"a%2Fb":   "a/b",
		"a+b":     "a+b",
		"a%2Bb":   "a+b",
		"a%20b":   "a b",
		"a%25b":   "a%b",
		"a%252Fb": "a%2Fb",
		"a+b%2Fc": "a+b/c",
		"%C3%A9":  "é",
		"%2E%2E":  "..",
		":p1":     ":p1",
		"*p1":     "*p1",
	} {
		// The literal segment is escaped, too.
		a := s.raw("GET", "/%6Frganizations/"+sent, "")
		if got := a.errors(t); a.status != http.StatusNotFound || !strings.Contains(got, `organization "`+want+`"`) {
			t.Errorf("%s: status %d, %s; want that organization %q is not found", sent, a.status, got, want)
		}
	}

	if a := s.raw("GET", "/organizations/%FF", ""); a.status != http.StatusBadRequest {
		t.Errorf("a name that is not UTF-8: status %d, %s", a.status, a.body)
	}
}

// net/http refuses an invalid escape before the router sees it. No client library sends one, so the test sets Opaque.
func TestInvalidEscapeInPathIsRefused(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	target, err := url.Parse(s.url)
	if err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{"%", "%2", "%zz"} {
		target.Opaque = "/api/organizations/" + name
		req := &http.Request{Method: http.MethodGet, URL: target, Header: http.Header{}}
		response, err := s.server.Client().Do(req.WithContext(t.Context()))
		if err != nil {
			t.Fatal(err)
		}

		response.Body.Close()
		if response.StatusCode != http.StatusBadRequest {
			t.Errorf("%s: status %d, want 400", name, response.StatusCode)
		}
	}
}
