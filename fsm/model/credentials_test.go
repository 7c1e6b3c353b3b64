package model_test

import (
	"slices"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/redact"
)

func TestCredentialNames(t *testing.T) {
	for name, want := range map[string]bool{
		"Authorization": true, "authorization": true, "Proxy-Authorization": true, "Cookie": true,
		"X-Api-Key": true, "x_api_key": true, "apikey": true,
		"X-Gitlab-Token": true, "X-Vault-Token": true, "client_secret": true, "PASSWORD": true, "passwd": true,
		"key": true, "X-Auth": true, "auth": true,
		"Content-Type": false, "Accept": false, "X-Request-Id": false, "monkey": false, "author": false,
		"keyboard": false, "": false, "X-Event": false,
	} {
		if got := redact.IsSecretHeader(name); got != want {
			t.Errorf("%q: %v", name, got)
		}

		if got := (model.Pair{Name: name}).Hidden(); got != want {
			t.Errorf("a pair %q: %v", name, got)
		}
	}

	if !(model.Pair{Name: "Accept", Secret: true}).Hidden() {
		t.Error("a pair that is marked is shown")
	}
}

func TestTypesTakeTheirSecretsFromTags(t *testing.T) {
	want := map[string][]string{
		"applicationkey": {"token", "secretKey"},
		"git":            {"token"},
		"notification":   {"value"},
		"webhook":        {"token", "signingSecret"},
	}
	for _, kind := range model.Types() {
		if got := kind.Secrets(); !slices.Equal(got, want[kind.Name]) {
			t.Errorf("the secrets of %s are %v, want %v", kind.Name, got, want[kind.Name])
		}
	}
}
