package site

import (
	"fmt"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// keySigningSecret is the field of a webhook that Muster generates unless the site declares it.
const keySigningSecret = "signingSecret"

// signingSecretRow returns the row for a webhook's former signing secret, without a value. Its key includes the
// receiver and the body, because only someone who may read the secret may have it sign another message.
func (c *Comparison) signingSecretRow(webhook *Object) *model.FormerSecretRow {
	body, _ := webhook.Doc.Get("body").(string)
	return &model.FormerSecretRow{
		Site:      c.request.Site,
		OwnerPath: fmt.Sprint(webhook.home, "/", webhook.Doc.Get("serverName"), "/", state.Digest([]byte(body))),
		Setting:   model.SettingRow{Owner: model.Owner{OrgID: c.org.Row.ID}, Name: keySigningSecret},
	}
}

// keepSigningSecret notes the signing secret of a deleted webhook for Record, unless the site has declared it.
func (c *Comparison) keepSigningSecret(webhook *Object) {
	id := idIn(webhook.Doc)
	_, isDeclared := c.record.Fields[id][keySigningSecret]
	row, ok := state.Get[model.WebhookRow](c.org.State, id)
	if !ok || isDeclared || row.Document.SigningSecret == "" {
		return
	}

	former := c.signingSecretRow(webhook)
	former.Setting.Value = model.ToJSON(row.Document.SigningSecret)
	c.secrets.removed = append(c.secrets.removed, former)
}

// withSigningSecret returns the creation of a webhook with its former signing secret, if there is one.
func (c *Comparison) withSigningSecret(creation Operation) Operation {
	former, ok := state.Get[model.FormerSecretRow](c.org.State, c.signingSecretRow(creation.object).Key())
	if !ok || creation.object.Doc.Has(keySigningSecret) {
		return creation
	}

	secret, _ := model.Decode[string](former.Setting.Value) // keepSigningSecret has encoded it
	doc := creation.object.ownDoc(true)
	doc.SetValueForKey(keySigningSecret, secret)
	return creation.withBody(doc)
}

func (op Operation) createsWebhook() bool { return op.creates && op.object.Type.Name == "webhook" }
