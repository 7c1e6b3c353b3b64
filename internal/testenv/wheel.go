package testenv

import (
	"archive/zip"
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"
)

// Wheel writes version 1.0 of a Python package with one empty module into dir, and returns the file's path.
func Wheel(t testing.TB, dir, name string) string {
	t.Helper()
	metadata := name + "-1.0.dist-info/"
	files := fstest.MapFS{
		name + ".py":          {},
		metadata + "METADATA": {Data: []byte("Metadata-Version: 2.1\nName: " + name + "\nVersion: 1.0\n")},
		metadata + "WHEEL":    {Data: []byte("Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")},
		metadata + "RECORD":   {},
	}

	var data bytes.Buffer
	archive := zip.NewWriter(&data)
	if err := errors.Join(archive.AddFS(files), archive.Close()); err != nil {
		t.Fatal(err)
	}

	path := filepath.Join(dir, name+"-1.0-py3-none-any.whl")
	if err := os.WriteFile(path, data.Bytes(), 0o644); err != nil {
		t.Fatal(err)
	}

	return path
}
