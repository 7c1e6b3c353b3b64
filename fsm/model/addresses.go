package model

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/collection"
)

// IsAddress reports whether an element of a handler's on list names a resource, not a setting.
func IsAddress(on string) bool {
	kind, _, ok := strings.Cut(on, "://")
	return ok && slices.Contains([]string{"file", "tree", "resource", "package"}, kind)
}

// FollowsResources reports whether a handler runs when a resource changes on the machine.
func (h *Handler) FollowsResources() bool { return slices.ContainsFunc(h.On, IsAddress) }

// Addresses returns what the handlers of an expanded application may call a resource, also one that it no longer
// declares.
func (a *Application) Addresses(ref ResourceRef) []string {
	tree, inTree := TreeOf(ref.Name)
	declared := InstanceOf(ref.Name)
	switch {
	case ref.Type == TypeFiles && inTree:
		return []string{"file://" + ref.Name, "tree://" + tree}
	case ref.Type == TypeFiles:
		return []string{"file://" + declared}
	case ref.Type == TypeDirectories &&
		(inTree || !slices.ContainsFunc(a.Directories, func(d Directory) bool { return d.Name == tree })):
		return []string{"tree://" + tree}
	case ref.Type == TypePackages:
		return []string{"package://" + ref.Name}
	case IsEntryType(ref.Type):
		return []string{"resource://" + ref.Type + "/" + declared}
	}

	return nil
}

// validateReactions refuses the handlers and commands of a document that would never have an effect. The document may
// be a template.
func (a *Application) validateReactions(c *checker) {
	executed := map[string]bool{}
	anyExecuted := false
	for i, h := range a.Handlers {
		for j, do := range h.Do {
			if do.Action == "update" && h.FollowsResources() {
				c.fail("handlers[%d].do[%d]: update has no effect after a resource has changed, since all resources are kept as "+
					"described: remove it", i, j)
			}

			executed[do.Resource] = executed[do.Resource] || do.Action != "update"
			anyExecuted = anyExecuted || collection.IsTemplate(do.Resource)
		}

		anyExecuted = anyExecuted || (len(h.Do) == 0 && len(h.fields["do"]) > len("null")) // a template gives its actions
	}

	for i := 0; !a.expanded && !anyExecuted && i < len(a.Entries); i++ {
		e := &a.Entries[i]
		if address := "resource://" + e.Collection + "/" + e.Name; e.Collection == collection.Commands && !executed[address] {
			if check, _ := e.attributes()["check"].(string); check == "" {
				c.fail("%s would never run: give it a check, or a handler with the action execute on %s", e.Label(), address)
			}
		}
	}
}
