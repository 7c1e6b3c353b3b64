package api_test

import "testing"

func TestCollectionsAreServedWithTheirSchemas(t *testing.T) {
	t.Parallel()
	newSite(t).play([]exchange{
		{"GET", "/collections/", "", 200, `"name":"packages"`},
		{"GET", "/collections/links", "", 200, "draft/2020-12"},
		{"GET", "/collections/link", "", 404, "did you mean"},
	})
}

func TestStatesOfEntriesDoNotRevealFiles(t *testing.T) {
	t.Parallel()
	s := newSite(t, withAgents(&fakeAgents{})).seed()
	s.user("rita", "readonly", "acme")
	s.play([]exchange{{
		"GET", web1 + "/instance/status/lines/%2Fetc%2Fshadow%23root", "", 404, "no application of the host describes",
	}})
	if a := s.raw("GET", web1+"/instance/status/cron/backup", "", "Authorization",
		basicAuth("rita", "rita-password")); a.status != 403 {
		t.Errorf("a reader got %d %s", a.status, a.body)
	}
}
