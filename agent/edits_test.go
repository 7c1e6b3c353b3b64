package agent

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/archives"
	"github.com/muster-hq/muster/agent/resource/commands"
	"github.com/muster-hq/muster/agent/resource/directories"
	"github.com/muster-hq/muster/agent/resource/entries"
	"github.com/muster-hq/muster/agent/resource/files"
	"github.com/muster-hq/muster/agent/resource/git"
	"github.com/muster-hq/muster/agent/resource/links"
	"github.com/muster-hq/muster/agent/resource/permissions"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// editRig is the rules of the orchestrator and an agent with the collections that work in a directory. It carries the
// orders itself.
type editRig struct {
	w           *coretest.Synced
	root, state string
	repository  string // made when it is first needed
	types       []resource.Type
	agent       *Agent
	log         strings.Builder

	name             string // of the application
	choices          map[string]choice
	setting          int
	risky, installed bool
}

func tarOf(t *testing.T, version string) string {
	var data bytes.Buffer
	w := tar.NewWriter(&data)
	if err := errors.Join(w.AddFS(fstest.MapFS{"run": {Data: []byte(version), Mode: 0o644}}), w.Close()); err != nil {
		t.Fatal(err)
	}

	return data.String()
}

func withEditRig(t *testing.T, test func(r *editRig)) {
	synctest.Test(t, func(t *testing.T) {
		w := &coretest.Synced{World: coretest.New(t)}
		r := &editRig{w: w, root: t.TempDir(), state: t.TempDir(), name: "app", choices: map[string]choice{}}
		for name, content := range map[string]string{
			"/etc/passwd":     fmt.Sprintf("app:x:%d:%d::/home:/bin/sh\n", os.Getuid(), os.Getgid()),
			"/etc/hosts":      "127.0.0.1 localhost\n",
			"/etc/found.ini":  "[s]\nk=0\n",
			"/etc/found":      "port 0\n",
			"/etc/found.conf": "old\n",
			authorized:        keyFound + "\n",
			"/var/x":          "",
			"/var/shop-1.tar": tarOf(t, "1"),
			"/var/shop-2.tar": tarOf(t, "2"),
		} {
			w.Must(errors.Join(os.MkdirAll(filepath.Dir(r.root+name), 0o755), os.WriteFile(r.root+name, []byte(content), 0o644)))
		}

		m, err := sys.New(sys.Options{Root: r.root, State: r.state, Unprivileged: os.Geteuid() != 0})
		w.Must(err)
		defer m.Close()

		editor, err := textfile.NewEditor(m, r.state)
		w.Must(err)
		r.types = append(entries.New(editor), files.New(m, files.Options{
			Contents: ReadContent(r.state),
			Validate: editor.Validate,
		}),
			directories.New(m, directories.Options{}), links.New(m), archives.New(m, r.state), git.New(m), commands.New(m),
			permissions.New(m))
		r.start()
		defer func() { _ = r.agent.Close() }()

		w.AppID = w.App(`{"name": "app", "files": [{"name": "conf", "path": "/etc/app/a.conf"}], "trees": [{"name": "t", "path": "/www"}],
			"parameters": [{"name": "v", "key": "v", "value": "0"}]}`)
		w.Content(w.AppID, "conf", "conf\n")
		w.Do(w.PutTree(w.AppID, "a", "1"))
		w.HostID = w.Enroll("a1", "h1")
		w.At = w.Owner(model.LevelHost, w.HostID)
		w.Online(true)
		test(r)
	})
}

func (r *editRig) start() {
	l, err := OpenLocal(LocalOptions{Dir: r.state, Types: r.types})
	r.w.Must(err)
	r.agent = l.a
}

func (r *editRig) status() string { return r.w.Status(r.w.HostID, resolve.SeeAll) }

// request makes the request of an operation, and reports whether it has queued a change.
func (r *editRig) request(o operation) bool {
	w := r.w
	before := len(w.Open(w.HostID))
	switch o.kind {
	case "edit":
		maps.Copy(r.choices, o.edits)
		r.edit(o.edits)
	case "risky":
		r.risky = !r.risky
		r.edit(nil)
	case "rename":
		r.name += "2"
		r.edit(nil)
	case "setting":
		r.setting++
		w.Set(w.At, coretest.PlainSetting("v", fmt.Sprintf(`"%d"`, r.setting)))
	case "retry":
		if failed := agents.ByNumber(state.List[model.Change](w.DB.Local(), model.FailedChangesOf(w.HostID))); len(failed) >
			0 {
			_ = w.Try(func(tx *state.Tx) error { // there may be nothing left to retry
				return coretest.Err(delivery.RetryChange(tx, w.Org, w.HostID, failed[len(failed)-1].OrderNum, false))
			})
		}
	case "dismiss":
		w.Do(func(tx *state.Tx) error { return delivery.DeleteChanges(tx, w.Org, w.HostID, true) })
	case "reapply":
		w.Reapply()
	case "restart":
		w.Must(r.agent.Close())
		r.start()
	case "install":
		r.installed = !r.installed
		if r.installed {
			w.Do(w.Install(w.HostID, r.name))
		} else {
			w.Do(func(tx *state.Tx) error {
				return orchestrate.UninstallApplication(tx, w.Org, w.HostID, r.name, delivery.Trigger{})
			})
		}
	}

	return len(w.Open(w.HostID)) > before
}

