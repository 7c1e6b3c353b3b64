// Command gen writes the files that derive from the route table and from the Go types of the API: the Go client's
// methods, the OpenAPI document, the reference pages of routes and resource types, and the two JSON files that package
// spec embeds.
//
// Run it with "go generate ./api/spec". Its only argument is the root directory of the repository.
package main

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
)

// files has the contents of generated files by their paths in the repository.
type files map[string]string

// generator derives some files from the compiled packages, and from the sources in the repository. No generator reads
// the output of another, so one run updates everything.
type generator func(repository fs.FS) (files, error)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: gen REPOSITORY")
		os.Exit(2)
	}

	if err := run(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "gen:", err)
		os.Exit(1)
	}
}

// run replaces the generated files below root. If a generator fails, it changes nothing.
func run(root string) error {
	all := files{}
	for _, generate := range []generator{descriptions, resourceTypes, goClient, openAPI, routesPage, resourcePages} {
		generated, err := generate(os.DirFS(root))
		if err != nil {
			return err
		}

		maps.Copy(all, generated)
	}

	// The page of a resource type that no longer exists must not stay.
	if err := os.RemoveAll(filepath.Join(root, resourcePagesDir)); err != nil {
		return err
	}

	if err := os.Mkdir(filepath.Join(root, resourcePagesDir), 0o755); err != nil {
		return err
	}

	for name, content := range all {
		if err := os.WriteFile(filepath.Join(root, name), []byte(content), 0o644); err != nil {
			return err
		}
	}

	return nil
}
