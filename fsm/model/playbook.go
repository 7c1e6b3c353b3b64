package model

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// PlaybookTree returns the name of the tree that a playbook runs in. It returns "" for other entries.
func (e *Entry) PlaybookTree() string {
	if e.Type != resourcetype.Playbooks {
		return ""
	}

	return stringAttribute(e.attributes(), "tree")
}

// hasPlaybookIn reports whether one of the application's playbooks runs in the named tree.
func (a *Application) hasPlaybookIn(tree string) bool {
	for i := range a.Entries {
		if tree != "" && a.Entries[i].PlaybookTree() == tree {
			return true
		}
	}

	return false
}

// validatePlaybooks reports to c each playbook without its tree, and everything about such a tree that would have no
// effect. It also works on an application that has not been expanded yet.
func (a *Application) validatePlaybooks(c *checker) {
	var seen []string
	for i := range a.Entries {
		name := a.Entries[i].PlaybookTree()
		if name == "" || slices.Contains(seen, name) {
			continue
		}

		seen = append(seen, name)
		tree := a.Tree(name)
		if tree == nil {
			c.failAt(ItemPath("resources", i)+".attributes.tree",
				"%s names the tree %.200q, which the application does not have: add a tree with exactly this name",
				a.Entries[i].Label(), name)
			continue
		}

		treePath := ItemPath("trees", slices.IndexFunc(a.Trees, func(t Tree) bool { return t.Name == name }))
		hasPermissions := tree.Owner+tree.Group+tree.Mode+tree.DirectoryMode != ""
		hasTemplates := len(tree.Templates) > 0 || tree.Delimiter != nil
		if hasPermissions || hasTemplates || tree.Handling != (Handling{}) {
			c.failAt(treePath, "tree %q belongs to a playbook, so it is copied unchanged and only root can read it: "+
				"keep only its name, path and include, and set drift or risky on the playbook", name)
		}

		if slices.ContainsFunc(a.Handlers, func(h Handler) bool { return h.namesTree(name) }) {
			c.failAt(treePath, "a handler names the tree %q or one of its files, but the tree belongs to a playbook: "+
				"name resource://playbooks/%s instead", name, a.Entries[i].Name)
		}
	}
}

// namesTree reports whether a handler follows or acts on a tree or one of its files.
func (h *Handler) namesTree(tree string) bool {
	isInTree := func(address string) bool {
		return address == "tree://"+tree || strings.HasPrefix(address, "file://"+tree+"/")
	}

	return slices.ContainsFunc(h.On, isInTree) ||
		slices.ContainsFunc(h.Do, func(do Action) bool { return isInTree(do.Resource) })
}
