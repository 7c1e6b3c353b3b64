package api_test

import (
	"strings"
	"testing"
	"testing/fstest"

	"github.com/muster-hq/muster/fsm/model/filetree"
)

func TestTreeIsUploadedAsAnArchive(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.play([]exchange{
		{"POST", inAcme + "/applications/",
			`{"name": "site", "trees": [{"name": "t", "path": "/srv/t", "templates": ["*"]}]}`, 201, ""},
		{"POST", web1 + "/applications/", `{"application": "site"}`, 201, ""},
	})

	tree, err := filetree.Read(fstest.MapFS{"d/page": {Data: []byte("${word!'hello'}\n")}}, ".")
	if err != nil {
		t.Fatal(err)
	}

	archive, err := tree.Pack()
	if err != nil {
		t.Fatal(err)
	}

	// Pack doesn't look at the entries, so this is an archive such as another client might send.
	tree.Entries[1].Path = "d/.vault_pass"
	withPassword, err := tree.Pack()
	if err != nil {
		t.Fatal(err)
	}

	const trees = inAcme + "/applications/site/trees/"
	for _, c := range []struct {
		path, archive string
		status        int
		want          string
	}{
		{"t/content?dry_run=true", string(archive), 200, "+hello"},
		{"t/content", string(archive), 200, ""},
		{"t/content", string(archive[:30]), 400, "not a complete tar"},
		{"t/content", string(withPassword), 400, "is a password file of Ansible"},
		{"other/content", "no archive", 404, "has no tree"},
	} {
		body, kind := form("file", c.archive)
		if a := s.raw("POST", trees+c.path, body, "Content-Type", kind); a.status != c.status ||
			!strings.Contains(a.body, c.want) {
			t.Errorf("%s: %d %s", c.path, a.status, a.body)
		}
	}

	if a := s.raw("GET", trees+"t/content", ""); a.body != string(archive) {
		t.Errorf("the download differs from the upload: %d %q", a.status, a.body)
	}

	s.play([]exchange{
		{"GET", web1 + "/applications/site/files/t%2Fd%2Fpage", "", 200, "hello"},
		{"POST", web1 + "/settings/?dry_run=true", `{"key": "word", "value": "goodbye"}`, 200, "+goodbye"},
	})
}