func (r *editRig) edit(edits map[string]choice) {
	w := r.w
	all := slots()
	if c, ok := edits["tree"]; ok {
		w.Do(w.PutTree(w.AppID, all["tree"][c.variant].tree...))
		return
	}

	if c, ok := edits["file"]; ok {
		owner := map[bool]string{true: "nobody-here"}[c.broken]
		patch := fmt.Appendf(nil, `{"path": %q, "owner": %q}`, all["file"][c.variant].file, owner)
		w.Do(func(tx *state.Tx) error {
			return coretest.Err(orchestrate.UpdateFile(tx, w.Org, w.AppID, "conf", patch))
		})
		return
	}

	var list []string
	for _, slot := range slices.Sorted(maps.Keys(r.choices)) {
		c := r.choices[slot]
		v := all[slot][c.variant]
		if c.broken {
			v.entries = strings.Replace(v.entries, "BREAK", v.broken, 1)
		}

		v.entries = strings.Replace(v.entries, "REPOSITORY", r.makeRepository(), 1)
		if v.entries != "" {
			list = append(list, strings.ReplaceAll(v.entries, "BREAK", ""))
		}
	}

	r.describe(strings.Join(list, ","))
}

// describe replaces the entries of the application.
func (r *editRig) describe(entries string) {
	patch := fmt.Appendf(nil, `{"name": %q, "risky": %v, "resources": [%s]}`, r.name, r.risky, entries)
	r.w.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdateApplication(tx, r.w.Org, r.w.AppID, patch, delivery.Trigger{}))
	})
}

func (r *editRig) makeRepository() string {
	if r.repository == "" {
		r.repository = r.w.T.TempDir()
		cmd := exec.Command("sh", "-ec",
			"git init -q; echo git >run; git add run; git -c user.name=a -c user.email=a@b commit -qm a")
		cmd.Dir = r.repository
		r.w.Must(cmd.Run())
	}

	return r.repository
}

// work lets the agent run all open changes.
func (r *editRig) work() {
	w := r.w
	ctx, cancel := context.WithCancel(w.T.Context())
	defer cancel()
	go func() { // the bus answers after a risky change
		for sleep.For(ctx, 700*time.Millisecond) {
			r.agent.link.mu.Lock()
			nonce := r.agent.link.nonce
			r.agent.link.mu.Unlock()
			r.agent.link.answer(nonce)
		}
	}()

	for _, c := range w.Open(w.HostID) {
		o := w.Order(w.HostID, model.NewID())
		order := wire.Order{ID: o.ID, Sequence: o.Sequence, Expires: time.Now().Add(time.Hour), Teardown: c.Teardown}
		order.Epoch = o.Epoch
		var digests []string
		for _, catalog := range c.Catalogs {
			order.Catalogs = append(order.Catalogs, wire.Catalog{Digest: catalog.Digest, Steps: catalog.Tasks})
			digests = append(digests, catalog.Digest)
		}

		for _, t := range c.Tasks {
			digests = append(digests, t.Content)
		}

		for _, digest := range digests {
			if data, ok := state.Content(w.DB.Local(), w.Org, digest); ok {
				w.Must(r.agent.contents.put(wire.WholeContent(data)))
			}
		}

		w.Must(r.agent.journal.Accept(order, r.agent.clock.lastSeen()))
		p, _ := r.agent.journal.Next()
		w.Must(r.agent.execute(ctx, p, func() {}))
		var outcomes []agents.StepOutcome
		fmt.Fprintln(&r.log, c.Description)
		for i, s := range r.agent.journal.Result(o.ID).StepResults() {
			outcomes = append(outcomes, agents.StepOutcome{
				Step:    s.Step,
				OK:      s.Status == wire.StatusOK,
				Undone:  s.Status == wire.StatusUndone,
				Skipped: s.Status == wire.StatusSkipped,
				Error:   s.Error,
				Changed: s.Changed,
				Remarks: model.Remarks(s.Remarks),
			})

			fmt.Fprintf(&r.log, "  %s %s %s: %s %.300q\n",
				c.Tasks[i].Verb, c.Tasks[i].Type, c.Tasks[i].Resource, s.Status, s.Error)
		}

		w.Reply("a1", o.ID, outcomes...)
	}
}

