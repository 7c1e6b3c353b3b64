// Package instances reads and validates the record of a host's machine. It contains the parts that the packages
// orchestrate, machines and enrollment all need, and never queues a change.
package instances

import (
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/hex"

	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Edit returns a modifiable copy of a host's machine. It returns a NotFound error if the host or the machine does not
// exist.
func Edit(tx *state.Tx, orgID, hostID string) (*model.MachineRow, error) {
	h, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return nil, err
	}

	i, ok := state.Edit[model.MachineRow](tx, hostID)
	if !ok {
		return nil, document.NoMachine(model.NotFound, h)
	}

	return i, nil
}

// LockMachine locks a machine against deletion, or unlocks it. It can fail with a NotFound error.
func LockMachine(tx *state.Tx, orgID, hostID string, locked bool) error {
	i, err := Edit(tx, orgID, hostID)
	if err != nil {
		return err
	}

	i.Lock = model.NewLock(locked, tx.Actor(), tx.Now())
	i.Version++
	return state.Put(tx, i)
}

// DeleteRows deletes the row of a host's machine together with its agent, pending driver work, drift records and
// inventory. It checks no lock and runs no handlers: delivery.DeleteMachine does that.
func DeleteRows(tx *state.Tx, hostID string) {
	DeleteAgent(tx, hostID)
	deleteMachineWork(tx, hostID)
	agents.DeleteApplied(tx, hostID)
	state.Delete[model.FactsRow](tx, hostID)
	for _, k := range state.Keys[model.DriftRow](tx, model.DriftOf(hostID)) {
		state.Delete[model.DriftRow](tx, k)
	}

	for _, k := range state.Keys[model.DocumentRow](tx, model.ObjectsOf(hostID)) {
		state.Delete[model.DocumentRow](tx, k)
	}

	state.Delete[model.MachineRow](tx, hostID)
}

// DeleteAgent deletes the agent of a host, if any, with its orders.
func DeleteAgent(tx *state.Tx, hostID string) {
	a, ok := state.Find[model.Agent](tx, model.AgentOfHost(hostID))
	if !ok {
		return
	}

	state.Delete[model.AgentSync](tx, a.ID)
	state.Delete[model.Presence](tx, a.ID)
	for _, k := range state.Keys[model.AlertMark](tx, model.AlertMarksOf(a.ID)) {
		state.Delete[model.AlertMark](tx, k)
	}

	state.Delete[model.Agent](tx, a.ID)
	for _, id := range state.Keys[model.Order](tx, model.OrdersOf(hostID)) {
		state.Delete[model.Order](tx, id)
	}
}

// deleteMachineWork deletes the pending driver work and the enrollment token of a host's machine.
func deleteMachineWork(tx *state.Tx, hostID string) {
	i, ok := state.Get[model.MachineRow](tx, hostID)
	if !ok {
		return
	}

	state.Delete[model.MachineWork](tx, i.ID)
	if id, _, err := MachineToken(tx, i.OrgID, i.ID); err == nil {
		state.Delete[model.EnrollToken](tx, id)
	}
}

// MachineToken returns the id of a machine's enrollment token, and the seed of the token's private key. Both are
// derived from the organization's seed instead of being stored, so a new leader that repeats a driver call passes the
// same token.
func MachineToken(r state.Reader, orgID, machineID string) (id string, seed []byte, err error) {
	key, ok := state.Get[model.OrgKey](r, orgID)
	if !ok {
		return "", nil, model.Errorf(model.NotFound, "the organization has no keys")
	}

	const idBytes = 8
	raw, err := hkdf.Key(sha256.New, key.Seed, nil, "muster: token of machine "+machineID, ed25519.SeedSize+idBytes)
	if err != nil {
		return "", nil, model.Errorf(model.Internal, "derive the token of a machine: %v", err)
	}

	return hex.EncodeToString(raw[ed25519.SeedSize:]), raw[:ed25519.SeedSize], nil
}

// CancelStage marks the current stage in a machine's timeline as canceled. It does nothing if the host has no timeline.
func CancelStage(tx *state.Tx, i *model.MachineRow) error {
	if _, ok := state.Get[model.MachineTimeline](tx, i.HostID); !ok {
		return nil
	}

	return notify.MachineEntry(tx, i.HostID, model.MachineEntry{MachineID: i.ID, Result: model.StepCanceled})
}
