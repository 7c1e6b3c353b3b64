package convergence

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Exit statuses of the command line.
const (
	exitFailed   = 3
	exitNotDone  = 4
	exitConflict = 6
)

// commit is a Git commit with its edits.
type commit struct {
	patch
	hash string
}

// history plays a person who edits a site, delivers it, and runs into trouble.
type history struct {
	*organization
	*editor

	head       commit
	revertible []commit // the ordinary commits since the last merge or withdrawal
	hotfix     *commit  // a hotfix that the last applied commit lacks, or nil
	isMerged   bool     // the main branch has that hotfix
	obstacles  []string // directories that make a host fail

	failures   []failure
	lastOutput string   // of the last command that was to change hosts
	accepted   []string // the rollouts and revisions about which the person has had to decide
	overrides  []string // flags for all later promotions

	// The person needs these fields to undo canceled and reverted edits in Git. The oracle doesn't use them.
	saved     map[string]config // what the server has for each environment
	revisions map[int]patch     // the edits of each revision
	withdrawn []patch           // edits that were canceled or reverted
	toUndo    []patch           // the withdrawn edits that Git still has

	// delivered has the commit that was last applied to Staging or promoted to Prod, unless it was withdrawn.
	delivered map[string]commit
}

func newHistory(w *workstation, e *editor, name string) *history {
	h := &history{organization: &organization{workstation: w}, editor: e, revisions: map[int]patch{}}
	h.createRepository()
	h.createSite()
	h.commit("Create the site")

	h.organization = w.newOrganization(name, h.config.hostIDs())
	h.saved = map[string]config{staging: h.head.after, prod: h.head.after}
	h.delivered = map[string]commit{staging: h.head, prod: h.head}
	return h
}

// commit commits the editor's version of the site.
func (h *history) commit(subject string) {
	h.config.prune()
	text, err := yaml.Marshal(h.config.document())
	h.must(err)
	h.must(os.WriteFile(filepath.Join(h.checkout, "muster.yaml"), text, 0o600))

	h.git("add", "muster.yaml")
	h.git("commit", "--quiet", "--allow-empty", "--message", subject)
	hash, _, _ := strings.Cut(h.git("show", "--format=%H", "--unified=2"), "\n")
	h.head = commit{patch{h.head.after, maps.Clone(h.config)}, hash}
}

// commitEdit commits an edit, and reports whether it did. It discards an edit that has no effect, or that repeats
// withdrawn edits, which Muster must refuse.
func (h *history) commitEdit(edit step) bool {
	edit.run()
	h.config.prune()
	if maps.Equal(h.config, h.head.after) || h.repeatsWithdrawn(h.config) {
		h.config = maps.Clone(h.head.after)
		return false
	}

	h.commit(edit.name)
	h.revertible = append(h.revertible, h.head)
	return true
}

func (h *history) repeatsWithdrawn(c config) bool {
	return slices.ContainsFunc(h.withdrawn, func(p patch) bool { return c.contains(p) && !h.head.after.contains(p) })
}

// commitRandomEdits makes up to three commits.
func (h *history) commitRandomEdits() {
	for left := 1 + h.random.IntN(3); left > 0; {
		if h.commitEdit(pick(h.editor, h.edits())) {
			left--
		}
	}
}

// commitSetting commits a new value for all hosts that don't override it.
func (h *history) commitSetting(key string) {
	h.commitEdit(step{"Change the " + key, func() { h.config.set("", key, h.word()) }})
}

// revertInGit reverts one of the earlier commits.
func (h *history) revertInGit() {
	old := pick(h.editor, h.revertible)
	reverted := h.config.with(old.reversed())
	if old.hash == "" || h.repeatsWithdrawn(reverted) {
		return
	}

	// The person resolves conflicts field by field, which Git can't do.
	h.git("revert", "--no-commit", "--strategy-option=ours", old.hash)
	h.config = reverted
	h.commit("Revert " + old.hash)
}

