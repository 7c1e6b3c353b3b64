package risky

import (
	"context"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/ownership"
	"github.com/muster-hq/muster/agent/sys"
)

// IsAccessFile reports whether the id of a resource is a standard file with sudo rules or authorized keys, or an entry
// in such a file.
func IsAccessFile(id string) bool {
	name, _, _ := strings.Cut(id, "#")
	return name == "/etc/sudoers" || path.Dir(name) == "/etc/sudoers.d" || strings.HasSuffix(name, "/authorized_keys")
}

// HasKeptAccess reports whether a rollback has left changes to accounts, keys or sudo rules in place. Their snapshots
// then stay until Trial.UndoAccess or Trial.DeleteSnapshots is called.
func (r Record) HasKeptAccess() bool {
	return slices.ContainsFunc(r.Kept, func(num int) bool { return r.Left[num] != "" })
}

// IsCutOff reports whether reach keeps failing after the rollback of an unconfirmed risky change. reach may be nil.
func (t *Trial) IsCutOff(ctx context.Context, reach func(context.Context) error) bool {
	if reach == nil || !t.isGuarded() {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, t.timeout())
	defer cancel()
	return retry(ctx, reach) != nil
}

// UndoAccess repeats a rollback, including the steps that it has kept. It does nothing after DeleteSnapshots, and may
// be repeated after an error.
func (t *Trial) UndoAccess(ctx context.Context) error {
	return t.update(func() error {
		if _, err := os.Stat(t.m.path(entriesDir)); err != nil {
			return sys.UnlessMissing(err)
		}

		t.Kept = nil
		t.Ended = time.Time{}
		t.Confirmed = true // the guard has exited
		return t.m.undo(ctx, &t.Record, t.Rejection)
	})
}

// RecordKeptAccess records that some of the steps that UndoAccess has reverted were applied again. earlier is the
// record from before UndoAccess. Its report returns only if no step is missing.
func (t *Trial) RecordKeptAccess(earlier Record, kept []int) error {
	return t.update(func() error {
		t.Kept = kept
		t.Left = earlier.Left
		if slices.Equal(kept, earlier.Kept) {
			t.Report = earlier.Report
			t.RestoredAccess = earlier.RestoredAccess
		}

		return t.m.save(&t.Record)
	})
}

// DeleteSnapshots makes a rollback final.
func (t *Trial) DeleteSnapshots() { t.m.deleteSnapshots() }

func (m *Machine) deleteSnapshots() {
	if err := os.RemoveAll(m.path(beforeDir)); err != nil {
		m.Log.Warn("could not delete the snapshots of a change", "error", err)
	}
}

// keepAccess takes the kept steps out of the rollback, and reports them as left.
func (u *rollback) keepAccess(ledger *ownership.Ledger) {
	const reason = "that could restore revoked access"
	var undone []entry
	for _, e := range u.entries {
		if !slices.Contains(u.r.Kept, e.Num) {
			undone = append(undone, e)
			continue
		}

		ledger.KeepParents(e.Type, e.Resource) // such as the home of a new user
		u.r.Left[e.Num] = reason
		u.left = append(u.left, e.name()+" ("+reason+")")
	}

	u.entries = undone
}

// membersOf returns the present members of a step's group, or nil for another resource.
func (u *rollback) membersOf(ctx context.Context, e entry) []string {
	if e.Type != "groups" {
		return nil
	}

	state, _ := u.Types.Get(e.Type).Read(ctx, e.Resource) // restoring the group reports the error
	members, _ := state["members"].([]string)
	return members
}

// noteAccess records whose access has returned with a restored resource. members is the result of membersOf from
// before it was restored.
func (u *rollback) noteAccess(ctx context.Context, e entry, members []string) {
	if e.Added {
		return
	}

	switch {
	case e.Type == "users", e.Type == "sshkeys":
		user, _, _ := strings.Cut(e.Resource, "#")
		u.r.RestoredAccess = append(u.r.RestoredAccess, user)
	case e.Type == "sudoers", IsAccessFile(e.Resource):
		u.r.RestoredAccess = append(u.r.RestoredAccess, "the users in "+e.name())
	case e.Type == "groups":
		returned := slices.DeleteFunc(u.membersOf(ctx, e), func(name string) bool { return slices.Contains(members, name) })
		u.r.RestoredAccess = append(u.r.RestoredAccess, returned...)
	}
}

// accessWarning returns the end of a report's first line, or "".
func (r Record) accessWarning() string {
	if len(r.RestoredAccess) == 0 {
		return ""
	}

	return "; restored the earlier access of " + shortList(slices.Compact(slices.Sorted(slices.Values(r.RestoredAccess))))
}
