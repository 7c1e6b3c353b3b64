package orchestrate

import (
	"cmp"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Writing the value that is already stored changes nothing, so it makes no revision and needs no approval. That would
// confirm a guess. A secret from an author who must not learn the stored one therefore gets a random stamp, which makes
// its row differ from every other version. Sending back masks guesses nothing, and keeps the stamp.

// stampOfSetting returns the stamp for a setting that a request writes. doc must still have the masks that the client
// has sent. old is the row that it replaces, or nil.
func stampOfSetting(tx *state.Tx, owner model.Owner, doc *model.Setting, old *model.SettingRow) string {
	old = cmp.Or(old, &model.SettingRow{})

	sealsNewValue := doc.Sealed != "" && doc.Sealed != old.Sealed && resolve.IsHiddenFromAuthor(tx, owner)
	if sealsNewValue || resolve.HiddenSecrecy(tx, owner, doc.Key, doc.Schema).IsUnmasked(doc.Value) {
		return resolve.NewStamp(tx, old.Stamp)
	}

	return old.Stamp
}

// stampTemplated gives an application, platform or distribution a new stamp if the request's author must not learn its
// secrets, and reports whether it did. Call it if the request has sent a password or a secret default.
func stampTemplated(tx *state.Tx, object model.TemplatedRow) bool {
	if !resolve.IsHiddenFromAuthor(tx, lookup.OwnerOfOrganizationID(object.Base().OrgID)) {
		return false
	}

	object.State().Stamp = resolve.NewStamp(tx, object.State().Stamp)
	return true
}

// sendsSecretDefault reports whether a request specifies the secret part of a parameter's default. doc must still have
// the masks that the client has sent. old is the parameter that it replaces, or nil.
func sendsSecretDefault(doc, old *model.Parameter) bool {
	secrecy := model.ParseSecrecy(doc.Schema)
	if old != nil {
		secrecy = secrecy.Or(model.ParseSecrecy(old.Schema))
	}

	return secrecy.IsUnmasked(doc.Value)
}
