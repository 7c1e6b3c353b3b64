package serve

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

// The published client does not follow the redirects by which an http.ServeMux cleans paths.
func TestPublicPortRefusesAdminPathsAndLeavesOthersUnchanged(t *testing.T) {
	for path, passes := range map[string]bool{
		"/api/organizations/o/jobs/j//_run": true,
		"/api/organizations/../x":           true,
		"/api/organizations/o/metrics":      true,
		"/bus/auth/user":                    false,
		"/bus/auth":                         false,
		"/metrics":                          false,
		"/%6detrics":                        false,
	} {
		got := ""
		w := httptest.NewRecorder()
		h := withoutAdminPaths(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { got = r.URL.EscapedPath() }))
		h.ServeHTTP(w, httptest.NewRequest(http.MethodPut, path, nil))
		if (passes && (got != path || w.Code != http.StatusOK)) || (!passes && (got != "" || w.Code != http.StatusNotFound)) {
			t.Errorf("%s: the API got %q, status %d", path, got, w.Code)
		}
	}
}
