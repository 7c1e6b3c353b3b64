package fleet

import "github.com/muster-hq/muster/fsm/model"

// The values of the key reboot.
const (
	rebootRequired = "required"
	rebootNo       = "no"
	rebootUnknown  = "unknown"
)

// updatesWord returns the value of the key updates, or "" for a host without a machine.
func (rec *record) updatesWord() string {
	if rec.base.Updates == nil {
		return ""
	}

	return string(rec.base.Updates.State)
}

// updatesField returns the field (how to read and compare a host's values) for the selector key "updates", which
// selects hosts by their pending package updates. A host has one main value, and synonyms that match too. A host with
// security updates also matches updates:any. So does a host whose state is "unknown" because its package index is
// outdated, if that index lists updates.
func (q *query) updatesField() *field {
	return &field{
		key: keyUpdates,
		values: single(func(h *Host) string {
			q.noteMissing(h.updatesWord() == string(model.UpdatesUnknown), "their updates")
			return h.updatesWord()
		}),
		synonyms: func(h *Host, list []string) []string {
			if u := h.Summary.Updates; u != nil && u.Security > 0 {
				return append(list, string(model.UpdatesSecurity), string(model.UpdatesAny))
			} else if u != nil && u.Pending > 0 {
				return append(list, string(model.UpdatesAny))
			}

			return list
		},
		choices: func() []string {
			return []string{
				string(model.UpdatesSecurity),
				string(model.UpdatesAny),
				string(model.UpdatesNone),
				string(model.UpdatesUnknown),
			}
		},
	}
}

func (q *query) rebootField() *field {
	return &field{
		key: keyReboot,
		values: single(func(h *Host) string {
			q.noteMissing(h.reboot == rebootUnknown, "their updates")
			return h.reboot
		}),
		choices: func() []string { return []string{rebootRequired, rebootNo, rebootUnknown} },
	}
}
