package orchestrate

import (
	"bytes"
	"reflect"
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/redact"
)

// StoredType implements list, get, create, update and delete for an object type whose documents are stored unchanged,
// such as webhooks. T is the row type and D is the document type.
type StoredType[T, D any, P namedRow[T]] struct {
	doc      func(*T) *D     // returns the document of a row
	name     func(*D) string // returns the document's name
	clean    func(*D)        // normalizes a given document, and clears its marks
	validate func(*D) error
	mask     func(*D)                                    // masks secrets
	restore  func(old, updated *D, p patchRequest) error // restores secrets that were sent masked
	describe func(d *D, id, org string, v int)           // sets the server's fields
	prepare  func(tx *state.Tx, row *T) error            // prepares the row before it is stored; may be nil
}

// AnyStoredType is a StoredType for callers that do not know its document type. Request bodies are JSON. The secret
// argument says whether the caller may see secrets. If it is false, results have masks in their place.
type AnyStoredType interface {
	List(r state.Reader, orgID, ownerID string, secret bool) ([]any, error)
	Get(r state.Reader, orgID, ownerID, name string, secret bool) (any, error)
	CreateJSON(tx *state.Tx, orgID, ownerID string, body []byte, secret bool) (any, error)
	Update(tx *state.Tx, orgID, ownerID, name string, patch []byte, secret bool) (any, error)
	Replace(tx *state.Tx, orgID, ownerID, name string, body []byte, secret bool) (any, error)
	Delete(tx *state.Tx, orgID, ownerID, name string) error
	ShowsSecret(doc any) bool
	Masked(doc any) any
	copyAll(tx *state.Tx, from, to string) error
}

// StoredTypes returns all stored types by their names.
func StoredTypes() map[string]AnyStoredType {
	return map[string]AnyStoredType{
		(*model.WebhookRow)(nil).Table():      Webhooks(),
		(*model.NotificationRow)(nil).Table(): NotificationChannels(),
		(*model.RpmModuleRow)(nil).Table():    RpmModules(),
		(*model.GitRow)(nil).Table():          Gits(),
	}
}

// CreateJSON is Create with a JSON document.
func (k StoredType[T, D, P]) CreateJSON(tx *state.Tx, orgID, ownerID string, body []byte, secret bool) (any, error) {
	doc, err := model.Decode[D](body)
	if err != nil {
		return nil, err
	}

	return k.Create(tx, orgID, ownerID, doc, secret)
}

// Webhooks returns the list, get, create, update and delete operations on webhooks. A webhook's secrets are its token,
// its signing secret, and the values of its hidden headers and parameters.
func Webhooks() StoredType[model.WebhookRow, model.Webhook, *model.WebhookRow] {
	return StoredType[model.WebhookRow, model.Webhook, *model.WebhookRow]{
		doc:  func(r *model.WebhookRow) *model.Webhook { return &r.Document },
		name: func(d *model.Webhook) string { return d.Name },
		clean: func(d *model.Webhook) {
			d.Site = ""
			d.OwnerMark = model.OwnerMark{}
			d.Normalize()
		},
		validate: (*model.Webhook).Validate,
		mask: func(d *model.Webhook) {
			d.Token = masked(d.Token)
			d.Headers = maskedPairs(d.Headers)
			d.Parameters = maskedPairs(d.Parameters)
			d.SigningSecret = masked(d.SigningSecret)
		},
		restore: restoreWebhook,
		describe: func(d *model.Webhook, id, org string, v int) {
			d.UUID = id
			d.Organization = org
			d.Version = v
		},
		prepare: notify.PrepareWebhook,
	}
}

// NotificationChannels returns the operations on notification channels. A channel's value is secret.
func NotificationChannels() StoredType[model.NotificationRow, model.NotificationChannel, *model.NotificationRow] {
	return StoredType[model.NotificationRow, model.NotificationChannel, *model.NotificationRow]{
		doc:  func(r *model.NotificationRow) *model.NotificationChannel { return &r.Document },
		name: func(d *model.NotificationChannel) string { return d.Name },
		clean: func(d *model.NotificationChannel) {
			d.Site = ""
			d.OwnerMark = model.OwnerMark{}
			d.Normalize()
		},
		validate: (*model.NotificationChannel).Validate,
		mask:     func(d *model.NotificationChannel) { d.Value = masked(d.Value) },
		restore: func(old, updated *model.NotificationChannel, _ patchRequest) error {
			updated.Value = unmask(old.Value, updated.Value)
			return nil
		},
		describe: func(d *model.NotificationChannel, id, org string, v int) {
			d.UUID = id
			d.Organization = org
			d.Version = v
		},
		prepare: notify.PrepareChannel,
	}
}

