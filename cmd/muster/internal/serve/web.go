package serve

import (
	"net/http"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/ui"
)

const uiDirHelp = "serve the web interface from this `directory`, such as api/ui/static, so that you can edit it " +
	"without rebuilding"

// withWeb serves the web interface on the paths that the REST API doesn't use. A program that omits /api by mistake
// still gets an API error instead of HTML.
func withWeb(rest http.Handler, dir string) http.Handler {
	web := ui.Handler(dir)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		first, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
		reads := r.Method == http.MethodGet || r.Method == http.MethodHead
		isClient := !strings.Contains(r.Header.Get("Accept"), "text/html") && first != "ui" && hasCredentials(r)
		forRest := isClient || slices.Contains([]string{"api", "debug", "livez", "readyz", "leaderz"}, first)
		if !reads || (forRest && r.URL.Path != "/api/docs") {
			rest.ServeHTTP(w, r)
			return
		}

		web.ServeHTTP(w, r)
	})
}

// hasCredentials reports whether a request has credentials other than a cookie.
func hasCredentials(r *http.Request) bool {
	_, err := auth.FromRequest(r.Header, "")
	return err == nil
}
