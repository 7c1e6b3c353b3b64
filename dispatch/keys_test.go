package dispatch_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

func (r *rig) rotateKeys() {
	r.t.Helper()
	r.update(func(tx *state.Tx) error { return agents.RotateKeys(tx, r.org) })
}

func (r *rig) orgKeys() agents.Keys {
	r.t.Helper()
	k, err := agents.KeysOf(r.db.Local(), r.org)
	if err != nil {
		r.t.Fatal(err)
	}

	return k
}

// waitForCurrentKeys waits until the agent has stored and confirmed the current keys of its organization.
func (m *machine) waitForCurrentKeys() {
	m.r.t.Helper()
	poll.Until(m.r.t, "the agent to have the current keys", func() bool {
		id, err := agent.ReadIdentity(m.dir)
		row, _ := state.Get[model.Agent](m.r.db.Local(), m.id)
		current := m.r.orgKeys().Public
		return err == nil && id.Keys.Equal(wire.OrganizationKeys(current)) && row.OrgKeys.Equal(current)
	})
}

func TestEveryChangeRunsOnceAcrossTwoRotations(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	oldToken := r.newToken(0)
	busy := r.newMachine()
	offline := r.enrollMachine(r.newToken(0), "web2")
	offline.stop()
	goOn := busy.block("0")
	changes := map[*machine][]string{}
	queue := func(n int) {
		for _, m := range []*machine{busy, offline} {
			changes[m] = append(changes[m], m.queue(fmt.Sprint(n)))
		}
	}

	queue(0)
	poll.Until(t, "the first script", func() bool { return busy.hasStarted("0") })
	r.rotateKeys()
	queue(1)
	goOn()
	busy.waitDone(changes[busy][1])
	r.rotateKeys()
	queue(2)
	late := r.enrollMachine(oldToken, "web3")
	late.checkNewChangeRuns()
	deleteOld := func() int {
		if err := agents.DeleteOldSealingKeys(r.ctx, r.db, r.db.Local()); err != nil {
			t.Fatal(err)
		}

		keys, err := agents.SealingKeysOf(r.db.Local(), r.org)
		if err != nil {
			t.Fatal(err)
		}

		return len(keys)
	}

	busy.waitForCurrentKeys()
	behind := agents.AgentsWithOldKeys(r.db.Local(), r.org)
	if kept := deleteOld(); behind != 1 || kept != 3 {
		t.Errorf("with one agent offline, %d have old keys and %d sealing keys are kept", behind, kept)
	}

	offline.start()
	for m, ids := range changes {
		for n, id := range ids {
			if c := m.waitDone(id); c.Failed() || m.runs(fmt.Sprint(n)) != 1 {
				t.Errorf("change %d ran %d times: %+v", n, m.runs(fmt.Sprint(n)), c)
			}
		}

		m.waitForCurrentKeys()
	}

	if kept := deleteOld(); kept != 1 {
		t.Errorf("%d sealing keys are kept after all agents have confirmed the new one", kept)
	}

	offline.checkNewChangeRuns()
}

func TestAgentsReturnAfterRestoreOfSnapshotFromBeforeRotations(t *testing.T) {
	t.Parallel()
	r, m := newRestoreRig(t)
	snapshot := r.db.Save(t)
	r.rotateKeys()
	r.rotateKeys()
	m.waitDone(m.queue("before"))
	m.waitForCurrentKeys()
	m.stop()
	r.restore(snapshot)
	m.start()
	m.checkNewChangeRuns()
	if g := r.orgKeys().Public.Generation; g != 3 {
		t.Errorf("the organization has the keys of generation %d, and the agent had generation 2", g)
	}
}

func TestAgentThatLostItsSealingKeyGetsOrdersAgain(t *testing.T) {
	t.Parallel()
	_, m := newRestoreRig(t)
	m.stop()
	if err := os.Remove(filepath.Join(m.dir, "sealing.json")); err != nil {
		t.Fatal(err)
	}

	m.start()
	m.checkNewChangeRuns()
}

func TestAgentWithForeignKeyShowsAProblemAndRotatesNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := r.newAgent()
	a.enroll(r.newToken(1), "web1")
	s, _ := a.connect()
	keys := a.keyStatus()
	keys.Organization.Generation = 5
	beat := wire.Presence{Agent: a.id, Version: "1", Started: time.Now(), Keys: keys}
	poll.Until(t, "the problem", func() bool {
		a.send(s, wire.KindPresence, bus.TopicPresence, beat)
		return strings.Contains(agents.Problem(r.db.Local(), r.hostOf(a)), "muster agent reenroll")
	})

	if g := r.orgKeys().Public.Generation; g != 0 {
		t.Errorf("an agent moved the keys to generation %d", g)
	}
}

func (m *machine) recordedKey() []byte {
	row, _ := state.Get[model.Agent](m.r.db.Local(), m.id)
	return row.PublicKey
}

// replacesKeyAfter runs a transaction, and waits until the agent's next signing key is recorded.
func (m *machine) replacesKeyAfter(cause func(tx *state.Tx) error) {
	m.r.t.Helper()
	old := m.recordedKey()
	m.r.update(cause)
	poll.Until(m.r.t, "a new signing key", func() bool { return !bytes.Equal(m.recordedKey(), old) })
}

func TestAgentReplacesItsKeyOnlyOnRequestAndReturnsAfterRestore(t *testing.T) {
	t.Parallel()
	r, m := newRestoreRig(t)
	m.stop()
	m.heartbeat = 500 * time.Millisecond
	m.start()
	snapshot := r.db.Save(t)
	m.replacesKeyAfter(func(tx *state.Tx) error { return agents.RotateAgentKeys(tx, r.org) })
	if n := agents.AgentsWithOldKeys(r.db.Local(), r.org); n != 0 {
		t.Errorf("%d agents have old keys", n)
	}

	m.replacesKeyAfter(func(tx *state.Tx) error { return agents.RotateAgentKeys(tx, r.org) })
	if agents.KeyIsDue(&model.OrgKey{}, &model.Agent{Enrolled: time.Now().AddDate(0, 0, -400)}) {
		t.Error("an old key must be replaced, which locks out the backups of its machine")
	}

	m.waitDone(m.queue("before"))
	last := m.recordedKey()
	m.stop()
	r.restore(snapshot)
	m.start()
	m.checkNewChangeRuns()
	poll.Until(t, "the newest key to be recorded again", func() bool { return bytes.Equal(m.recordedKey(), last) })
}

func TestHostCatchesUpWhenItsDiskIsRestoredAfter400Days(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		m := r.newMachine()
		m.stop()
		missed := m.queue("missed")
		r.stopDispatch()
		r.hub.Load().Close()
		time.Sleep(400 * 24 * time.Hour)
		r.startHub()
		r.startDispatch()

		backup := t.TempDir()
		if err := os.CopyFS(backup, os.DirFS(m.dir)); err != nil {
			t.Fatal(err)
		}

		m.start()
		if c := m.waitDone(missed); c.Failed() || m.runs("missed") != 1 {
			t.Errorf("the change that the host had missed ran %d times: %+v", m.runs("missed"), c)
		}

		time.Sleep(time.Minute) // it replaces the keys that are due
		m.stop()
		m.dir = backup
		m.start()
		m.checkNewChangeRuns()
	})
}
