//go:build lab

package comodit

import (
	"encoding/json"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
)

func TestPublishedClientKeepsFormat2ThroughExportAndImport(t *testing.T) {
	dir := testenv.PublishedClient(t)
	n, password := devProcess(t)
	c := newComodit(t, dir, n.api, password)
	n.do(password, "org", "create", "first")
	n.do(password, "org", "create", "second")
	for name, field := range map[string]string{"nginx": "worker_processes ${workers}", "postgresql": `"generate"`} {
		n.do(password, "app", "create", "--org", "first", "-f", filepath.Join("testdata", "format2", name+".yaml"))
		shown := func(org string) any {
			text := n.do(password, "app", "show", name, "--org", org, "--contents", "-o", "json")
			var doc map[string]any
			if err := json.Unmarshal([]byte(text), &doc); err != nil || !strings.Contains(text, field) {
				t.Fatalf("%s lacks %s: %v", text, field, err)
			}

			delete(doc, "organization")
			files, _ := doc["files"].([]any)
			for _, f := range files { // the client uploads empty content for an absent file, which ignores it
				if f := f.(map[string]any); f["ensure"] == "absent" && f["content"] == "" {
					delete(f, "content")
				}
			}

			return without(doc)
		}

		want := shown("first")
		c.play(once([][2]string{
			{"applications|export|first|" + name + "|" + name, "exporting " + name},
			{"applications|import|second|" + name, ""},
		}...))

		if got := shown("second"); !reflect.DeepEqual(got, want) {
			t.Errorf("the copy is\n%v\nthe original\n%v", got, want)
		}
	}
}
