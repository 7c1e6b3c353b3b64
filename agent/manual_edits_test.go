package agent

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	managedFile = "/etc/app/a.conf"
	manualFix   = "port 99\n"
)

func (r *editRig) perform(ops ...operation) {
	for _, o := range ops {
		r.request(o)
		r.work()
	}
}

func (r *editRig) editByHand(name string) {
	r.w.Must(os.RemoveAll(r.root + name))
	r.w.Must(os.WriteFile(r.root+name, []byte(manualFix), 0o644))
}

func (r *editRig) listCopies() (names []string) {
	r.w.Must(filepath.WalkDir(r.state, func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() && strings.HasPrefix(name, r.state+"/edits/") {
			names = append(names, name)
		}

		return err
	}))

	return names
}

func (r *editRig) timeline() (text string) {
	state.ReadLog(r.w.DB.Local(), model.HostLogOf(r.w.Org, r.w.HostID), state.LogRange{}, func(l state.LogRecord) bool {
		text += string(l.Data)
		return true
	})

	return text
}

// expectCopy checks that there is exactly one copy, that it has manualFix, and that the host's timeline names it.
func (r *editRig) expectCopy() {
	t := r.w.T
	t.Helper()
	copies := r.listCopies()
	if len(copies) != 1 {
		t.Fatalf("the copies are %q, want one:\n%s", copies, &r.log)
	}

	if data, err := os.ReadFile(copies[0]); string(data) != manualFix {
		t.Errorf("the copy has %q (error %v), want %q", data, err, manualFix)
	}

	if !strings.Contains(r.timeline(), copies[0]) {
		t.Errorf("the timeline doesn't name %s: %s", copies[0], r.timeline())
	}
}

func TestManualEditIsSavedBeforeItIsLost(t *testing.T) {
	t.Parallel()
	reapply := operation{kind: "reapply"}
	uninstall := operation{kind: "install"}
	archive := archiveVariant("/opt/shop", "1").entries
	line := lineVariant("port", "/etc/found", "port 1", "^port").entries
	link := entryOf("links", "l", `"path": "/var/x", "target": "y", "force": true`)
	checkout := entryOf("git", "shop", `"path": "/opt/shop", "url": "REPOSITORY", "force": true`)
	for name, c := range map[string]struct {
		entry, edited string
		then          operation
	}{
		"file":                {"", managedFile, reapply},
		"uninstalled file":    {"", managedFile, uninstall},
		"tree":                {"", "/www/a", reapply},
		"upgraded archive":    {archive, "/opt/shop/run", editing("shop", 2)},
		"archive":             {archive, "/opt/shop/run", reapply},
		"line":                {line, "/etc/found", reapply},
		"file at a link":      {link, "/var/x", reapply},
		"checkout with force": {checkout, "/opt/shop/run", reapply},
	} {
		t.Run(name, func(t *testing.T) {
			withEditRig(t, func(r *editRig) {
				r.describe(strings.NewReplacer("BREAK", "", "REPOSITORY", r.makeRepository()).Replace(c.entry))
				r.perform(operation{kind: "install"})
				r.editByHand(c.edited)
				r.perform(c.then)
				r.expectCopy()
			})
		})
	}
}

func TestManualEditInTheWayOfAForcedCloneIsSaved(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		r.w.Must(os.MkdirAll(r.root+"/opt/shop/run", 0o755))
		r.editByHand("/opt/shop/run/notes")
		entry := entryOf("git", "shop", `"path": "/opt/shop", "force": true, "url": "`+r.makeRepository()+`"`)
		r.describe(strings.ReplaceAll(entry, "BREAK", ""))
		r.perform(operation{kind: "install"})
		r.expectCopy()
	})
}

func TestManualEditDuringAChangeIsSavedByItsRollback(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		r.perform(operation{kind: "risky"}, operation{kind: "install"})
		line := lineVariant("port", "/etc/found", "port 1", "^port").entries
		script := entryOf("commands", "edit", `"check": "false", "run": "echo port 99 >`+r.root+`/etc/found; false"`)
		r.describe(strings.ReplaceAll(line+","+script, "BREAK", ""))
		r.work()
		r.expectCopy()
	})
}

func TestOwnContentIsNotSavedAsAManualEdit(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		r.w.Must(os.Mkdir(r.root+"/etc/app", 0o755))
		r.editByHand(managedFile) // the original, which the uninstall restores
		r.perform(operation{kind: "install"}, editing("shop", 1).and("key", 1), editing("shop", 3).and("key", 2))
		r.w.Must(os.Chmod(r.root+"/www/a", 0o600))
		r.w.Do(r.w.PutTree(r.w.AppID, "a", "2"))
		r.perform(operation{kind: "risky"}, editing("key", 1).and("failure", failsLast), operation{kind: "install"})
		if copies := r.listCopies(); len(copies) > 0 {
			t.Errorf("the copies are %q, want none:\n%s", copies, &r.log)
		}
	})
}

func TestManualEditStaysIfItCannotBeSaved(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		r.perform(operation{kind: "install"})
		r.editByHand(managedFile)
		r.w.Must(os.WriteFile(r.state+"/edits", nil, 0o600))
		r.perform(operation{kind: "reapply"})
		if !r.facts()[managedFile+": port 99"] || !strings.Contains(r.log.String(), "saving a copy failed") {
			t.Errorf("the step should have failed, and left the edit:\n%s", &r.log)
		}
	})
}

func TestRetirementDeletesTheCopiesOfManualEdits(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		r.perform(operation{kind: "install"})
		r.editByHand(managedFile)
		r.perform(operation{kind: "reapply"})
		r.expectCopy()
		r.w.Do(func(tx *state.Tx) error { return coretest.Err(orchestrate.QueueTeardown(tx, r.w.HostID)) })
		r.work()
		if copies := r.listCopies(); len(copies) > 0 {
			t.Errorf("the copies are %q, want none", copies)
		}
	})
}

func TestEmptyHostThatIsRefusedDeletesTheCopiesOfManualEdits(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		r.perform(operation{kind: "install"})
		r.editByHand(managedFile)
		r.perform(operation{kind: "install"}) // uninstalls
		for range retiredAfter {
			r.expectCopy()
			r.w.Must(r.agent.handleRefusal(t.Context()))
		}

		if copies := r.listCopies(); len(copies) > 0 {
			t.Errorf("the copies are %q, want none", copies)
		}
	})
}

func TestCorrectionSavesAManualEdit(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		r.perform(operation{kind: "install"})
		groups := []wire.RuleGroup{{Rule: wire.Rule{Attempts: 1}, Type: filesType, Resources: []string{managedFile}}}
		rules := &wire.Rules{Applications: [][]wire.RuleGroup{groups}}
		policy := wire.Policy{Agent: r.agent.identity.Agent, Issued: time.Now(), Digest: "1", Rules: rules}
		policy.Epoch = r.w.DB.Local().Epoch()
		r.agent.handlePolicy(policy)
		advanceTime(time.Minute)

		r.editByHand(managedFile)
		r.agent.checkNow(r.w.T.Context(), filesType, managedFile)
		r.agent.correctApplication(r.w.T.Context(), groups)

		messages := r.agent.journal.Outstanding()
		alert := messages[len(messages)-1].Alert
		observation := agents.Observation{Compliant: alert.Compliant, EditNote: alert.EditNote}
		r.w.Do(func(tx *state.Tx) error { return agents.RecordAlert(tx, "a1", observation, coretest.AlertLimits) })
		r.expectCopy()
	})
}
