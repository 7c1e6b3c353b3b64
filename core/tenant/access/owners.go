package access

import (
	"errors"
	"fmt"

	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// OwnerReason explains why an object that acts in its owner's name has stopped, or returns "" if the owner is active
// and has a permission at a level. An object that the server has created by itself never stops.
func OwnerReason(
	r state.Reader, owner model.Actor, orgID string, level Level, permission model.Permission,
) string {
	if owner.IsNobody() || GrantsOf(r, owner, orgID).At(level.EnvID, level.HostID).Has(permission) {
		return ""
	}

	return LacksReason(r, owner, orgID, permission)
}

// LacksReason explains why an actor no longer has a permission.
func LacksReason(r state.Reader, actor model.Actor, orgID string, permission model.Permission) string {
	if reason := account.InactiveReason(r, actor, orgID); reason != "" {
		return reason
	}

	return fmt.Sprintf("%s no longer has the %s permission", account.ActorName(r, actor), permission)
}

// ScheduleReason explains why a workflow does not run on its schedule, or returns "".
func ScheduleReason(r state.Reader, w *model.WorkflowRow) string {
	return OwnerReason(r, w.Schedule.OwnedBy, w.OrgID, Level{}, model.PermOperate)
}

// HookReason explains why the webhook or notification channel of an owner receives nothing, or returns "".
func HookReason(r state.Reader, owner model.Actor, orgID string) string {
	if reason := OwnerReason(r, owner, orgID, Level{}, model.PermDeploy); reason != "" || owner.IsNobody() {
		return reason
	}

	// Events and notices name objects anywhere in the organization.
	if !GrantsOf(r, owner, orgID).Everywhere().Has(model.PermView) {
		return account.ActorName(r, owner) + " can no longer view the whole organization"
	}

	return ""
}

// TokenReason explains why an enrollment token's owner keeps it from working, or returns "".
func TokenReason(r state.Reader, token *model.EnrollToken) string {
	if token.MachineID == "" {
		return enrollmentReason(r, token.OwnedBy, token.OrgID, token.EnvID)
	}

	// The token for one machine has passed the gates, and its host may have moved since.
	level := Level{EnvID: token.EnvID}
	if host, ok := state.Get[model.HostRow](r, token.HostID); ok {
		level = Level{EnvID: host.EnvID(), HostID: host.ID}
	}

	return OwnerReason(r, token.OwnedBy, token.OrgID, level, model.PermDeploy)
}

// DiscoveryReason explains why an environment's rules accept no machines automatically, or returns "".
func DiscoveryReason(r state.Reader, discovery *model.DiscoveryRow) string {
	return enrollmentReason(r, discovery.OwnedBy, discovery.OrgID, discovery.EnvID)
}

// InvitationReason explains why an invitation can no longer be accepted, or returns "".
func InvitationReason(r state.Reader, invitation *model.InvitationRow) string {
	owner := invitation.OwnedBy
	orgID := invitation.Owner.OrgID
	grantsNothing := invitation.Group == model.GroupNoAccess
	if owner.IsNobody() || grantsNothing {
		return ""
	}

	// Joining any group ends an offboarding, which restores the user's provider groups in the whole organization.
	grants := GrantsOf(r, owner, orgID)
	permissions := grants.AtOwner(r, invitation.Owner)
	if user, err := account.UserByName(r, invitation.Username); err == nil && account.IsOffboarded(r, user.ID, orgID) {
		permissions = grants.At("", "")
	}

	if permissions.Has(model.PermAdmin) {
		return ""
	}

	return LacksReason(r, owner, orgID, model.PermAdmin)
}

// RecordOwners makes actor the owner of the enrollment tokens, one-time links, invitations and organization access keys
// that a transaction has created. It reads the written rows, so it covers new routes too.
func RecordOwners(tx *state.Tx, actor model.Actor) error {
	return errors.Join(
		claim(tx, func(old, token *model.EnrollToken) bool {
			// Nobody sees the token that a platform passes to a new machine.
			isForPlatform := token.MachineID != "" && token.Expires.IsZero()
			token.OwnedBy = actor
			return old == nil && !isForPlatform
		}),
		claim(tx, func(old, link *model.FileLinkRow) bool {
			link.OwnedBy = actor
			return old == nil
		}),
		claim(tx, func(old, invitation *model.InvitationRow) bool {
			invitation.OwnedBy = actor
			return old == nil
		}),
		claim(tx, func(old, org *model.OrganizationRow) bool {
			org.AccessOwner = actor
			return old == nil || old.SecretKey != org.SecretKey
		}),
	)
}

// RecordHookOwners makes actor the owner of the webhooks and notification channels that a transaction has created,
// subscribed to events or pointed to another address, or has saved while they were stopped. Other edits keep the owner,
// so that offboarding still finds a webhook whose description someone else has corrected.
func RecordHookOwners(tx *state.Tx, actor model.Actor) error {
	return errors.Join(
		claim(tx, func(old, hook *model.WebhookRow) bool {
			hook.OwnedBy = actor
			return old == nil || !old.Document.GetsEvents() || HookReason(tx, old.OwnedBy, old.OrgID) != "" ||
				old.Document.ServerName != hook.Document.ServerName || old.Document.Path != hook.Document.Path
		}),
		claim(tx, func(old, channel *model.NotificationRow) bool {
			channel.OwnedBy = actor
			return old == nil || HookReason(tx, old.OwnedBy, old.OrgID) != "" || old.Document.Value != channel.Document.Value
		}),
	)
}

// claim passes a copy of each row of type T that a transaction has written to modify, and stores the copy if modify
// returns true. old is nil for a new row.
func claim[T any, P interface {
	*T
	state.Row
}](tx *state.Tx, modify func(old, row *T) bool) error {
	for _, change := range state.Changed[T, P](tx) {
		if change.New == nil {
			continue
		}

		row := *change.New
		if !modify(change.Old, &row) {
			continue
		}

		if err := state.Put[T, P](tx, &row); err != nil {
			return err
		}
	}

	return nil
}
