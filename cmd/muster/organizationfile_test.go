package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/api/client"
)

// organizationFiles returns the files of an archive without sealed secrets, UUIDs and versions.
func organizationFiles(t *testing.T, path string) (names []string, contents map[string]string) {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}

	defer f.Close() //nolint:errcheck // read only

	r, err := archive.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}

	defer r.Close()

	contents = map[string]string{}
	own := regexp.MustCompile(`"(uuid|version)": .*`)
	for {
		file, err := r.Next()
		if errors.Is(err, io.EOF) {
			return names, contents
		}

		if err != nil {
			t.Fatal(err)
		}

		if file.Name != archive.SecretsFile {
			names = append(names, file.Name)
			contents[file.Name] = own.ReplaceAllString(string(file.Content), "")
		}
	}
}

// An organization is exported from one cluster, imported into another, and exported again. Both files have the same
// content.
func TestOrganizationMovesBetweenClusters(t *testing.T) {
	t.Parallel()
	old := startNode(t, "n1")
	fresh := startNode(t, "m1")
	pw := old.passwordFile()
	first := fresh.passwordFile()
	old.do(pw, "org", "create", "acme", "--populate")
	cl, err := old.client(pw)
	if err != nil {
		t.Fatal(err)
	}

	for h := range 50 {
		op := client.Op{
			Name:   "hosts.create",
			Params: map[string]string{"org": "acme", "env": "Default"},
			Body: map[string]any{
				"name":         fmt.Sprintf("host %03d", h),
				"platform":     "Demo Platform",
				"applications": []string{"Wordpress"},
				"settings": []any{map[string]any{
					"key":    "password",
					"value":  fmt.Sprintf("s3cret-%d", h),
					"schema": map[string]any{"secret": true},
				}},
			},
		}

		if err := cl.Call(t.Context(), op, nil); err != nil {
			t.Fatal(err)
		}
	}

	dir := t.TempDir()
	one := filepath.Join(dir, "one")
	two := filepath.Join(dir, "two")
	open := filepath.Join(dir, "open")
	pass := textFile(t, "pass", "a passphrase of some length\n")
	old.do(pw, "org", "export", "acme", "--file", one, "--passphrase-file", pass)
	if st, err := os.Stat(one); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("the file: %v, %v", st, err)
	}

	out := fresh.do(first, "org", "import", one, "--passphrase-file", pass, "-o", "json")
	if !strings.Contains(out, `"host": 50`) || !strings.Contains(out, `"leftOutCount": 0`) {
		t.Errorf("import: %s", out)
	}

	fresh.do(first, "org", "export", "acme", "--file", two, "--passphrase-file", pass)
	names, previous := organizationFiles(t, one)
	again, is := organizationFiles(t, two)
	if len(names) < 150 || !slices.Equal(names, again) {
		t.Fatalf("%d files, then %d", len(names), len(again))
	}

	for _, name := range names {
		if previous[name] != is[name] {
			t.Fatalf("%s was\n%s\nand is\n%s", name, previous[name], is[name])
		}
	}

	shown := fresh.do(first, "setting", "show", "password", "--org", "acme", "--env", "Default", "--host",
		"host 023", "-o", "json", "--show-secrets")
	if !strings.Contains(shown, "s3cret-23") {
		t.Errorf("a secret after the import: %s", shown)
	}

	_, errs, code := muster(t, old.as(pw, "org", "export", "acme", "--file", open)...)
	if code != exitDone || !strings.Contains(errs, "50 secrets are not in the file") {
		t.Errorf("without a passphrase: status %d, %s", code, errs)
	}

	out, errs, code = muster(t, fresh.as(first, "org", "import", open, "--name", "acme 2")...)
	if code != exitDone || !strings.Contains(out, "acme 2") || !strings.Contains(errs, "50 secrets were omitted") {
		t.Errorf("import of it: status %d, %s%s", code, out, errs)
	}

	if _, errs, code := muster(t, fresh.as(first, "org", "import", one)...); code != exitConflict ||
		!strings.Contains(errs, "taken") {
		t.Errorf("under a name that is taken: status %d, %s", code, errs)
	}

	b, err := os.ReadFile(one)
	if err != nil {
		t.Fatal(err)
	}

	b[len(b)/2] ^= 4
	if _, errs, code := muster(t,
		fresh.as(first, "org", "import", textFile(t, "bad", string(b)), "--name", "x")...); code != exitFailed {
		t.Errorf("a damaged file: status %d, %s", code, errs)
	}

	if _, errs, code := muster(t, old.as(pw, "org", "export", "acme")...); code != exitUsage ||
		!strings.Contains(errs, "--file") {
		t.Errorf("without a file: status %d, %s", code, errs)
	}
}
