package ui

import (
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func get(h http.Handler, target, encoding string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	r := httptest.NewRequest(http.MethodGet, target, nil)
	r.Header.Set("Accept-Encoding", encoding)
	h.ServeHTTP(w, r)
	return w
}

func sources(t *testing.T) *bundle {
	t.Helper()
	b, err := readBundle(os.DirFS("static"))
	if err != nil {
		t.Fatal(err)
	}

	return b
}

func TestOnlyFilesOfThisVersionAreCached(t *testing.T) {
	h := Handler("")
	base := sources(t).base
	for target, want := range map[string]string{
		"/":                              "200 no-store",
		"/o/acme/hosts":                  "200 no-store",
		"/ui/boot.js":                    "200 no-store",
		base + "schema.js":               "200 public, max-age=31536000, immutable",
		"/ui/0000000000000000/schema.js": "404 no-store",
		base + "../ui.go":                "404 no-store",
		"/ui/parts.html":                 "404 no-store",
	} {
		w := get(h, target, "")
		if got := fmt.Sprint(w.Code, " ", w.Header().Get("Cache-Control")); got != want ||
			w.Header().Get("Content-Security-Policy") != policy {
			t.Errorf("%s: %s, want %s and the policy; headers %v", target, got, want, w.Header())
		}
	}
}

func TestOnlyPagesWithTerminalAllowInlineStyles(t *testing.T) {
	h := Handler("")
	for target, want := range map[string]bool{
		"/o/acme/terminal/Prod/web1":  true,
		"/o/acme/sessions/3f9a":       true,
		"/o/acme/sessions":            false,
		"/o/acme/sessions/":           false,
		"/o/terminal/hosts/Prod/web1": false,
		"/o/a%2Fterminal%2Fb/hosts":   false,
	} {
		rest := policy
		relaxed := get(h, target, "").Header().Get("Content-Security-Policy")
		if want {
			rest = strings.Replace(policy, "; img-src", " 'unsafe-inline'; img-src", 1)
		}

		if relaxed != rest {
			t.Errorf("%s has the policy %s", target, relaxed)
		}
	}
}

func TestFilesAreCompressedOnRequest(t *testing.T) {
	h := Handler("")
	unpacked, err := gzip.NewReader(get(h, "/", "br, gzip;q=0.5").Body)
	if err != nil {
		t.Fatal(err)
	}

	if got, err := io.ReadAll(unpacked); err != nil || string(got) != get(h, "/", "gzip;q=0").Body.String() {
		t.Errorf("the compressed page differs from the plain one: %v", err)
	}
}

func TestPagePreloadsStaticImports(t *testing.T) {
	b, err := readBundle(fstest.MapFS{
		"app.js":     {Data: []byte("import {\n  a,\n} from \"./parts/a.js\";\nimport(\"./lazy.js\");")},
		"parts/a.js": {Data: []byte("import \"../b.js\";\nimport { c } from \"../app.js\";")},
	})
	if err != nil {
		t.Fatal(err)
	}

	if got := b.imports("app.js"); !slices.Equal(got, []string{"app.js", "parts/a.js", "b.js"}) {
		t.Errorf("imports: %v", got)
	}

	if want := `rel="modulepreload" href="` + b.base + `b.js"`; !strings.Contains(string(b.page.content), want) {
		t.Errorf("%s is not in %s", want, b.page.content)
	}
}

func TestVendoredFilesMatchTheirList(t *testing.T) {
	b := sources(t)
	var list map[string]struct {
		SHA256   string
		Packages []struct{ Name, Version, License string }
	}

	if err := json.Unmarshal(b.files["vendor/vendor.json"].content, &list); err != nil {
		t.Fatal(err)
	}

	for name, entry := range list {
		if content, err := os.ReadFile(name); err != nil || fmt.Sprintf("%x", sha256.Sum256(content)) != entry.SHA256 {
			t.Errorf("%s was changed (%v): run make ui-vendor", name, err)
		}

		for _, p := range entry.Packages {
			if !strings.Contains(string(b.files["vendor/LICENSES.txt"].content),
				fmt.Sprintf("%s %s (%s)", p.Name, p.Version, p.License)) {
				t.Errorf("the license of %s is missing", p.Name)
			}
		}
	}

	for name := range b.files {
		if _, listed := list["static/"+name]; path.Dir(name) == "vendor" && path.Ext(name) == ".js" && !listed {
			t.Errorf("%s is not in vendor.json", name)
		}
	}
}

func TestSourcesTurnNoTextIntoCode(t *testing.T) {
	forbidden := regexp.MustCompile(
		`(?i:innerHTML|outerHTML|insertAdjacentHTML|setHTML|srcdoc|javascript:)|document\.write|DOMParser|` +
			`createContextualFragment|\beval\b|\bFunction\(|\sstyle="|<script`)
	for name, f := range sources(t).files {
		if found := forbidden.Find(f.content); found != nil && path.Dir(name) != "vendor" {
			t.Errorf("%s contains %s", name, found)
		}
	}
}

func TestOnlyPathsOfScreensGetThePage(t *testing.T) {
	h := Handler("")
	for _, path := range []string{
		"/metrics", "/healthz", "/health", "/favicon.ico", "/cluster/status", "/o",
		"/users/a/b", "/v1/status/leader", "/schema.js",
	} {
		if w := get(h, path, ""); w.Code != http.StatusNotFound {
			t.Errorf("%s: %d", path, w.Code)
		}
	}

	source, err := embedded.ReadFile("static/routes.js")
	routes := regexp.MustCompile(`(?m)^  \["(/[^"]*)"`).FindAllSubmatch(source, -1)
	if err != nil || len(routes) < 20 {
		t.Fatalf("%d routes, %v", len(routes), err)
	}

	for _, route := range routes {
		if path := strings.NewReplacer(":", "a%2F", "?", "").Replace(string(route[1])); get(h,
			path, "").Code != http.StatusOK {
			t.Errorf("%s is not served: add it to isScreen", route[1])
		}
	}
}

func TestScreensKeepTheirBudgets(t *testing.T) {
	// The budgets are in compressed bytes. They leave about a quarter of headroom, so that they catch a heavy import
	// and not a bug fix.
	const (
		firstScreenBudget = 77_000 // the list of hosts
		nextScreenBudget  = 42_000 // what another screen adds
	)

	b := sources(t)
	loaded := slices.Concat(b.imports("app.js"), b.imports("screens/hosts.js"), []string{"boot.js", "style.css"})
	size := func(names []string) (sum int) {
		for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
			sum += min(len(b.files[name].gzipped()), len(b.files[name].content))
		}

		return sum
	}

	if got := size(loaded); got > firstScreenBudget {
		t.Errorf("the list of hosts loads %d bytes: import a part when it is used, or raise firstScreenBudget", got)
	}

	for name := range b.files {
		// The terminal and YAML.
		own := slices.DeleteFunc(b.imports(name), func(name string) bool { return strings.HasPrefix(name, "vendor/") })
		if got := size(slices.Concat(loaded, own)) - size(loaded); strings.HasPrefix(name, "screens/") && got > nextScreenBudget {
			t.Errorf("%s loads %d more bytes: import a part when it is used, or raise nextScreenBudget", name, got)
		}
	}
}
