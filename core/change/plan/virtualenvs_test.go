package plan_test

import (
	"strings"
	"testing"
)

func TestVirtualenvFollowsTheFilesAndCodeOfItsApplication(t *testing.T) {
	t.Parallel()
	w := newAdapting(t, `{"format": 2, "name": "shop", "parameters": [{"key": "version", "value": "v1"}, {"key": "n", "value": 1}],
		"files": [{"name": "f", "path": "/f", "content": "${n}"}],
		"resources": [{"collection": "git", "name": "code", "attributes": {"path": "/code", "url": "/o", "revision": "${version}"}},
			{"collection": "virtualenvs", "name": "v", "attributes": {"path": "/v"}}],
		"services": [{"name": "s", "enabled": true}], "handlers": [{"on": ["file://f"], "do": []}]}`)
	w.expectBrief("version", `"v2"`, "git /code, virtualenvs /v, services s restart[0 1]")
	w.expectBrief("n", "2", "files /f, virtualenvs /v, services s restart[1]")
}

func TestOnlyTheEnvironmentOfAVirtualenvReadsSecrets(t *testing.T) {
	t.Parallel()
	for attribute, isRefused := range map[string]bool{`"packages": ["${token}"]`: true, `"environment": {"A": "${token}"}`: false} {
		w := newAdapting(t, `{"format": 2, "name": "shop", "parameters": [{"key": "token", "value": "sesame", "schema": {"secret": true}}],
			"resources": [{"collection": "virtualenvs", "name": "v", "attributes": {"path": "/v", `+attribute+`}}]}`)
		if failure := w.Change(w.HostID).Tasks[0].Fail; strings.Contains(failure, "every user") != isRefused {
			t.Errorf("%s: the error is %q", attribute, failure)
		}
	}
}
