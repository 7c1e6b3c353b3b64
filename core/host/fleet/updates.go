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
// selects hosts by their pending package updates. A host has one main value, and synonyms that match too.
func (m *matcher) updatesField() *field {
	return &field{
		key: keyUpdates,
		values: single(func(h *Host) string {
			m.noteMissing(h.updatesWord() == string(model.UpdatesUnknown), "their updates")
			return h.updatesWord()
		}),
		synonyms: func(h *Host, list []string) []string { return appendUpdateStates(list, h.Summary.Updates) },
		choices: func() []string {
			return []string{
				string(model.UpdatesUnfinished),
				string(model.UpdatesSecurity),
				string(model.UpdatesAny),
				string(model.UpdatesHeld),
				string(model.UpdatesNone),
				string(model.UpdatesUnknown),
			}
		},
	}
}

// appendUpdateStates appends every state that applies to a host, not only the most urgent one. For example, a host with
// security updates also matches updates:any, even if its package index is outdated. u may be nil.
func appendUpdateStates(list []string, u *model.HostUpdates) []string {
	if u == nil {
		return list
	}

	add := func(state model.UpdatesState, applies bool) {
		if applies {
			list = append(list, string(state))
		}
	}

	// A host on which a patch has gone wrong stays in the selections that patch. Otherwise, repeating the command would
	// pass over it and break the next host.
	isUnfinished := u.Unfinished > 0
	add(model.UpdatesUnfinished, isUnfinished)
	add(model.UpdatesSecurity, isUnfinished || u.Security > 0)
	add(model.UpdatesAny, isUnfinished || u.Security > 0 || u.Pending > 0)
	add(model.UpdatesHeld, u.Held > 0)
	add(model.UpdatesUnknown, u.Unclassified)
	return list
}

func (m *matcher) rebootField() *field {
	return &field{
		key: keyReboot,
		values: single(func(h *Host) string {
			m.noteMissing(h.reboot == rebootUnknown, "their updates")
			return h.reboot
		}),
		choices: func() []string { return []string{rebootRequired, rebootNo, rebootUnknown} },
	}
}
