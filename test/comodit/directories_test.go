//go:build lab

package comodit

import (
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
)

// goldenFormat2 has templates in fields of all types.
const goldenFormat2 = `{"format": 2, "name": "adapting", "parameters": [{"key": "workers", "value": "${_facts.cpus}"}, {"key": "sites", "value": []}],
	"packages": [{"name": "${item}", "each": ["nginx"]}], "services": [{"name": "nginx", "enabled": "${workers > 0}"}],
	"users": [{"name": "web", "uid": "${workers}", "password": "${hash}"}],
	"files": [{"name": "site", "each": "${sites}", "when": "${item.on}", "path": "/etc/${item.name}", "content": "listen ${item.port};"}],
	"resources": [{"collection": "ini", "name": "o", "each": {"a": 1}, "attributes": {"path": "/etc/o", "key": "${item.key}", "value": "${item.value}"}}]}`

// goldenWhole returns commands that create an organization with every kind of object that the published client exports.
func goldenWhole() []golden {
	return append(goldenWorld(), once([][2]string{
		{`environments|settings|add|acme|Dev|-j|{"key": "port", "value": "81"}`, " Value: 81\n"},
		{`organizations|settings|add|acme|-j|{"key": "big", "value": 9007199254740993}`, " Value: 9007199254740993\n"},
		{`applications|rpm-module|add|acme|web|-j|{"name": "nodejs", "stream": "20", "profile": "common", "enabled": true}`,
			"nodejs"},
		{`applications|gits|add|acme|web|-j|{"name": "site", "endpoint": "https://example.org/x.git", "branch": "main", "authenticationMethod": "HTTPS"}`, "site"},
		{`hosts|add|acme|Dev|-j|{"name": "web 1", "platform": "cloud", "distribution": "os", "applications": ["web"], "settings": [{"key": "own", "value": {"a": [1]}}]}`, " State: DEFINED\n"},
		{`applications|add|acme|-j|` + goldenFormat2, "adapting"},
		{`hosts|add|acme|Dev|-j|{"name": "bare"}`, " State: DEFINED\n"},
		{`organizations|jobs|add|acme|-j|{"name": "night", "cron": "0 22 * * *", "action": "STOP_HOST", "input": "organizations/acme/environments/Dev/hosts/web 1"}`, "night"},
		{`organizations|hostgroups|add|acme|-j|{"name": "G", "hosts": [{"position": 0, "organization": "acme", "environment": "Dev", "host": "web 1"}]}`, "Dev/web 1"},
		{`organizations|orchestrations|add|acme|-j|{"name": "O", "applicationsOperations": [{"application": "web", "handler": "reload", "position": 0}],` +
			` "orderedHostGroup": [{"position": 0, "hostGroup": {"name": "G"}}]}`, "web"},
		{`organizations|webhooks|add|acme|-j|{"name": "W", "serverName": "example.org", "path": "/", "signingSecret": "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"}`, "example.org"},
		{`hosts|provision|acme|Dev|web 1`, ""},
	}...)...)
}

// The published client can import its own export, and a site can copy what that client has created.
func TestPublishedClientFolders(t *testing.T) {
	dir := testenv.PublishedClient(t)
	n, password := devProcess(t)
	c := newComodit(t, dir, n.api, password)
	c.play(append(goldenWhole(), until(`hosts|show|acme|Dev|web 1`, " State: READY\n")))
	ours := filepath.Join(c.home, "ours")
	theirs := filepath.Join(c.home, "theirs")
	n.do(password, "export", ours, "--org", "acme", "--with-secrets")
	c.play(once([2]string{`organizations|export|acme|theirs`, "exporting web 1"}))

	c.play(once([][2]string{
		{`applications|import|acme|theirs/applications/web`, "conflict"},
		{`organizations|import|theirs|--dry-run`, "* Create orchestration 'O'"},
		{`hosts|instance|delete|acme|Dev|web 1`, ""},
	}...))

	c.play([]golden{until(`organizations|delete|acme|--force`, "")})
	c.play(once([][2]string{
		{`organizations|show|acme`, "Entity not found"},
		{`organizations|import|theirs`, "Executing 'Create application context 'web''"},
		{`hosts|applications|render-file|acme|Dev|web 1|web|site.conf`, "listen 81 of web 1;\n"},
		{`applications|files|show-content|acme|web|site.conf`, "listen ${port} of ${_host.name};\n"},
		{`organizations|export|acme|again`, "exporting web 1"},
	}...))

	sameFolders(t, theirs, filepath.Join(c.home, "again"))

	// Apply the site as a copy, and again after a host was deleted.
	apply := []string{"apply", ours, "--org", "copy", "--yes", "--detach"}
	n.do(password, apply...)
	c.play(once([][2]string{
		{`hosts|applications|render-file|copy|Dev|web 1|web|site.conf`, "listen 81 of web 1;\n"},
		{`hosts|delete|copy|Dev|bare|--force`, ""},
	}...))
	if out := n.do(password, apply...); !strings.Contains(out, "bare") {
		t.Errorf("the second apply says %s", out)
	}

	n.do(password, "plan", ours, "--org", "copy", "--detailed-exitcode")
	c.play(once([][2]string{
		{`environments|list|copy`, "Dev\n"},
		{`environments|show|copy|More`, "Entity not found"},
		{`environments|settings|show|copy|Dev|port`, " Value: 81\n"},
		{`hosts|show|copy|Dev|bare`, " State: DEFINED\n"},
	}...))
}

// ownFields returns the fields that differ between servers or over time, or that only Muster has.
func ownFields() []string {
	return []string{"uuid", "version", "access", "nextRun", "lastRun", "state", "sync"}
}

// sameFolders checks that all files of one directory exist in another with the same content. The other may have more
// files.
func sameFolders(t *testing.T, of, in string) {
	t.Helper()
	files := 0
	err := filepath.WalkDir(of, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}

		name, err := filepath.Rel(of, path)
		if err != nil {
			return err
		}

		files++
		old, err := os.ReadFile(path)
		if err != nil {
			return err
		}

		is, err := os.ReadFile(filepath.Join(in, name))
		if err != nil {
			if filepath.Base(name) != "instance.json" { // a DEFINED host has none
				t.Errorf("%s: %v", name, err)
			}

			return nil
		}

		a := any(string(old))
		b := any(string(is))
		if filepath.Ext(name) == ".json" {
			a = bare(t, old)
			b = bare(t, is)
		}

		// The owner of a job is whoever has imported it. The owner of a file, in contrast, must be kept.
		for _, doc := range []any{a, b} {
			if fields, ok := doc.(map[string]any); ok && strings.HasPrefix(name, "jobs/") {
				delete(fields, "owner")
			}
		}

		if !reflect.DeepEqual(a, b) {
			t.Errorf("%s: one wrote\n%s\nthe other\n%s", name, old, is)
		}

		return nil
	})
	if err != nil || files < 20 {
		t.Errorf("%d files are compared: %v", files, err)
	}
}

// bare parses a JSON document and removes the fields that always differ.
func bare(t *testing.T, text []byte) any {
	t.Helper()
	var v any
	if err := json.Unmarshal(text, &v); err != nil {
		t.Errorf("no JSON: %v: %s", err, text)
	}

	return without(v)
}

func without(v any) any {
	switch v := v.(type) {
	case map[string]any:
		for _, name := range ownFields() {
			delete(v, name)
		}

		for k := range v {
			v[k] = without(v[k])
		}
	case []any:
		for i := range v {
			v[i] = without(v[i])
		}
	}

	return v
}
