package site

import (
	"fmt"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// keySigningSecret is the field of a webhook that Muster generates unless the site declares it.
const keySigningSecret = "signingSecret"

// signingSecretRow returns the row for a webhook's former signing secret, without a value. Its key includes the
// receiver and the body, because only someone who may read the secret may have it sign another message.
func (c *Comparison) signingSecretRow(webhook *Object) *model.FormerSecretRow {
	body, _ := webhook.Doc.Get("body").(string)

	// An update keeps the fields that it omits.
	if stored, ok := state.Get[model.WebhookRow](c.org.State, c.ids[webhook.home]); ok && !webhook.Doc.Has("body") {
		body = stored.Document.Body
	}

	return &model.FormerSecretRow{
		Site:      c.request.Site,
		OwnerPath: fmt.Sprint(webhook.home, "/", webhook.Doc.Get("serverName"), "/", state.Digest([]byte(body))),
		Setting:   model.SettingRow{Owner: model.Owner{OrgID: c.org.Row.ID}, Name: keySigningSecret},
	}
}

// declaresSigningSecret reports whether a site's webhook, which may be nil, has a value for its signing secret.
func declaresSigningSecret(webhook *Object) bool {
	if webhook == nil {
		return false
	}

	secret := webhook.Doc.Get(keySigningSecret)
	return !IsEmpty(secret) && secret != archive.Mask
}

// keepSigningSecret notes the signing secret of a server's webhook for Record, unless the site has declared it.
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

// withSigningSecret returns the write of a webhook with its former signing secret, if there is one.
func (c *Comparison) withSigningSecret(op Operation) Operation {
	former, ok := state.Get[model.FormerSecretRow](c.org.State, c.signingSecretRow(op.object).Key())
	if !ok {
		return op
	}

	secret, _ := model.Decode[string](former.Setting.Value) // keepSigningSecret has encoded it
	doc := op.object.ownDoc(op.creates)
	doc.SetValueForKey(keySigningSecret, secret)
	return op.withBody(doc)
}

// generatesSigningSecret reports whether the operation creates a webhook without a signing secret, or clears it.
func (op Operation) generatesSigningSecret() bool {
	o := op.object
	isWritten := op.creates || (op.Route == o.Type.Route+".update" && o.Doc.Has(keySigningSecret))
	return o.Type.Name == "webhook" && isWritten && IsEmpty(o.Doc.Get(keySigningSecret))
}
