package main

import (
	"os"
	"path/filepath"
	"testing"
)

func TestFailedBuildRestoresAndRebuildsTheOldCode(t *testing.T) {
	t.Parallel()
	const build = "commands: [{name: build, directory: /code, run: 'cp main ../built; grep -q good main'"
	for name, app := range map[string]string{
		"notify": "trees: [{name: code, path: /code, notify: run build}]\n" + build + "}]",
		"check":  "trees: [{name: code, path: /code}]\n" + build + ", check: cmp main ../built}]",
	} {
		t.Run(name, func(t *testing.T) {
			r := newTrial(t, "name: shop\n"+app)
			release := func(code string, status int, want string) {
				t.Helper()
				r.write(r.app, "trees/code/main", code)
				out := r.run("apply", status)
				for _, file := range []string{"code/main", "built"} {
					if got, err := os.ReadFile(filepath.Join(r.root, file)); string(got) != want {
						t.Fatalf("after the release %q, %s has %q (%v), want %q\n%s", code, file, got, err, want, out)
					}
				}
			}

			release("bad 1", 6, "bad 1") // a first installation has nothing to return to
			release("good 2", 2, "good 2")
			release("bad 3", 4, "good 2")
			release("good 4", 2, "good 4")
		})
	}
}
