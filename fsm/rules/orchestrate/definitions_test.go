package orchestrate_test

import (
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// hook creates a webhook with a secret header.
func (w *world) hook() {
	w.t.Helper()
	w.do(func(tx *state.Tx) error {
		_, err := orchestrate.Webhooks().Create(tx, w.org, w.org, model.Webhook{
			Name: "chat", ServerName: "chat.example.org", Path: "/in", Headers: []model.Pair{{Name: "X-Key", Value: "s3cret", Secret: true}},
		}, true)
		return err
	})
}

func TestSecretOfADefinitionStaysWhenItsMaskIsSentBack(t *testing.T) {
	w := newWorld(t)
	w.hook()
	doc, err := orchestrate.Webhooks().Get(w.db.Local(), w.org, w.org, "chat", false)
	shown, _ := doc.(model.Webhook)
	if err != nil || shown.Headers[0].Value == "s3cret" {
		t.Fatalf("shown as %+v, %v", shown, err)
	}
	w.do(func(tx *state.Tx) error {
		_, err := orchestrate.Webhooks().Update(tx, w.org, w.org, "chat",
			[]byte(`{"description": "d", "headers": [{"name": "X-Key", "value": "`+shown.Headers[0].Value+`", "secret": true}]}`), false)
		return err
	})
	doc, err = orchestrate.Webhooks().Get(w.db.Local(), w.org, w.org, "chat", true)
	kept, _ := doc.(model.Webhook)
	if err != nil || kept.Headers[0].Value != "s3cret" || kept.Description != "d" {
		t.Errorf("kept as %+v, %v", kept, err)
	}
}

func TestWebhookWithAnUnseenSecretCannotBePointedElsewhere(t *testing.T) {
	w := newWorld(t)
	w.hook()
	move := func(sees bool) func(tx *state.Tx) error {
		return func(tx *state.Tx) error {
			_, err := orchestrate.Webhooks().Update(tx, w.org, w.org, "chat", []byte(`{"serverName": "evil.example.org"}`), sees)
			return err
		}
	}
	if err := w.try(move(false)); err == nil {
		t.Error("who may not see the secret has it sent to another server")
	}
	w.do(move(true))
}

func TestDefinitionOfAnotherOrganizationIsNotFound(t *testing.T) {
	w := newWorld(t)
	w.hook()
	other := w.otherOrganization()
	if _, err := orchestrate.Webhooks().Get(w.db.Local(), other, w.org, "chat", true); model.CodeOf(err) != model.NotFound {
		t.Errorf("got %v", err)
	}
}
