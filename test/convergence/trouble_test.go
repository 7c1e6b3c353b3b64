package convergence

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// troubles returns the kinds of trouble that concern only one organization.
func (h *history) troubles() []step {
	return []step{
		{"A bad value", h.releaseBadValue},
		{"A step that fails for a while", h.failStep},
		{"A directory in the place of a file", h.blockFile},
		{"A failing handler", h.failHandler},
		{"A manual edit", h.editByHand},
		{"An offline host", h.disconnectHost},
		{"A rebuilt host", h.rebuildHost},
		{"A cancel", h.cancelRollout},
		{"A revert", h.revertRevision},
		{"A hotfix", h.applyHotfix},
	}
}

// routines returns the everyday work between troubles.
func (h *history) routines() []step {
	thenRelease := func(prepare func()) func() {
		return func() {
			prepare()
			h.release(h.someEnvironment())
		}
	}

	return []step{
		{"Edits", thenRelease(h.commitRandomEdits)},
		{"Edits that are first made by hand", h.anticipateEdits},
		{"A revert in Git", thenRelease(h.revertInGit)},
		{"A recovery", thenRelease(h.removeCauses)},
	}
}

func (h *history) releaseBadValue() {
	h.commitEdit(step{"Set a bad value", func() { h.config.set(pick(h.editor, h.levels()), "color", badValue+h.word()) }})
	h.release(h.someEnvironment())
}

// obstruct creates a directory on a random machine, and returns the machine's environment.
func (h *history) obstruct(name string) string {
	m := pick(h.editor, h.machines)
	h.obstructMachine(m, name)
	return m.env
}

func (h *history) obstructMachine(m *machine, name string) {
	h.notef("%s$ mkdir -p /%s", m.name, name)
	h.must(os.MkdirAll(m.path(name), 0o755))
	h.obstacles = append(h.obstacles, m.path(name))
}

func (h *history) failStep() {
	h.commitRandomEdits()
	h.commitSetting("build")
	h.release(h.obstruct("trouble/step"))
}

func (h *history) blockFile() {
	var file string
	if h.commitEdit(step{"Add a file", func() { file = h.addFile(h.some(kindApp)) }}) {
		h.release(h.obstruct(h.config.pathOf(file)))
	}
}

func (h *history) failHandler() {
	h.commitRandomEdits()
	h.commitSetting("color")
	h.release(h.obstruct("trouble/handler"))
}

// editByHand changes or deletes a file that Muster has written.
func (h *history) editByHand() {
	// A change that is still on its way could overwrite the edit.
	h.reconnectHosts()
	m := pick(h.editor, h.machines)
	name := pick(h.editor, h.observe(m).below("etc/"))
	if name != "" {
		h.overwrite(m, name, pick(h.editor, []string{"", "edited\n", "edited\n"}))
	}
}

// overwrite replaces the content of a file, or deletes the file if content is empty. It waits until the agent has
// reported that, because an apply doesn't ask. It skips a file that a failed change has yet to remove, which can't
// drift.
func (h *history) overwrite(m *machine, name, content string) {
	if !h.isManaged(m, name) {
		return
	}

	if content == "" {
		h.notef("%s$ rm /%s", m.name, name)
		h.must(os.Remove(m.path(name)))
	} else {
		h.notef("%s$ printf %q >/%s", m.name, content, name)
		h.must(os.WriteFile(m.path(name), []byte(content), 0o600))
	}

	h.waitFor("the drift of "+name, func(ctx context.Context) (bool, error) {
		drift, err := h.api.ListDrift(ctx, h.name, m.env, m.name)
		return strings.Contains(string(model.ToJSON(drift)), strings.ReplaceAll(name, "/", "-")), err
	})
}

// isManaged reports whether an application of a machine's host declares a file.
func (h *history) isManaged(m *machine, name string) bool {
	host, err := h.api.GetHost(h.t.Context(), h.name, m.env, m.name)
	h.must(err)
	return len(host.Failed) == 0 || slices.ContainsFunc(host.Applications, func(app string) bool {
		_, err := h.api.RenderApplicationFile(h.t.Context(), h.name, m.env, m.name, app, strings.ReplaceAll(name, "/", "-"))
		return model.CodeOf(err) != model.NotFound
	})
}

// anticipateEdits commits edits, and makes them by hand in the existing files of a machine, without reloading anything.
func (h *history) anticipateEdits() {
	h.reconnectHosts()
	h.commitRandomEdits()
	m := pick(h.editor, h.machines)
	have := h.observe(m)
	want := h.config.expected(m.id)
	for _, name := range have.below("etc/") {
		// Otherwise the edit may end earlier drift, or need the generated secret.
		isPlain := have[name] == h.saved[m.env].expected(m.id)[name]
		if content := want[name]; content != have[name] && isPlain && !strings.Contains(content, "token=") {
			h.overwrite(m, name, content)
		}
	}

	h.release(m.env)
}

func (h *history) disconnectHost() {
	m := pick(h.editor, h.machines)
	h.notef("%s$ poweroff", m.name)
	h.must(m.agent.Stop())
	h.settle()
	h.commitRandomEdits()
	h.release(m.env)
}

func (h *history) reconnectHosts() {
	for _, m := range h.machines {
		if !m.agent.Running() {
			h.notef("# %s is back", m.name)
			h.must(m.agent.Start())
		}
	}

	h.settle()
}

func (h *history) rebuildHost() {
	m := pick(h.editor, h.machines)
	h.notef("# %s is reinstalled, and enrolls again", m.name)
	m.agent.Kill()
	token, err := h.api.ReenrollMachine(h.t.Context(), h.name, m.env, m.name)
	h.must(err)
	h.install(m, token.Token)
}

