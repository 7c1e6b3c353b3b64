package offboard

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// The kinds of items that offboarding cannot undo, so that people must follow them up.
const (
	kindEdit       = "unreleased edit"
	kindSecretRead = "secret read"
	kindSecretSet  = "secret set"
	kindRoot       = "root on host"
)

// IsFollowUp reports whether an item is left for people to handle, rather than something that has stopped.
func IsFollowUp(item model.OffboardingItem) bool {
	return slices.Contains([]string{kindEdit, kindSecretRead, kindSecretSet, kindRoot}, item.Kind)
}

// noteHistory lists what the user and their keys have left behind. grants are the permissions that they had together.
func (d *departure) noteHistory(user *model.UserRow, grants access.Grants) {
	// History grows with every request, so these reads must not cause conflicts.
	r := d.tx.Before()
	actors := []string{user.Username}
	for _, key := range d.keys {
		actors = append(actors, account.KeyActor(key).Name)
	}

	d.noteUnreleasedEdits(r, actors)
	traces := readTraces(r, d.orgID, actors, user.Created)
	for _, path := range slices.Sorted(maps.Keys(traces.secretsRead)) {
		d.note(kindSecretRead, path, "rotate it")
	}

	for _, path := range slices.Sorted(maps.Keys(traces.secretsSet)) {
		d.note(kindSecretSet, path, "rotate it")
	}

	for _, env := range lookup.All[model.EnvironmentRow](r, d.orgID) {
		for _, host := range lookup.Hosts(r, d.orgID, env.ID) {
			if grants.OnHost(host).IsRoot() || traces.shellHosts[host.ID] {
				d.note(kindRoot, env.Name+"/"+host.Name, "check it, and rotate its secrets")
			}
		}
	}
}

// noteUnreleasedEdits lists the revisions by actors that are still rolling out or are waiting for promotion.
func (d *departure) noteUnreleasedEdits(r state.Reader, actors []string) {
	var ids []string
	for _, unreleased := range revision.ListUnreleased(r, d.orgID) {
		if unreleased.Open {
			ids = append(ids, unreleased.Revisions...)
		}
	}

	for _, track := range revision.ListTracks(r, d.orgID) {
		ids = append(ids, revision.IDs(revision.StandingOf(r, track).Waiting)...)
	}

	remaining := model.Union(ids)
	if len(remaining) == 0 {
		return
	}

	for number, row := range revision.Newest(r, d.orgID, 0) {
		i, isUnreleased := slices.BinarySearch(remaining, row.ID)
		if !isUnreleased {
			continue
		}

		if slices.Contains(actors, row.Actor) {
			d.note(kindEdit, fmt.Sprintf("revision %d", number), "review or revert it: "+row.Title)
		}

		if remaining = slices.Delete(remaining, i, i+1); len(remaining) == 0 {
			break
		}
	}
}

// traces is what the audit log says about some actors.
type traces struct {
	secretsRead, secretsSet map[string]bool // by path within the organization
	shellHosts              map[string]bool // by ID
}

// readTraces searches an organization's audit log. It skips the records before since, whose actor may have been an
// earlier account with the same name.
func readTraces(r state.Reader, orgID string, actors []string, since time.Time) traces {
	t := traces{secretsRead: map[string]bool{}, secretsSet: map[string]bool{}, shellHosts: map[string]bool{}}
	needles := slicesx.Map(actors, func(name string) []byte { return model.ToJSON(name) })

	state.ReadLog(r, model.AuditLogOf(orgID), state.LogRange{Since: since}, func(l state.LogRecord) bool {
		// Searching is much cheaper than decoding, and most records are by other people.
		if !slices.ContainsFunc(needles, func(needle []byte) bool { return bytes.Contains(l.Data, needle) }) {
			return true
		}

		record, err := model.DecodeAudit(l.Data)
		if err == nil && record.Refused == 0 && slices.Contains(actors, record.Actor) {
			t.add(record)
		}

		return true
	})

	return t
}

func (t traces) add(record model.AuditRecord) {
	isShell := slices.Contains([]string{"host.ssh.show", "host.terminal.show", "host.machine.console.show", "hosts.run"},
		record.Action)
	switch {
	case isShell:
		t.shellHosts[record.HostID] = true
	case record.Read && !strings.HasPrefix(record.Action, "applicationkeys."):
		// The path starts with organizations/NAME, which may have been another name at the time.
		parts := strings.SplitN(record.Object, "/", 3)
		path := "the organization"
		if len(parts) == 3 {
			path = parts[2]
		}

		t.secretsRead[path] = true
	}

	isSecret := func(field model.AuditField) bool { return bytes.Contains(field.After, []byte(lookup.MaskText)) }
	for _, change := range record.Changes {
		// Offboarding itself replaces the secrets of keys and of the organization.
		isReplaced := change.Kind == (*model.ApplicationKeyRow)(nil).Table() || change.Kind == string(model.LevelOrganization)
		if !isReplaced && slices.ContainsFunc(change.Fields, isSecret) {
			t.secretsSet[change.Object] = true
		}
	}
}
