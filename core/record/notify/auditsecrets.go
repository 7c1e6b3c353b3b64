package notify

import (
	"bytes"
	"encoding/json"
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
)

// stampField is the JSON name of model.SettingRow.Stamp and model.Templated.Stamp.
const stampField = "stamp"

// hasNewStamp reports whether a write has sent a secret that its author may not compare with the stored one.
func hasNewStamp(before, after json.RawMessage) bool {
	if before == nil || !bytes.Contains(after, []byte(`"`+stampField+`"`)) {
		return false
	}

	old, _ := fieldsOf(before)
	current, _ := fieldsOf(after)
	return !bytes.Equal(old[stampField], current[stampField])
}

// stamped compares two versions of a row for which hasNewStamp is true. It reports that a secret was written, but not
// whether its value differs.
func (d *differ) stamped(row any, before, after json.RawMessage) {
	mask := json.RawMessage(lookup.Mask)
	written := model.AuditField{Field: "secrets", Before: mask, After: mask}
	if _, isSetting := row.(*model.SettingRow); !isSetting {
		d.fields = append(d.fields, written)
		d.objects("", maskedValue(before), maskedValue(after))
		return
	}

	written.Field = "value"
	d.fields = append(d.fields, written)
	old, _ := fieldsOf(before)
	current, _ := fieldsOf(after)
	delete(old, written.Field)
	delete(current, written.Field)
	d.fieldsOf("", old, current)
}

// MaskLaterSecrets masks the values of settings and parameters in an audit record that were public when it was written,
// but whose key is secret now. It reports whether it has masked anything. secretKeys is called only if it is needed.
func MaskLaterSecrets(rec *model.AuditRecord, secretKeys func() map[string]bool) (hasMasked bool) {
	for _, change := range rec.Changes {
		for i, field := range change.Fields {
			if !showsSecretKey(change, field, secretKeys) {
				continue
			}

			change.Fields[i].Before = ShownValue(field.Before, true)
			change.Fields[i].After = ShownValue(field.After, true)
			hasMasked = true
		}
	}

	return hasMasked
}

// showsSecretKey reports whether a field of an audit record may have a value of one of the secret keys.
func showsSecretKey(change model.AuditChange, field model.AuditField, secretKeys func() map[string]bool) bool {
	const parameters = "document.parameters"
	if change.Kind == (*model.SettingRow)(nil).Table() {
		parts := strings.Split("/"+change.Object, "/settings/")
		key := parts[len(parts)-1]
		_, base := model.SplitKey(key)
		return strings.HasPrefix(field.Field, "value") && (secretKeys()[key] || secretKeys()[base])
	}

	if rest, ok := strings.CutPrefix(field.Field, parameters+"["); ok {
		key, _, isValue := strings.Cut(rest, "].value")
		return isValue && secretKeys()[key]
	}

	if field.Field != parameters {
		return false
	}

	// The record of a new or deleted object has the whole list, which may be truncated.
	for key := range secretKeys() {
		if bytes.Contains(field.Before, []byte(key)) || bytes.Contains(field.After, []byte(key)) {
			return true
		}
	}

	return false
}
