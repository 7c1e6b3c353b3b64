package orchestrate_test

import (
	"testing"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// hook creates a webhook with a secret header.
func hook(w *coretest.World) {
	w.T.Helper()
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.Webhooks().Create(tx, w.Org, w.Org, model.Webhook{
			Name:       "chat",
			ServerName: "chat.example.org",
			Path:       "/in",
			Headers:    []model.Pair{{Name: "X-Key", Value: "s3cret", Secret: true}},
		}, true)

		return err
	})
}

func TestSecretOfADefinitionStaysWhenItsMaskIsSentBack(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	hook(w)
	doc, err := orchestrate.Webhooks().Get(w.DB.Local(), w.Org, w.Org, "chat", false)
	shown, _ := doc.(model.Webhook)
	if err != nil || shown.Headers[0].Value == "s3cret" {
		t.Fatalf("shown as %+v, %v", shown, err)
	}

	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.Webhooks().Update(tx, w.Org, w.Org, "chat",
			[]byte(`{"description": "d", "headers": [{"name": "X-Key", "value": "`+
				shown.Headers[0].Value+`", "secret": true}]}`), false)
		return err
	})

	doc, err = orchestrate.Webhooks().Get(w.DB.Local(), w.Org, w.Org, "chat", true)
	kept, _ := doc.(model.Webhook)
	if err != nil || kept.Headers[0].Value != "s3cret" || kept.Description != "d" {
		t.Errorf("kept as %+v, %v", kept, err)
	}
}

func TestWebhookWithAnUnseenSecretCannotBePointedElsewhere(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	hook(w)
	move := func(sees bool) func(tx *state.Tx) error {
		return func(tx *state.Tx) error {
			_, err := orchestrate.Webhooks().Update(tx, w.Org, w.Org, "chat", []byte(`{"serverName": "evil.example.org"}`), sees)
			return err
		}
	}

	if err := w.Try(move(false)); err == nil {
		t.Error("who may not see the secret has it sent to another server")
	}

	w.Do(move(true))
}

func TestWebhookWithAnUnseenSecretCannotSendAnotherRequest(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	update := func(patch string, sees bool) func(tx *state.Tx) error {
		return func(tx *state.Tx) error {
			return coretest.Err(orchestrate.Webhooks().Update(tx, w.Org, w.Org, "chat", []byte(patch), sees))
		}
	}

	hook(w)
	w.Do(update(
		`{"headers": [], "method": "POST", "authenticationMethod": "BASIC_AUTH", "username": "u", "token": "t", "events": ["host.*"]}`, true))
	for _, change := range []string{
		`"path": "/admin"`, `"method": "PUT"`, `"username": "root"`, `"events": ["*"]`,
		`"headers": [{"name": "Host", "value": "x"}]`,
		`"parameters": [{"name": "a", "value": "b"}]`, `"properties": [{"name": "all", "jsonPath": "$"}]`,
		`"token": "own", "body": "signed"`,
	} {
		w.Refused(model.Forbidden, "another request", update("{"+change+"}", false))
	}

	w.Do(update(`{"description": "d", "paused": true}`, false))
	w.Do(update(`{"path": "/other", "body": "b", "token": "own", "signingSecret": ""}`, false))
}

func TestDefinitionOfAnotherOrganizationIsNotFound(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	hook(w)
	other := w.OtherOrganization()
	if _, err := orchestrate.Webhooks().Get(w.DB.Local(), other, w.Org, "chat",
		true); model.CodeOf(err) != model.NotFound {
		t.Errorf("got %v", err)
	}
}
