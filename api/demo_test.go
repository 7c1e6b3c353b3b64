package api_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/internal/testenv"
)

// The demo applications are returned with all their fields (contract section 3.5).
func TestDemoApplicationsRoundTrip(t *testing.T) {
	t.Parallel()
	demos := testenv.Shared(t, "demo-apps")
	found, err := filepath.Glob(filepath.Join(demos, "*", "definition.json"))
	if err != nil || len(found) == 0 {
		t.Fatalf("no definition.json under %s: %v", demos, err)
	}

	s := newSite(t)
	s.call(s.admin, client.Op{Name: "organizations.create", Body: map[string]any{"name": "acme"}}, nil)
	for _, path := range found {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}

		var sent, got map[string]any
		if err := json.Unmarshal(text, &sent); err != nil {
			t.Fatalf("%s: %v", path, err)
		}

		name, _ := sent["name"].(string)
		if a := s.raw("POST", "/organizations/acme/applications/", string(text)); a.status != 201 {
			t.Errorf("%s: %d %s", path, a.status, a.body)
			continue
		}

		s.call(s.admin, client.Op{Name: "applications.show", Params: map[string]string{"org": "acme", "app": name}}, &got)
		for _, ours := range []string{
			"organization", "price", "version", "canPull", "canPush", "uuid", "publishedAs", "purchasedAs", "locked",
		} {
			delete(sent, ours)
			delete(got, ours)
		}

		dropVersions(sent)
		dropVersions(got)
		for field, want := range sent {
			if !reflect.DeepEqual(got[field], want) {
				t.Errorf("%s: %s came back as %v, not %v", name, field, got[field], want)
			}
		}
	}
}

// dropVersions removes the versions, which the server sets.
func dropVersions(v any) {
	switch v := v.(type) {
	case map[string]any:
		delete(v, "version")
		delete(v, "uuid")
		for _, e := range v {
			dropVersions(e)
		}
	case []any:
		for _, e := range v {
			dropVersions(e)
		}
	}
}
