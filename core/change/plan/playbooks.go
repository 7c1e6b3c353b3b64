package plan

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// maxTreeDiffs is the number of changed files of a playbook's tree that a dry run names and compares.
const maxTreeDiffs = 20

// addTree completes the task of a playbook, whose rendered attributes are in want. The task's content is the manifest
// of the tree, so that any edit of the tree changes the task and runs the playbook again.
func (p *planner) addTree(e *model.Entry, t *model.Task, want map[string]any) error {
	tree := p.app.Document.Tree(e.PlaybookTree()) // validation has found it
	t.Content = p.app.Manifests[tree.Name].Content
	if t.Content == "" {
		return fmt.Errorf("the tree %s has no files: upload them", tree.Name)
	}

	for _, attribute := range []string{"playbook", "inventory"} {
		// The result must not depend on a secret, and the agent reports a missing file too.
		name, _ := want[attribute].(string)
		isLiteral := !slices.ContainsFunc(e.Templates(), func(t model.EntryTemplate) bool { return t.Attribute == attribute })
		if name != "" && isLiteral && !mayHavePath(tree.Entries(), name) {
			return fmt.Errorf("the tree %s has no %s %s: add it, or correct the path", tree.Name, attribute, name)
		}
	}

	want["directory"] = path.Clean(tree.Path)
	if host, _ := want["host"].(string); host == "" {
		want["host"] = p.host.Name
	}

	return nil
}

// mayHavePath reports whether a tree has an entry, or a link through which the entry may be reached.
func mayHavePath(entries []model.TreeEntry, name string) bool {
	return slices.ContainsFunc(entries, func(e model.TreeEntry) bool {
		return e.Path == name || (e.Link != "" && strings.HasPrefix(name, e.Path+"/"))
	})
}

// describePlaybook adds to doc what a dry run can say about a playbook's task without running it.
func (o *HostPlan) describePlaybook(task *model.Task, doc *model.PlanTask) {
	if task.Verb == VerbRelease {
		doc.Note = "the agent stops watching and removes the tree, but everything that the roles did stays on the host"
		return
	}

	sent, after := o.sidesOf(task)
	tree := after.playbookTree(task)
	if task.Verb != VerbApply || task.Content == "" || tree == nil {
		return
	}

	var before []model.TreeEntry
	if old := sent.playbookTree(task); old != nil {
		before = old.Entries()
	}

	diff, note := o.compareTrees(before, tree.Entries())
	doc.Diff += diff
	if note != "" {
		doc.Note = strings.TrimSuffix("tree "+tree.Name+": "+note+"; "+doc.Note, "; ")
	}
}

// playbookTree returns the tree of a task's playbook, or nil if s is nil or doesn't have it.
func (s *side) playbookTree(task *model.Task) *model.Tree {
	if s == nil {
		return nil
	}

	app := s.app
	entry := app.Document.Entry(task.Type + "/" + task.Origin.Name)
	if entry == nil {
		return nil
	}

	return app.Document.Tree(entry.PlaybookTree())
}

// compareTrees returns the diffs of the first files that differ between two versions of a tree, and a note that names
// them. For a new tree, it only counts the files.
func (o *HostPlan) compareTrees(before, after []model.TreeEntry) (diffs, note string) {
	if len(before) == 0 {
		return "", fmt.Sprintf("%d files are copied to the host", len(resourcetype.PlaybookContents(after)))
	}

	// pairs has the old and the new entry of each path. A missing entry is the zero value.
	pairs := map[string][2]model.TreeEntry{}
	for side, entries := range [][]model.TreeEntry{before, after} {
		for _, e := range entries {
			if pair := pairs[e.Path]; !e.IsDir() {
				pair[side] = e
				pairs[e.Path] = pair
			}
		}
	}

	maps.DeleteFunc(pairs, func(_ string, pair [2]model.TreeEntry) bool { return pair[0] == pair[1] })
	changed := slices.Sorted(maps.Keys(pairs))
	if len(changed) == 0 {
		return "", ""
	}

	for _, name := range changed[:min(len(changed), maxTreeDiffs)] {
		diffs += o.treeFileDiff(name, pairs[name][0], pairs[name][1])
	}

	return diffs, "changed " + model.FirstNames(changed, maxTreeDiffs)
}

// treeFileDiff returns the diff of one file of a tree, or "" if it is too large. All hosts of a dry run share the work
// of computing it.
func (o *HostPlan) treeFileDiff(name string, old, current model.TreeEntry) string {
	type key struct{ name, old, current string }
	diff := state.Cached(o.After, key{name, old.Digest, current.Digest}, func() string {
		state.Admit(o.After, o.Host.OrgID)
		from, _ := state.Content(o.After, o.Host.OrgID, old.Digest)
		to, _ := state.Content(o.After, o.Host.OrgID, current.Digest)
		if len(from)+len(to) > maxWrittenBytes {
			return ""
		}

		from = resourcetype.HideCiphertexts(from)
		to = resourcetype.HideCiphertexts(to)
		budget := maxFileDiff
		diff, _ := (&HostPlan{Budget: &budget}).unifiedDiff(name, from, to, old.IsFile(), current.IsFile())
		return diff
	})
	if len(diff) > *o.Budget {
		return ""
	}

	*o.Budget -= len(diff)
	return diff
}
