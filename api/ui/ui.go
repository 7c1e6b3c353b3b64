// Package ui serves the web interface, a set of static JavaScript modules that use the REST API.
package ui

import (
	"bytes"
	"embed"
	"io/fs"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

//go:embed static index.html
var embedded embed.FS

// policy is the Content Security Policy. It restricts the page to its own origin, and forbids evaluating strings as
// code.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob:; font-src 'self'; " +
	"connect-src 'self'; " +
	"base-uri 'none'; form-action 'self'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types muster"

// terminalPolicy is for the pages with a terminal, since xterm.js writes style elements and attributes.
func terminalPolicy() string {
	return strings.Replace(policy, "style-src 'self'", "style-src 'self' 'unsafe-inline'", 1)
}

// Handler serves the files below /ui/, and the page at the paths of its screens. All other paths get 404.
//
// If dir is not empty, it replaces the embedded files and is read again for each page. Then /ui/parts.html shows the
// components.
func Handler(dir string) http.Handler {
	if dir != "" {
		return &handler{development: true, load: func() (*bundle, error) { return readBundle(os.DirFS(dir)) }}
	}

	return &handler{load: sync.OnceValues(func() (*bundle, error) {
		static, err := fs.Sub(embedded, "static")
		if err != nil {
			return nil, err
		}

		return readBundle(static)
	})}
}

type handler struct {
	development bool
	load        func() (*bundle, error)
	current     atomic.Pointer[bundle]
}

// ServeHTTP serves the HTML page for the path of any screen, because routing happens in the browser, and static files
// below /ui/. Only files under the bundle's versioned URL may be cached.
func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	header := w.Header()
	header.Set("Content-Security-Policy", policy)
	header.Set("Referrer-Policy", "same-origin")
	header.Set("Cross-Origin-Opener-Policy", "same-origin")
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Cache-Control", "no-store")

	// The gallery is a page for developers that shows all components.
	isGallery := h.development && r.URL.Path == "/ui/parts.html"
	isPage := isGallery || isScreen(r.URL.EscapedPath())

	// In development, each page load rereads the files.
	b, err := h.bundle(isPage)
	if err != nil {
		http.Error(w, "the web interface cannot be read: "+err.Error(), http.StatusInternalServerError)
		return
	}

	var found *file
	switch {
	case isGallery:
		found = b.gallery
	case isPage:
		found = b.page

		// The terminal emulator needs inline styles, which the default policy forbids.
		if hasTerminal(r.URL.EscapedPath()) {
			header.Set("Content-Security-Policy", terminalPolicy())
		}

	case r.URL.Path == "/ui/boot.js": // unversioned, so that it loads from any node during an upgrade
		found = b.files["boot.js"]
	case !strings.HasPrefix(r.URL.Path, "/ui/"):
		http.Error(w, "there is nothing at this path: the web interface is at /, the API below /api, "+
			"and the probes are /livez and /readyz", http.StatusNotFound)
		return
	default:
		found = b.files[strings.TrimPrefix(r.URL.Path, b.base)]
		if found != nil {
			header.Set("Cache-Control", "public, max-age=31536000, immutable")
		}
	}

	if found == nil {
		w.WriteHeader(http.StatusNotFound) // a node of another version may have it, so this is not cached
		return
	}

	found.send(w, r)
}

// isScreen reports whether routes.js may have a screen for path. It accepts every path below an organization (/o/NAME),
// where the page shows its own "not found" screen.
func isScreen(path string) bool {
	switch parts := strings.FieldsFunc(path, func(r rune) bool { return r == '/' }); {
	case len(parts) == 0:
		return true
	case parts[0] == "o":
		return len(parts) > 1
	case parts[0] == "account" || parts[0] == "users":
		return len(parts) <= 2
	default:
		return slices.Contains([]string{
			"cluster", "organizations", "organizations/new", "audit", "api/docs", "register", "confirm", "reset-password",
		}, strings.Join(parts, "/"))
	}
}

// hasTerminal reports whether a screen is the terminal of a host or the player of a recording. router.js has the same
// rule.
func hasTerminal(path string) bool {
	parts := strings.FieldsFunc(path, func(r rune) bool { return r == '/' })
	return len(parts) > 3 && parts[0] == "o" && (parts[2] == "terminal" || parts[2] == "sessions")
}

// bundle returns the files, after loading them if reload is set or there are none yet.
func (h *handler) bundle(reload bool) (*bundle, error) {
	current := h.current.Load()
	if current != nil && !reload {
		return current, nil
	}

	loaded, err := h.load()
	if err != nil || (current != nil && current.base == loaded.base) {
		return current, err
	}

	h.current.Store(loaded)
	return loaded, nil
}

func (f *file) send(w http.ResponseWriter, r *http.Request) {
	content := f.content
	w.Header().Set("Content-Type", f.kind)
	w.Header().Set("Vary", "Accept-Encoding")
	if acceptsGzip(r) && len(f.gzipped()) < len(content) {
		content = f.gzipped()
		w.Header().Set("Content-Encoding", "gzip")
	}

	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
}

func acceptsGzip(r *http.Request) bool {
	for coding := range strings.SplitSeq(r.Header.Get("Accept-Encoding"), ",") {
		if name, weight, _ := strings.Cut(coding, ";"); strings.TrimSpace(name) == "gzip" {
			return strings.Trim(weight, " 0.") != "q="
		}
	}

	return false
}