// RpmModules returns the operations on an application's RPM modules, which have no secrets.
func RpmModules() StoredType[model.RpmModuleRow, model.RpmModule, *model.RpmModuleRow] {
	return StoredType[model.RpmModuleRow, model.RpmModule, *model.RpmModuleRow]{
		doc:      func(r *model.RpmModuleRow) *model.RpmModule { return &r.Document },
		name:     func(d *model.RpmModule) string { return d.Name },
		clean:    func(*model.RpmModule) {},
		validate: (*model.RpmModule).Validate,
		mask:     func(*model.RpmModule) {},
		restore:  func(_, _ *model.RpmModule, _ patchRequest) error { return nil },
		describe: func(d *model.RpmModule, id, _ string, v int) {
			d.UUID = id
			d.Version = v
		},
	}
}

// Gits returns the list, get, create, update and delete operations on an application's git repositories. The token and
// any credentials in the endpoint are secret. A caller who may not see the token cannot change the endpoint and keep
// the token, because that would send it to a server of their choice.
func Gits() StoredType[model.GitRow, model.Git, *model.GitRow] {
	return StoredType[model.GitRow, model.Git, *model.GitRow]{
		doc:      func(r *model.GitRow) *model.Git { return &r.Document },
		name:     func(d *model.Git) string { return d.Name },
		clean:    func(*model.Git) {},
		validate: (*model.Git).Validate,
		mask: func(d *model.Git) {
			d.Token = masked(d.Token)
			d.Endpoint = redact.URLPasswords(d.Endpoint, lookup.MaskText)
		},
		restore: func(old, updated *model.Git, p patchRequest) error {
			// The client sent back the masked form of the endpoint, so it is unchanged.
			if updated.Endpoint == redact.URLPasswords(old.Endpoint, lookup.MaskText) {
				updated.Endpoint = old.Endpoint
			}

			if old.Endpoint != updated.Endpoint && old.Token != "" && p.keepsSecret("token", updated.Token) {
				return p.errOtherServer("git repository", old.Name)
			}

			updated.Token = unmask(old.Token, updated.Token)
			return nil
		},
		describe: func(d *model.Git, id, _ string, v int) {
			d.UUID = id
			d.Version = v
		},
	}
}

func masked(text string) string {
	if text == "" {
		return ""
	}

	return lookup.MaskText
}

// unmask returns the stored value if the client sent the mask, and otherwise the value that it sent.
func unmask(stored, sent string) string {
	if sent == lookup.MaskText {
		return stored
	}

	return sent
}

func maskedPairs(pairs []model.Pair) []model.Pair {
	out := make([]model.Pair, len(pairs))
	for i, p := range pairs {
		if p.Hidden() {
			p.Value = masked(p.Value)
		}

		out[i] = p
	}

	return out
}

// unmaskPairs replaces masks in the sent headers or parameters with the stored secret values, and reports whether it
// replaced any. It returns an Invalid error if a pair would become public with its secret value.
func unmaskPairs(stored, sent []model.Pair) (restored bool, err error) {
	for i := range sent {
		for _, old := range stored {
			if old.Name != sent[i].Name || !hasSecretValue(old) || sent[i].Value != lookup.MaskText {
				continue
			}

			if !sent[i].Hidden() {
				return false, model.Errorf(model.Invalid, "%q is secret: to make it public, send a value instead of the mask",
					old.Name)
			}

			sent[i].Value = old.Value
			restored = true
		}
	}

	return restored, nil
}

func hasSecretValue(p model.Pair) bool { return p.Hidden() && p.Value != "" }

// patchRequest is a patch and whether its sender may see the secrets of the document.
type patchRequest struct {
	body        []byte
	seesSecrets bool
}

// keepsSecret reports whether the patch retains the stored value of a secret field that the sender may not see.
func (p patchRequest) keepsSecret(field, value string) bool {
	return !p.seesSecrets && (value == lookup.MaskText || !model.Sends(p.body, field))
}

// errOtherServer refuses to send secrets to another server, where the sender could read them.
func (p patchRequest) errOtherServer(word, name string) error {
	return model.Errorf(model.Forbidden, "%s %q: another address would receive secrets that you may not see: "+
		"send new or empty ones, or ask someone who may see them", word, name)
}

