package api_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/library"
)

const copies = inAcme + "/purchased/applications/"

func TestStoreServesTheLibraryAndEveryCopyIsUnedited(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	for _, name := range library.Names() {
		app, _ := library.Get(name)
		s.play([]exchange{
			{"GET", "/store/applications/" + app.ID(), "", 200, `"name":"` + name + `"`},
			{"POST", copies, `{"published": "` + app.ID() + `", "name": "", "forceUpdate": false}`,
				201, `"canPull":false,"edited":false`},
		})
	}

	s.play([]exchange{
		{"GET", "/store/applications/?filter=public&org_name=acme", "", 200, `"name":"node-exporter"`},
		{"GET", "/store/applications/?filter=private", "", 200, `"items":[]`},
		{"GET", "/store/applications/?filter=mine", "", 400, "filter"},
		{"GET", "/store/applications/node-exportr", "", 404, "did you mean"},
		{"GET", "/store/distributions/", "", 501, "not built"},
		{"POST", "/store/applications/", `{}`, 501, "not built"},
		{"POST", copies, `{"published": "node-exporter"}`, 409, "node-exporter"},
		{"POST", copies, `{"published": "nothing"}`, 400, "the library has no application"},
		{"GET", copies, "", 200, `"library":"node-exporter"`},
		{"GET", copies + "web", "", 404, "not a copy from the library"},
		{"PUT", copies + "web", `{"forceUpdate": true}`, 404, "not a copy from the library"},
		{"GET", inAcme + "/applications/node-exporter", "", 200, `"purchasedAs":"`},
	})
}

func TestPullReplacesAnOutdatedCopyAndRefusesAnEditedOne(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	old, _ := library.Get("node-exporter")
	old.Source = strings.Replace(old.Source, "value: 9100", "value: 9000", 1)
	doc, _ := old.Document()
	doc.Name = "metrics"
	const app = inAcme + "/applications/metrics"
	s.play([]exchange{
		{"POST", inAcme + "/applications/", string(model.ToJSON(doc)), 201, ""},
		{"GET", app, "", 200, `"canPull":true`},
		{"PUT", app, `{"drift": "enforce"}`, 200, ""},
		{"GET", copies + "metrics", "", 200, `"canPull":true,"edited":false`},
		{"PUT", copies + "metrics", `{}`, 200, `"canPull":false,"edited":false`},
		{"GET", app, "", 200, `"drift":"enforce"`},
		{"GET", app, "", 200, `"value":9100`},
		{"PUT", app + "/parameters/node_exporter_key", `{"value": "mine"}`, 200, ""},
		{"PUT", copies + "metrics", `{}`, 409, "was edited"},
		{"PUT", copies + "metrics", `{"forceUpdate": true}`, 200, `"edited":false`},
	})
}

func TestOnlyDesignersOfTheOrganizationAddFromTheLibrary(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	ctx := t.Context()
	exporter := model.ApplicationContext{Application: "node-exporter"}
	operator := s.user("operator", "", "")
	s.play([]exchange{
		{"PUT", web1 + "/groups/admin", `{"users": [{"username": "operator"}]}`, 200, ""},
		{"POST", web1 + "/applications/", `{"application": "node-exporter"}`, 400, "does not exist"},
		{"POST", "/organizations/", `{"name": "rival"}`, 201, ""},
	})

	if _, err := operator.InstallApplication(ctx, "acme", "Dev", "web1", exporter,
		client.WithLibrary(true)); model.CodeOf(err) != model.Forbidden {
		t.Errorf("the administrator of a host added an application: %v", err)
	}

	if _, err := s.admin.InstallApplication(ctx, "acme", "Dev", "web1", exporter, client.WithLibrary(true)); err != nil {
		t.Fatal(err)
	}

	ours, err := s.admin.GetLibraryCopy(ctx, "acme", "node-exporter")
	if err != nil {
		t.Fatal(err)
	}

	if _, err := s.admin.UpdateLibraryCopy(ctx, "rival", ours.UUID,
		spec.Pull{ForceUpdate: true}); model.CodeOf(err) != model.NotFound {
		t.Errorf("another organization reached the copy by its id: %v", err)
	}
}

func TestRoleCopiesTheLibraryApplicationsThatItNames(t *testing.T) {
	t.Parallel()
	const role = `{"name": "cache", "q": "label.tier:cache", "applications": ["redis"]}`
	newSite(t).seed().play([]exchange{
		{"POST", inAcme + "/roles/", role, 400, "redis"},
		{"POST", inAcme + "/roles/?library=true", role, 201, `"redis"`},
		{"PUT", inAcme + "/roles/cache?library=true", `{"applications": ["redis", "base"]}`, 200, `"base"`},
		{"GET", copies + "redis", "", 200, `"edited":false`},
		{"GET", copies + "base", "", 200, `"edited":false`},
	})
}

// An author can write any digest into copyOf, also in a clone that no host has.
func TestLibraryDigestConfirmsNoGuess(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("eve", model.GroupAuthors, "acme")
	for name, source := range map[string]string{
		"default":  "parameters: [{key: token, value: SECRET, schema: {secret: true}}]",
		"password": "users: [{name: shop, password: $6$salt$SECRET}]",
	} {
		version := func(secret string) model.Application {
			app, _ := library.Get("redis")
			app.Source = "format: 2\n" + strings.Replace(source, "SECRET", secret, 1)
			doc, err := app.Document()
			if err != nil {
				t.Fatal(err)
			}

			return doc
		}

		original := version("hunter2")
		original.Name = name
		original.CopyOf = ""
		s.do("POST", inAcme+"/applications/", string(model.ToJSON(original)))

		clone := name + "-clone"
		s.act("eve", "PUT", inAcme+"/applications/"+name+"/_clone?name="+clone, "")
		for _, guess := range []string{"hunter2", "hunter3"} {
			s.act("eve", "PUT", inAcme+"/applications/"+clone, `{"copyOf": "`+version(guess).CopyOf+`"}`)
			if a := s.act("eve", "GET", copies+clone, ""); !strings.Contains(a.body, `"edited":true`) {
				t.Errorf("the %s %s: %d %s", name, guess, a.status, a.body)
			}
		}
	}
}