func (h *history) mergeHotfix() {
	if h.hotfix == nil || h.isMerged {
		return
	}

	h.git("merge", "--no-commit", "--no-ff", "--strategy-option=ours", h.hotfix.hash)
	h.config = h.config.with(h.hotfix.patch)
	h.commit("Merge the hotfix")
	h.isMerged = true
	h.revertible = nil
}

// undoWithdrawn removes the canceled and reverted edits from Git.
func (h *history) undoWithdrawn() {
	if len(h.toUndo) == 0 {
		return
	}

	for _, p := range h.toUndo {
		h.config = h.config.with(p.reversed())
	}

	h.commit("Undo the withdrawn edits")
	h.toUndo = nil
	h.revertible = nil
}

// send runs a command that changes hosts, and returns its exit status. If only some withdrawn edits return, Muster
// demands a review, so send repeats the command with the ID of its plan.
func (h *history) send(args ...string) int {
	out, status := h.muster(append(args, "--yes")...)
	if status == exitConflict && len(h.withdrawn) > 0 && strings.Contains(out, "--plan") {
		plan, _ := h.muster(append(args, "--dry-run")...)
		if id := regexp.MustCompile(`--plan (\S{16,}\w)`).FindStringSubmatch(plan); id != nil {
			out, status = h.muster(append(args, "--yes", "--plan", id[1])...)
		}
	}

	if !slices.Contains([]int{0, exitFailed, exitNotDone, exitConflict}, status) {
		h.t.Fatalf("muster %s exited with status %d", args[0], status)
	}

	h.lastOutput = out
	return status
}

// deliver applies the checkout to Staging, or promotes the applied commit to Prod. It returns the exit status, and
// checks that 0 means that the environment's hosts match the commit.
func (h *history) deliver(env string, flags ...string) int {
	args := []string{"apply"}
	source := h.head
	if env == prod {
		args = append([]string{"promote", prod}, h.overrides...)
		source = h.delivered[staging]
	}

	last := h.lastRevision().Number
	wasIdle := !h.hasRunningRollout()
	h.forgetDrops(env)
	h.noteFailures()
	status := h.send(append(args, flags...)...)
	if status == exitConflict {
		return status
	}

	want := source.after
	if h.hotfix != nil && env == prod {
		want = want.with(h.hotfix.patch)
	} else if h.isMerged {
		h.hotfix = nil
		h.isMerged = false
	}

	// Work that was under way belongs to an earlier commit.
	if wasIdle {
		h.expectNoDrops(env, want)
	}

	if status == 0 && !slices.Contains(flags, "--detach") {
		h.expectMatch(env, want)
	}

	h.recordRevisions(last, env, want)
	h.delivered[env] = source
	return status
}

// recordRevisions notes that the revisions after last have brought an environment to a version of the site.
func (h *history) recordRevisions(last int, env string, c config) {
	for number := h.lastRevision().Number; number > last; number-- {
		h.revisions[number] = patch{h.saved[env], c}
	}

	h.saved[env] = c
}

// release applies the checkout, and promotes it if env is Prod. Like an impatient person, it tries the promotion even
// if Staging has failed, unless that would promote only a part of the commit. The flags are for env.
func (h *history) release(env string, flags ...string) {
	if env == prod {
		h.release(staging)
		if h.delivered[staging].hash == "" || h.hasOpenApply() {
			return
		}
	}

	canary := pick(h.editor, h.machinesIn(env))
	if h.oneIn(3) && h.changesFilesOf(canary) {
		flags = append(flags, "--canary", canary.name)
	}

	h.deliver(env, flags...)
}

// changesFilesOf reports whether the checkout has a change for a machine, so that it can be a canary.
func (h *history) changesFilesOf(m *machine) bool {
	return !maps.Equal(h.saved[m.env].expected(m.id), h.config.expected(m.id))
}

func (h *history) someEnvironment() string { return pick(h.editor, []string{staging, prod}) }