// facts returns what the machine has.
func (r *editRig) facts() map[string]bool {
	facts := map[string]bool{}
	r.w.Must(filepath.WalkDir(r.root, func(full string, e fs.DirEntry, err error) error {
		switch name := strings.TrimPrefix(full, r.root); {
		case err != nil || name == "" || strings.HasSuffix(name, ".tar"):
		case e.Name() == ".git":
			return fs.SkipDir
		case e.IsDir():
			facts[name+"/"] = true
		case e.Type() == fs.ModeSymlink:
			target, err := os.Readlink(full)
			facts[name+" -> "+target] = true
			return err
		default:
			data, err := os.ReadFile(full)
			facts[name] = true
			for line := range strings.Lines(string(data)) {
				fact := name + ": " + strings.TrimSuffix(line, "\n")
				if facts[fact] {
					fact += " (again)"
				}

				facts[fact] = true
			}

			return err
		}

		return err
	}))

	return facts
}

func editing(slot string, variant int) operation {
	return operation{kind: "edit", edits: map[string]choice{slot: {variant: variant}}}
}

func (o operation) and(slot string, variant int) operation {
	o.edits[slot] = choice{variant: variant}
	return o
}

func breaking(slot string, variant int) operation {
	return operation{kind: "edit", edits: map[string]choice{slot: {variant, true}}}
}

func queued(o operation) operation {
	o.queued = true
	return o
}

// expectModel fails unless the machine agrees with the model after each operation, and after an uninstall.
func expectModel(t *testing.T, ops ...operation) {
	t.Helper()
	if log, err := play(t, ops); err != nil {
		t.Errorf("%v\n%s", err, log)
	}
}

const failsFirst, failsLast = 3, 4 // variants of the slot "failure"

func TestReplacedResourceStaysUntilItsSuccessorWorks(t *testing.T) {
	t.Parallel()
	expectModel(t, editing("shop", 1), breaking("shop", 2), editing("shop", 2))
	expectModel(t, breaking("file", 1), editing("file", 1))
}

func TestResourceThatMadeRoomIsPutBackIfItsSuccessorFails(t *testing.T) {
	t.Parallel()
	expectModel(t, editing("shop", 1), breaking("shop", 4), editing("shop", 4))
	expectModel(t, editing("other key", 1), breaking("other key", 3), editing("key", 1))
	expectModel(t, editing("line", 4), breaking("line", 5), editing("line", 5).and("other line", 1))
}

func TestRemovalIsOwedUntilItHasSucceeded(t *testing.T) {
	t.Parallel()
	expectModel(t, operation{kind: "risky"}, editing("link", 1), editing("link", 3).and("failure", failsLast))
	expectModel(t, editing("link", 1), editing("link", 3).and("failure", failsFirst),
		operation{kind: "rename"}, operation{kind: "dismiss"})
	expectModel(t, editing("link", 1), queued(editing("link", 3).and("failure", failsFirst)))
}

func TestCorrectedDescriptionIsAppliedWithSkippedAndUndoneTasks(t *testing.T) {
	t.Parallel()
	expectModel(t, editing("key", 1), editing("key", 2).and("failure", failsFirst), editing("failure", 0))
	expectModel(t, operation{kind: "risky"}, editing("key", 1),
		editing("key", 2).and("failure", failsLast), editing("failure", 0))
}

func TestDeletedEntryDoesNotAuthorizeARevokedKeyAgain(t *testing.T) {
	t.Parallel()
	expectModel(t, editing("revoked", 1), editing("revoked", 0))
}

func TestCreatedFileAndSectionGoWithTheirLastEntry(t *testing.T) {
	t.Parallel()
	expectModel(t, editing("key", 4), editing("other key", 2), editing("key", 3),
		editing("other key", 1), editing("key", 0))
}

func TestOwnerOfAnUnchangedFileIsNotedUntilItsRelease(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		dir := r.root + "/etc/app"
		r.w.Must(os.Mkdir(dir, 0o755))
		r.w.Must(os.Chmod(dir, 0o777))
		r.w.Must(os.WriteFile(dir+"/a.conf", []byte("conf\n"), 0o644))
		for _, want := range []int{1, 0} {
			r.request(operation{kind: "install"}) // the second one uninstalls
			r.work()
			notes, err := filepath.Glob(r.state + "/owners/*")
			if err != nil || len(notes) != want {
				t.Errorf("there are %d notes, want %d (error %v):\n%s", len(notes), want, err, &r.log)
			}
		}
	})
}

func TestDirectoriesInPlaceOfALinkAreNotLeftBehind(t *testing.T) {
	t.Parallel()
	expectModel(t, editing("link", 2), editing("link", 6), editing("link", 4), editing("link", 6))
}
