package main

import (
	"io/fs"
	"os"
	"testing"
)

func repository() fs.FS { return os.DirFS("../../..") }

// checkInSync compares the files of a generator with the ones in the repository, and returns them.
func checkInSync(t *testing.T, generate generator) files {
	t.Helper()
	generated, err := generate(repository())
	if err != nil {
		t.Fatal(err)
	}

	for name, want := range generated {
		if got, err := fs.ReadFile(repository(), name); err != nil || string(got) != want {
			t.Errorf("%s is missing or out of date: run go generate ./api/spec", name)
		}
	}

	return generated
}

func TestDescriptionsAreInSync(t *testing.T)  { checkInSync(t, descriptions) }
func TestResourceTypesAreInSync(t *testing.T) { checkInSync(t, resourceTypes) }
func TestClientIsInSync(t *testing.T)         { checkInSync(t, goClient) }
func TestOpenAPIIsInSync(t *testing.T)        { checkInSync(t, openAPI) }
func TestReferenceIsInSync(t *testing.T)      { checkInSync(t, routesPage) }

func TestResourcePagesAreInSync(t *testing.T) {
	pages := checkInSync(t, resourcePages)
	if entries, _ := fs.ReadDir(repository(), resourcePagesDir); len(entries) != len(pages) {
		t.Errorf("%s has %d files, want %d: run go generate ./api/spec", resourcePagesDir, len(entries), len(pages))
	}
}