// restoreWebhook replaces the masks in an updated webhook with the stored secrets. A sender who may not see the secrets
// can keep them only if the webhook still makes the same HTTP request. Otherwise the sender could direct them to their
// own server, or use them for another purpose. It can fail with an Invalid error, or a Forbidden error if the request
// changes.
func restoreWebhook(old, updated *model.Webhook, req patchRequest) error {
	// keepsUnseen is true if the update retains a secret that the sender may not see.
	keepsUnseen := old.Token != "" && req.keepsSecret("token", updated.Token)

	// Compare what was sent with the masked values. Comparing with the real ones would let the sender test a guess.
	shown := *old
	if model.Sends(req.body, "headers") {
		shown.Headers = maskedPairs(old.Headers)
	}

	if model.Sends(req.body, "parameters") {
		shown.Parameters = maskedPairs(old.Parameters)
	}

	sameRequest := bytes.Equal(requestOf(shown), requestOf(*updated))

	// The signature vouches for the body, even to a server that requires no other secret.
	signsNewBody := old.SigningSecret != "" && req.keepsSecret("signingSecret", updated.SigningSecret) &&
		old.Body != updated.Body

	updated.Token = unmask(old.Token, updated.Token)
	updated.SigningSecret = unmask(old.SigningSecret, updated.SigningSecret)
	for field, pairs := range map[string]struct{ stored, sent []model.Pair }{
		"headers":    {old.Headers, updated.Headers},
		"parameters": {old.Parameters, updated.Parameters},
	} {
		restored, err := unmaskPairs(pairs.stored, pairs.sent)
		if err != nil {
			return err
		}

		omitted := !model.Sends(req.body, field) && slices.ContainsFunc(pairs.stored, hasSecretValue)
		keepsUnseen = keepsUnseen || (!req.seesSecrets && (restored || omitted))
	}

	if signsNewBody || (keepsUnseen && !sameRequest) {
		return model.Errorf(model.Forbidden, "webhook %q: another request would use secrets that you may not see: "+
			"send new or empty ones, or ask someone who may see them", old.Name)
	}

	return nil
}

// requestOf encodes the fields that determine what a webhook sends and what it reads from the response. It clears the
// other fields instead of listing these, so that a field added later counts by default.
func requestOf(w model.Webhook) []byte {
	w.UUID = ""
	w.Version = 0
	w.Organization = ""
	w.Site = ""
	w.OwnerMark = model.OwnerMark{}
	w.Name = ""
	w.Description = ""
	w.Paused = false
	w.Token = ""
	w.SigningSecret = ""
	w.Normalize()
	return model.ToJSON(w)
}

// owner checks that the owner, which is an organization or an application, belongs to the organization. If change is
// set, it also checks that the owner is not locked. It can fail with a NotFound or Conflict error.
func (k StoredType[T, D, P]) owner(r state.Reader, orgID, ownerID string, change bool) error {
	if t, _ := model.TypeNamed(P(nil).Table()); t.Owner == string(model.LevelOrganization) {
		if orgID != ownerID {
			return model.Errorf(model.NotFound, "organization not found")
		}

		_, err := lookup.OrganizationByID(r, orgID)
		return err
	}

	a, err := lookup.ByID[model.ApplicationRow](r, orgID, ownerID)
	if err != nil || !change {
		return err
	}

	return checkUnlocked(a)
}

// List returns an owner's documents, sorted by name. Secrets are masked unless secret is set. It returns a NotFound
// error if the owner does not exist.
func (k StoredType[T, D, P]) List(r state.Reader, orgID, ownerID string, secret bool) ([]any, error) {
	if err := k.owner(r, orgID, ownerID, false); err != nil {
		return nil, err
	}

	out := []any{}
	for _, row := range lookup.All[T, P](r, ownerID) {
		out = append(out, k.shown(r, row, secret))
	}

	return out, nil
}

func (k StoredType[T, D, P]) shown(r state.Reader, row *T, secret bool) D {
	base := P(row).Base()
	doc := *k.doc(row)
	k.describe(&doc, base.ID, lookup.OrganizationName(r, base.OrgID), base.Version)
	if mark, ok := any(&doc).(model.SiteMarked); ok {
		mark.SetSite(lookup.SiteOf(r, base.OrgID, base.ID))
	}

	if !secret {
		k.mask(&doc)
	}

	return doc
}

// ShowsSecret reports whether a document contains an unmasked secret.
func (k StoredType[T, D, P]) ShowsSecret(doc any) bool { return !reflect.DeepEqual(k.Masked(doc), doc) }

// Masked returns a document with masks in place of its secrets.
func (k StoredType[T, D, P]) Masked(doc any) any {
	hidden, ok := doc.(D)
	if !ok {
		return doc
	}

	k.mask(&hidden)
	return hidden
}

