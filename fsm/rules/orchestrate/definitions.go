package orchestrate

import (
	"bytes"
	"reflect"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/state"
)

// StoredType implements the operations on an object type whose documents are stored as given.
type StoredType[T, D any, P namedRow[T]] struct {
	doc      func(*T) *D     // returns the document of a row
	name     func(*D) string // returns the document's name
	clean    func(*D)        // normalizes a given document and clears the fields that the server sets
	validate func(*D) error
	mask     func(*D)                               // masks secrets
	restore  func(was, is *D, p patchRequest) error // puts back secrets that were sent masked
	describe func(d *D, id, org string, v int)      // sets the server's fields
	prepare  func(tx *state.Tx, row *T) error       // prepares the row before it is stored; may be nil
}

// AnyStoredType is a StoredType for callers that do not know the type of its documents. Bodies are JSON. secret is
// whether the results show secrets.
type AnyStoredType interface {
	List(r state.Reader, orgID, ownerID string, secret bool) ([]any, error)
	Get(r state.Reader, orgID, ownerID, name string, secret bool) (any, error)
	CreateJSON(tx *state.Tx, orgID, ownerID string, body []byte, secret bool) (any, error)
	Update(tx *state.Tx, orgID, ownerID, name string, patch []byte, secret bool) (any, error)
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

// Webhooks returns the type of webhooks.
func Webhooks() StoredType[model.WebhookRow, model.Webhook, *model.WebhookRow] {
	return StoredType[model.WebhookRow, model.Webhook, *model.WebhookRow]{
		doc:  func(r *model.WebhookRow) *model.Webhook { return &r.Document },
		name: func(d *model.Webhook) string { return d.Name },
		clean: func(d *model.Webhook) {
			d.UUID = ""
			d.Version = 0
			d.Organization = ""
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

// NotificationChannels returns the type of notification channels.
func NotificationChannels() StoredType[model.NotificationRow, model.NotificationChannel, *model.NotificationRow] {
	return StoredType[model.NotificationRow, model.NotificationChannel, *model.NotificationRow]{
		doc:  func(r *model.NotificationRow) *model.NotificationChannel { return &r.Document },
		name: func(d *model.NotificationChannel) string { return d.Name },
		clean: func(d *model.NotificationChannel) {
			d.UUID = ""
			d.Version = 0
			d.Organization = ""
			d.Normalize()
		},
		validate: (*model.NotificationChannel).Validate,
		mask:     func(d *model.NotificationChannel) { d.Value = masked(d.Value) },
		restore: func(old, is *model.NotificationChannel, _ patchRequest) error {
			is.Value = unmask(old.Value, is.Value)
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

// RpmModules returns the type of RPM modules.
func RpmModules() StoredType[model.RpmModuleRow, model.RpmModule, *model.RpmModuleRow] {
	return StoredType[model.RpmModuleRow, model.RpmModule, *model.RpmModuleRow]{
		doc:  func(r *model.RpmModuleRow) *model.RpmModule { return &r.Document },
		name: func(d *model.RpmModule) string { return d.Name },
		clean: func(d *model.RpmModule) {
			d.UUID = ""
			d.Version = 0
		},
		validate: (*model.RpmModule).Validate,
		mask:     func(*model.RpmModule) {},
		restore:  func(_, _ *model.RpmModule, _ patchRequest) error { return nil },
		describe: func(d *model.RpmModule, id, _ string, v int) {
			d.UUID = id
			d.Version = v
		},
	}
}

// Gits returns the type of git repositories.
func Gits() StoredType[model.GitRow, model.Git, *model.GitRow] {
	return StoredType[model.GitRow, model.Git, *model.GitRow]{
		doc:  func(r *model.GitRow) *model.Git { return &r.Document },
		name: func(d *model.Git) string { return d.Name },
		clean: func(d *model.Git) {
			d.UUID = ""
			d.Version = 0
		},
		validate: (*model.Git).Validate,
		mask: func(d *model.Git) {
			d.Token = masked(d.Token)
			d.Endpoint = model.MaskedAddresses(d.Endpoint, lookup.MaskText)
		},
		restore: func(old, is *model.Git, p patchRequest) error {
			if is.Endpoint == model.MaskedAddresses(old.Endpoint, lookup.MaskText) {
				is.Endpoint = old.Endpoint
			}

			if old.Endpoint != is.Endpoint && old.Token != "" && p.keepsSecret("token", is.Token) {
				return p.errOtherServer("git repository", old.Name)
			}

			is.Token = unmask(old.Token, is.Token)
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

// unmask returns the previous text if the new one is the mask.
func unmask(was, is string) string {
	if is == lookup.MaskText {
		return was
	}

	return is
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

// unmaskPairs puts back the values of secret pairs that were sent masked, and reports whether there are any. Error:
// Invalid (a pair would become public with its secret value).
func unmaskPairs(was, is []model.Pair) (any bool, err error) {
	for i := range is {
		for _, w := range was {
			if w.Name != is[i].Name || !w.Hidden() || w.Value == "" || is[i].Value != lookup.MaskText {
				continue
			}

			if !is[i].Hidden() {
				return false, model.Errorf(model.Invalid, "%q is secret: give its value, or another, to make it public", w.Name)
			}

			is[i].Value = w.Value
			any = true
		}
	}

	return any, nil
}

// patchRequest is a patch and whether its sender may see the secrets of the document.
type patchRequest struct {
	body        []byte
	seesSecrets bool
}

// keepsSecret reports whether a secret field keeps its value though the sender may not see it.
func (p patchRequest) keepsSecret(field, value string) bool {
	return !p.seesSecrets && (value == lookup.MaskText || !model.Sends(p.body, field))
}

// errOtherServer refuses to send secrets to another server, where the sender could read them.
func (p patchRequest) errOtherServer(word, name string) error {
	return model.Errorf(model.Forbidden, "%s %q: another address would receive secrets that you may not see: "+
		"send new or empty ones, or ask somebody who may see them", word, name)
}

// restoreWebhook puts back secrets that were sent masked. Errors: Invalid; Forbidden (secrets would serve another
// request).
func restoreWebhook(was, is *model.Webhook, p patchRequest) error {
	secrets := was.Token != "" && p.keepsSecret("token", is.Token)
	shown := *was // what is sent is compared with masks, or the response would tell whether a guess is right
	if model.Sends(p.body, "headers") {
		shown.Headers = maskedPairs(was.Headers)
	}

	if model.Sends(p.body, "parameters") {
		shown.Parameters = maskedPairs(was.Parameters)
	}

	// The signature vouches for the body, also to a server that takes no other secret.
	signs := was.SigningSecret != "" && p.keepsSecret("signingSecret", is.SigningSecret) && was.Body != is.Body
	sameRequest := bytes.Equal(requestOf(shown), requestOf(*is))
	is.Token = unmask(was.Token, is.Token)
	is.SigningSecret = unmask(was.SigningSecret, is.SigningSecret)
	for field, pairs := range map[string][2][]model.Pair{
		"headers":    {was.Headers, is.Headers},
		"parameters": {was.Parameters, is.Parameters},
	} {
		masked, err := unmaskPairs(pairs[0], pairs[1])
		if err != nil {
			return err
		}

		unsent := !model.Sends(p.body, field) && slices.ContainsFunc(pairs[0], func(w model.Pair) bool {
			return w.Hidden() && w.Value != ""
		})
		secrets = secrets || (!p.seesSecrets && (masked || unsent))
	}

	if signs || (secrets && !sameRequest) {
		return model.Errorf(model.Forbidden, "webhook %q: another request would use secrets that you may not see: "+
			"send new or empty ones, or ask somebody who may see them", was.Name)
	}

	return nil
}

// requestOf returns all that decides what a webhook sends and what is read from the response. It names the fields that
// do not, so a new one counts.
func requestOf(w model.Webhook) []byte {
	w.UUID = ""
	w.Version = 0
	w.Organization = ""
	w.Name = ""
	w.Description = ""
	w.Paused = false
	w.Token = ""
	w.SigningSecret = ""
	w.Normalize()
	return model.ToJSON(w)
}

// owner checks that the owner belongs to the organization and, for a change, that it is not locked. Errors: NotFound,
// Conflict.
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

// List returns the documents of an owner by name. Without secret, secrets are masked. Error: NotFound (the owner).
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

func (k StoredType[T, D, P]) find(r state.Reader, orgID, ownerID, name string) (*T, error) {
	if row, ok := state.Find[T, P](r, model.ObjectNamed(ownerID, name)); ok && P(row).Base().OrgID == orgID {
		return row, nil
	}

	return nil, model.Errorf(model.NotFound, "%s %q not found", lookup.Title[T, P](), name)
}

// Get returns one document. Error: NotFound.
func (k StoredType[T, D, P]) Get(r state.Reader, orgID, ownerID, name string, secret bool) (any, error) {
	if err := k.owner(r, orgID, ownerID, false); err != nil {
		return nil, err
	}

	row, err := k.find(r, orgID, ownerID, name)
	if err != nil {
		return nil, err
	}

	return k.shown(r, row, secret), nil
}

// Create stores a document. Errors: NotFound (the owner), Invalid, Conflict (the name is taken, the application is
// locked).
func (k StoredType[T, D, P]) Create(tx *state.Tx, orgID, ownerID string, doc D, secret bool) (any, error) {
	if err := k.owner(tx, orgID, ownerID, true); err != nil {
		return nil, err
	}

	row := new(T)
	*P(row).Base() = model.Object{ID: model.NewID(), OrgID: orgID, OwnerID: ownerID}
	return k.put(tx, row, doc, secret)
}

// put validates a document and stores it in its row.
func (k StoredType[T, D, P]) put(tx *state.Tx, row *T, doc D, secret bool) (any, error) {
	base := P(row).Base()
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

// Update changes a document. A masked secret keeps its value. Errors: NotFound, Invalid, Conflict (the name is taken,
// the application is locked).
func (k StoredType[T, D, P]) Update(tx *state.Tx, orgID, ownerID, name string, patch []byte, secret bool) (any, error) {
	if err := k.owner(tx, orgID, ownerID, true); err != nil {
		return nil, err
	}

	found, err := k.find(tx, orgID, ownerID, name)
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

// Delete deletes a document. Errors: NotFound, Conflict (the application is locked).
func (k StoredType[T, D, P]) Delete(tx *state.Tx, orgID, ownerID, name string) error {
	if err := k.owner(tx, orgID, ownerID, true); err != nil {
		return err
	}

	row, err := k.find(tx, orgID, ownerID, name)
	if err != nil {
		return err
	}

	if err := checkNotInPipeline(tx, P(row).Key(), lookup.Title[T, P](), name); err != nil {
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