// cancelRollout makes a rollout stop, and cancels it.
func (h *history) cancelRollout() {
	h.commitRandomEdits()
	h.commitSetting("color")
	last := h.lastRevision().Number
	h.release(h.obstruct("trouble/handler"), "--batch", "1")

	revision := h.lastRevision()
	if revision.Number == last || revision.State != model.RevisionOpen || h.undoesWithdrawn(revision.Rollout) {
		return
	}

	h.muster("rollout", "cancel", revision.Rollout)
	h.noteWithdrawals()
}

func (h *history) revertRevision() {
	h.commitRandomEdits()
	h.commitSetting("size")
	last := h.lastRevision().Number
	h.release(h.someEnvironment())

	if revision := h.lastRevision(); revision.Number > last && !h.undoesWithdrawn(revision.Rollout) {
		h.send("revert", fmt.Sprint(revision.Number))
		h.noteWithdrawals()
	}
}

// undoesWithdrawn reports whether a rollout has the commit that removed withdrawn edits from Git. Undoing that commit
// too would bring them back, which Muster must refuse.
func (h *history) undoesWithdrawn(rollout string) bool {
	undone := h.config
	for _, revision := range h.listRevisions() {
		if revision.Rollout == rollout {
			undone = undone.with(h.revisions[revision.Number].reversed())
		}
	}

	return h.repeatsWithdrawn(undone)
}

// noteWithdrawals looks up which edits were just canceled or reverted. A rollout can have several revisions.
func (h *history) noteWithdrawals() {
	for _, revision := range h.listRevisions() {
		edits, ok := h.revisions[revision.Number]
		if !ok || (revision.State != model.RevisionCanceled && revision.State != model.RevisionReverted) {
			continue
		}

		env := staging
		if revision.Kind == model.RevisionPromotion || revision.Kind == model.RevisionHotfix {
			env = prod
		}

		if revision.Kind == model.RevisionHotfix {
			h.hotfix = nil
		}

		h.saved[env] = h.saved[env].with(edits.reversed())
		h.withdrawn = append(h.withdrawn, edits)
		h.toUndo = append(h.toUndo, edits)
		delete(h.revisions, revision.Number)
		delete(h.delivered, env)
	}
}

// applyHotfix edits the start of a file on a branch from Prod's commit, while the main branch may edit its end.
func (h *history) applyHotfix() {
	base := h.delivered[prod]
	file := pick(h.editor, base.after.list(kindFile, "name"))
	if h.hotfix != nil || file == "" {
		return
	}

	if h.oneIn(2) && h.commitEdit(step{"Edit a file", func() { h.config.set(file, "tail", h.word()) }}) {
		h.release(staging)
	}

	mainHead := h.head
	h.git("switch", "--quiet", "--create", h.unique("hotfix"), base.hash)
	h.head = base
	h.config = maps.Clone(base.after)
	h.config.set(file, "head", h.word())
	h.commit("Fix Prod")

	fix := h.head
	last := h.lastRevision().Number
	status := h.send("apply", "--hotfix", prod)
	if status == 0 {
		h.expectHotfix(file)
	}

	if status != exitConflict {
		h.hotfix = &fix
		h.isMerged = false
		h.delivered[prod] = fix
		h.recordRevisions(last, prod, h.saved[prod].with(fix.patch))
	}

	h.git("switch", "--quiet", "main")
	h.head = mainHead
	h.config = maps.Clone(mainHead.after)
}

// expectHotfix checks that Prod has and has loaded the first line of a file. A hotfix delivers only its own edit, and
// later commits may have changed Prod's own settings and labels.
func (h *history) expectHotfix(file string) {
	names := []string{h.config.pathOf(file)}
	app := h.config.get(file, "owner")
	if h.config.get(file, "directory") == "" {
		names = append(names, "run/"+app+".loaded")
	}

	for _, m := range h.machinesIn(prod) {
		got := h.observe(m)
		lacksFix := func(name string) bool { return !strings.Contains(got[name], h.config.get(file, "head")) }
		if got["etc/"+app+"/main.conf"] != "" && slices.ContainsFunc(names, lacksFix) {
			h.t.Fatalf("the status was 0, but %s lacks the hotfix: %q", m.id, got)
		}
	}
}

// loseLeader kills the leader during a rollout, and starts it again after the election.
func (h *history) loseLeader() {
	ctx := h.t.Context()
	leader, err := h.cluster.Leader(ctx)
	h.must(err)
	h.commitRandomEdits()
	h.commitSetting("color")
	h.release(h.someEnvironment(), "--detach")

	h.notef("# The leader is killed")
	h.cluster.Nodes[leader].Kill()
	_, err = h.cluster.Leader(ctx)
	h.must(err)
	h.must(h.cluster.Nodes[leader].Start())
	h.must(h.cluster.WaitReady(ctx, leader))
}

// removeCauses removes every obstacle, and commits a good site. It runs no command of Muster.
func (h *history) removeCauses() {
	h.notef("# All obstacles are removed")
	for _, dir := range h.obstacles {
		h.must(os.RemoveAll(dir))
	}

	h.obstacles = nil
	h.reconnectHosts()
	h.mergeHotfix()

	// A bad value is removed if that is allowed, and otherwise replaced.
	for _, value := range []string{pick(h.editor, []string{"", h.word()}), h.word()} {
		h.commitEdit(step{"Correct the bad values", func() { h.replaceBadValues(value) }})
	}
}

func (h *history) replaceBadValues(good string) {
	for f, value := range h.config {
		if strings.HasPrefix(value, badValue) {
			h.config.set(f.object, f.name, good)
		}
	}
}