// find returns the row with a name, after checking its owner. If change is set, the owner must not be locked.
func (k StoredType[T, D, P]) find(r state.Reader, orgID, ownerID, name string, change bool) (*T, error) {
	if err := k.owner(r, orgID, ownerID, change); err != nil {
		return nil, err
	}

	if row, ok := state.Find[T, P](r, model.ObjectNamed(ownerID, name)); ok && P(row).Base().OrgID == orgID {
		return row, nil
	}

	return nil, model.Errorf(model.NotFound, "%s %q not found", lookup.Title[T, P](), name)
}

// Get returns one document. It can fail with a NotFound error.
func (k StoredType[T, D, P]) Get(r state.Reader, orgID, ownerID, name string, secret bool) (any, error) {
	row, err := k.find(r, orgID, ownerID, name, false)
	if err != nil {
		return nil, err
	}

	return k.shown(r, row, secret), nil
}

// Create stores a document. It can fail with an Invalid error, a NotFound error if the owner does not exist, or a
// Conflict error if the name is taken or the application is locked.
func (k StoredType[T, D, P]) Create(tx *state.Tx, orgID, ownerID string, doc D, secret bool) (any, error) {
	if err := k.owner(tx, orgID, ownerID, true); err != nil {
		return nil, err
	}

	row := new(T)
	*P(row).Base() = model.Object{ID: model.NewID(), OrgID: orgID, OwnerID: ownerID}
	return k.put(tx, row, doc, secret)
}

// Replace is like Update, but keeps nothing of the stored document, not even its secrets.
func (k StoredType[T, D, P]) Replace(tx *state.Tx, orgID, ownerID, name string, body []byte, secret bool) (any, error) {
	stored, err := k.find(tx, orgID, ownerID, name, true)
	if err != nil {
		return nil, err
	}

	doc, err := model.Decode[D](body)
	if err != nil {
		return nil, err
	}

	row := *stored
	return k.put(tx, &row, doc, secret)
}

// put validates a document, stores it as the next version of row, and returns it as the API shows it, with its secrets
// masked unless secret is set. It can fail with an Invalid error, or a Conflict error if the name is taken.
func (k StoredType[T, D, P]) put(tx *state.Tx, row *T, doc D, secret bool) (any, error) {
	base := P(row).Base()

	// Clients send back fields that only the server sets, such as the id.
	k.describe(&doc, "", "", 0)
	k.clean(&doc)
	if err := k.validate(&doc); err != nil {
		return nil, err
	}

	if name := k.name(&doc); name != base.Name {
		base.Name = name
		if err := checkNameFree(tx, P(row)); err != nil {
			return nil, err
		}
	}

	base.Version++
	*k.doc(row) = doc
	if k.prepare != nil {
		if err := k.prepare(tx, row); err != nil {
			return nil, err
		}
	}

	if err := state.Put[T, P](tx, row); err != nil {
		return nil, err
	}

	return k.shown(tx, row, secret), nil
}

// Update changes a document. A masked secret keeps its value. It can fail with a NotFound or Invalid error, or a
// Conflict error if the name is taken or the application is locked.
func (k StoredType[T, D, P]) Update(tx *state.Tx, orgID, ownerID, name string, patch []byte, secret bool) (any, error) {
	found, err := k.find(tx, orgID, ownerID, name, true)
	if err != nil {
		return nil, err
	}

	row, _ := state.Edit[T, P](tx, P(found).Key())
	old := *k.doc(row)
	doc, err := model.Merge(old, patch)
	if err != nil {
		return nil, err
	}

	if err := k.restore(&old, &doc, patchRequest{body: patch, seesSecrets: secret}); err != nil {
		return nil, err
	}

	return k.put(tx, row, doc, secret)
}

// Delete deletes a document. It can fail with a NotFound error, or a Conflict error if the application is locked.
func (k StoredType[T, D, P]) Delete(tx *state.Tx, orgID, ownerID, name string) error {
	row, err := k.find(tx, orgID, ownerID, name, true)
	if err != nil {
		return err
	}

	if err := CheckNotInWorkflow(tx, P(row).Key(), lookup.Title[T, P](), name); err != nil {
		return err
	}

	state.Delete[T, P](tx, P(row).Key())
	return nil
}

// copyAll copies the objects of an owner to another owner in the same organization.
func (k StoredType[T, D, P]) copyAll(tx *state.Tx, from, to string) error {
	for _, id := range state.Keys[T, P](tx, model.ObjectsOf(from)) {
		row, ok := state.Edit[T, P](tx, id)
		if !ok {
			continue
		}

		base := P(row).Base()
		base.ID = model.NewID()
		base.OwnerID = to
		base.Version = 1
		if err := state.Put[T, P](tx, row); err != nil {
			return err
		}
	}

	return nil
}
