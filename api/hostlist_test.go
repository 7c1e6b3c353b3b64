package api_test

import (
	"strings"
	"testing"
)

func TestListOfHostsNeedsTheRightToReadThem(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("dev", "users", "acme/Dev")
	s.play([]exchange{
		{"POST", inAcme + "/environments/", `{"name": "Hidden"}`, 201, ""},
		{"POST", inAcme + "/roles/", `{"name": "unseen", "q": "label.a:b"}`, 201, ""},
	})

	for _, selector := range []string{
		"*", "env:Hidden", "env:Dev,Hidden", "env:Dev or label.a:b", "-env:Dev", "env:*", "env:Hiden", "env:Dev role:unsen",
	} {
		a := s.act("dev", "POST", web1+"/settings/?dry_run=true", `{"key": "k", "hosts": "`+selector+`"}`)
		if a.status != 403 || strings.Contains(a.body, "Hidden") || strings.Contains(a.body, "unseen") {
			t.Errorf("%s: %d %s", selector, a.status, a.body)
		}
	}

	if a := s.act("dev", "POST", web1+"/settings/", `{"key": "k", "hosts": "env:Dev role:unseen"}`); a.status != 201 {
		t.Errorf("the own environment: %d %s", a.status, a.body)
	}

	if a := s.act("dev", "GET", inAcme+"/sealing-key", ""); a.status != 200 || !strings.Contains(a.body, `"age1`) {
		t.Errorf("the public key: %d %s", a.status, a.body)
	}

	s.play([]exchange{
		{"DELETE", inAcme + "/roles/unseen", "", 409, "settings/k would no longer work"},
		{"PUT", web1 + "/settings/k", `{"hosts": "env:Dev role:unseen", "value": [1], "version": 1}`, 400, "leave out hosts"},
		{"PUT", web1 + "/settings/k", `{"generate": 8, "value": "x"}`, 400, "keep one"},
		{"PUT", web1 + "/settings/k?obfuscate=true", `{"generate": 8}`, 200, `"value":"********"`},
		{"PUT", web1 + "/settings/k", `{"hosts": "*", "schema": null}`, 200, `"hosts":"*"`},
		{"PUT", web1 + "/settings/k", `{"value": [1]}`, 200, `"value":[1]}`},
	})
}

func TestValueBesideHostsOrSealedIsRefused(t *testing.T) {
	t.Parallel()
	at := inAcme + "/settings/"
	sealed := `"sealed": "0.` + strings.Repeat("A", 200) + `"`
	newSite(t).seed().play([]exchange{
		{"POST", at, `{"key": "k", "value": "mine", "hosts": "*"}`, 400, "leave out hosts"},
		{"POST", at, `{"key": "k", "value": "mine", ` + sealed + `}`, 400, "keep one"},
		{"POST", inAcme + "/environments/", `{"name": "E", "settings": [{"key": "k", "value": [], "hosts": "*"}]}`,
			400, "leave out hosts"},
		{"POST", at, `{"key": "k", "hosts": "label.a:b"}`, 201, `"value":[]`},
		{"PUT", at + "k", `{"value": "mine", "hosts": "label.a:c"}`, 400, "leave out hosts"},
		{"PUT", at + "k", `{"value": "mine", ` + sealed + `}`, 400, "keep one"},
		{"PUT", at, `{"newOrUpdatedSettings": [{"key": "k", "value": "mine", "hosts": "label.a:b"}]}`,
			400, "leave out hosts"},
		// These repeat a response.
		{"PUT", at + "k", `{"value": [], "hosts": "label.a:c"}`, 200, "label.a:c"},
		{"PUT", at + "k", `{"value": [{"name": "gone"}], "hosts": "label.a:d", "version": 1}`, 200, "label.a:d"},
		{"POST", at, `{"key": "copy", "value": [], "hosts": "label.a:d", "version": 3}`, 201, ""},
		{"PUT", at + "k", `{"schema": {"type": "array"}}`, 200, "label.a:d"},
	})
}
