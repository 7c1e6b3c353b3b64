package offboard

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// handOverAutomation passes their schedules, webhooks, notification channels and discovery rules to the successor.
// Without one, they stop because of their owner. turnOff also turns them off, so that they neither keep failing nor
// resume if the owner returns.
func (d *departure) handOverAutomation(turnOff bool) error {
	h := handover{departure: d, turnOff: turnOff && d.successor.IsNobody()}
	return errors.Join(h.schedules(), h.webhooks(), h.channels(), h.discoveries())
}

// handover is one run of handOverAutomation.
type handover struct {
	*departure
	turnOff bool
}

// loses reports whether an object loses its owner.
func (h handover) loses(owner model.Actor) bool {
	return h.includes(owner) && (owner.KeyID == "" || !h.keepsKeys)
}

// pass notes what happens to an object, and returns its next owner.
func (h handover) pass(kind, name string, owner model.Actor) model.Actor {
	switch {
	case !h.successor.IsNobody():
		h.note(kind, name, "transferred to "+h.successor.Name)
		return h.successor
	case h.turnOff:
		h.note(kind, name, "turned off")
	default:
		h.note(kind, name, "stopped until someone saves it again")
	}

	return owner
}

// noteLimit warns that a transferred object won't work, unless reason is empty.
func (h handover) noteLimit(kind, name, reason string) {
	if reason != "" && !h.successor.IsNobody() {
		h.note(KindLimited, kind+" "+name, "it won't work until "+h.successor.Name+" has the permissions for it")
	}
}

// noteScheduleLimit warns if the successor may not run a transferred schedule at all, or not on every host that it
// could select.
func (h handover) noteScheduleLimit(w *model.WorkflowRow) {
	if reason := access.ScheduleReason(h.tx, w); reason != "" || h.successor.IsNobody() {
		h.noteLimit("workflow", w.Name, reason)
		return
	}

	// A workflow can do anything, and its steps can change.
	needed := []model.Permission{model.PermDeploy, model.PermShell}
	held := access.GrantsOf(h.tx, h.successor, h.orgID).Everywhere()
	if missing := slices.DeleteFunc(needed, held.Has); len(missing) > 0 {
		h.note(KindLimited, "workflow "+w.Name,
			fmt.Sprintf("it may fail on hosts where %s lacks the %s permission", h.successor.Name, missing[0]))
	}
}

func (h handover) schedules() error {
	for _, stored := range lookup.All[model.WorkflowRow](h.tx, h.orgID) {
		if !stored.HasSchedule() || !h.loses(stored.Schedule.OwnedBy) {
			continue
		}

		w := *stored
		w.Schedule.OwnedBy = h.pass("workflow", w.Name, w.Schedule.OwnedBy)
		h.noteScheduleLimit(&w)
		w.Schedule.Version++
		if h.turnOff {
			w.Schedule.Disabled = true
			w.Schedule.Next = time.Time{}
		}

		if err := state.Put(h.tx, &w); err != nil {
			return err
		}
	}

	return nil
}

func (h handover) webhooks() error {
	for _, stored := range lookup.All[model.WebhookRow](h.tx, h.orgID) {
		// A webhook without events only runs with the permissions of whoever calls it.
		if !h.loses(stored.OwnedBy) || !stored.Document.GetsEvents() {
			continue
		}

		hook := *stored
		hook.OwnedBy = h.pass("webhook", hook.Name, hook.OwnedBy)
		h.noteLimit("webhook", hook.Name, access.HookReason(h.tx, hook.OwnedBy, h.orgID))
		hook.Document.Paused = hook.Document.Paused || h.turnOff
		hook.Version++
		state.Delete[model.WebhookHealth](h.tx, hook.ID) // it may have been failing because of its owner
		if err := state.Put(h.tx, &hook); err != nil {
			return err
		}
	}

	return nil
}

func (h handover) channels() error {
	for _, stored := range lookup.All[model.NotificationRow](h.tx, h.orgID) {
		if !h.loses(stored.OwnedBy) {
			continue
		}

		channel := *stored
		channel.OwnedBy = h.pass("notification channel", channel.Name, channel.OwnedBy)
		h.noteLimit("notification channel", channel.Name, access.HookReason(h.tx, channel.OwnedBy, h.orgID))
		channel.Document.Paused = channel.Document.Paused || h.turnOff
		channel.Version++
		state.Delete[model.WebhookHealth](h.tx, channel.ID)
		if err := state.Put(h.tx, &channel); err != nil {
			return err
		}
	}

	return nil
}

func (h handover) discoveries() error {
	for _, env := range lookup.All[model.EnvironmentRow](h.tx, h.orgID) {
		discovery, ok := state.Edit[model.DiscoveryRow](h.tx, env.ID)
		if !ok || len(discovery.AutoAccept) == 0 || !h.loses(discovery.OwnedBy) {
			continue
		}

		discovery.OwnedBy = h.pass("discovery rule", env.Name, discovery.OwnedBy)
		h.noteLimit("discovery rule", env.Name, access.DiscoveryReason(h.tx, discovery))
		if h.turnOff {
			discovery.AutoAccept = nil
		}

		if err := state.Put(h.tx, discovery); err != nil {
			return err
		}
	}

	return nil
}
