package ui

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"text/template"
)

// bundle is one version of the web interface.
type bundle struct {
	base          string // "/ui/DIGEST/"
	files         map[string]*file
	page, gallery *file
}

type file struct {
	kind    string
	content []byte
	gzipped func() []byte // compresses once, on first use
}

// readBundle loads the web interface from static. It trims our own scripts and styles, combines the style sheets, and
// renders the HTML pages. The bundle's base URL contains a digest of all source files, so any change produces new URLs
// and browsers can cache the files forever.
func readBundle(static fs.FS) (*bundle, error) {
	b := &bundle{files: map[string]*file{}}
	var styles []byte
	digest := sha256.New()
	err := fs.WalkDir(static, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}

		content, err := fs.ReadFile(static, name)

		// A read error is returned at the end of this function, and the digest is then discarded.
		fmt.Fprintf(digest, "%q %x\n", name, sha256.Sum256(content))
		if ext := path.Ext(name); (ext == ".js" || ext == ".css") && path.Dir(name) != "vendor" {
			content = trimSource(content)
		}

		switch {
		case name == "style.css": // first, so that the others can override it
			styles = append(content, styles...)
		case path.Ext(name) == ".css":
			styles = append(styles, content...)
		default:
			b.files[name] = newFile(name, content)
		}

		return err
	})
	if err != nil {
		return nil, err
	}

	b.files["style.css"] = newFile("style.css", styles) // as one file they compress better

	// boot.js uses this list to fetch every file of one version.
	b.files["files.txt"] = newFile("files.txt", []byte(strings.Join(slices.Sorted(maps.Keys(b.files)), "\n")))
	b.base = fmt.Sprintf("/ui/%x/", digest.Sum(nil)[:8])
	if b.page, err = b.renderPage("app.js"); err != nil {
		return nil, err
	}

	b.gallery, err = b.renderPage("gallery.js")
	return b, err
}

// trimSource removes indentation and the comments that begin a line, which are a seventh of the compressed size. Line
// numbers stay. It does not parse, so no line of a template literal may begin with significant space, // or /*.
func trimSource(source []byte) []byte {
	var out []byte
	inComment := false
	for line := range bytes.Lines(source) {
		line = bytes.TrimLeft(line, " ")
		if inComment || bytes.HasPrefix(line, []byte("/*")) {
			var ended bool
			_, line, ended = bytes.Cut(line, []byte("*/"))
			inComment = !ended
		}

		if inComment || bytes.HasPrefix(line, []byte("//")) {
			line = []byte("\n")
		}

		out = append(out, line...)
	}

	return out
}

// renderPage returns the page that runs a module.
func (b *bundle) renderPage(main string) (*file, error) {
	page, err := template.ParseFS(embedded, "index.html")
	if err != nil {
		return nil, err
	}

	var out bytes.Buffer
	err = page.Execute(&out, map[string]any{"Base": b.base, "Modules": b.imports(main)})
	return newFile("index.html", out.Bytes()), err
}

// imports returns a module and all that it imports statically. The page preloads them, so that they load in parallel.
func (b *bundle) imports(main string) []string {
	statement := regexp.MustCompile(`(?m)^(?:import|(?:import|export|\})[^"\n]* from) "(\.[^"]+)"`)
	modules := []string{main}
	for i := 0; i < len(modules); i++ {
		module, ok := b.files[modules[i]]
		if !ok {
			continue
		}

		for _, match := range statement.FindAllSubmatch(module.content, -1) {
			if name := path.Join(path.Dir(modules[i]), string(match[1])); !slices.Contains(modules, name) {
				modules = append(modules, name)
			}
		}
	}

	return modules
}

func newFile(name string, content []byte) *file {
	return &file{
		kind:    contentType(name),
		content: content,
		gzipped: sync.OnceValue(func() []byte {
			var out bytes.Buffer
			w, _ := gzip.NewWriterLevel(&out, gzip.BestCompression) // the level is valid, and a buffer never fails
			_, _ = w.Write(content)
			_ = w.Close()
			return out.Bytes()
		}),
	}
}

// contentType does not use package mime, whose responses depend on the operating system.
func contentType(name string) string {
	switch path.Ext(name) {
	case ".html":
		return "text/html; charset=utf-8"
	case ".js":
		return "text/javascript; charset=utf-8"
	case ".css":
		return "text/css; charset=utf-8"
	case ".svg":
		return "image/svg+xml"
	case ".woff2":
		return "font/woff2"
	}

	return "text/plain; charset=utf-8"
}
