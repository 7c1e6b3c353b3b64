package model

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// IsAddress reports whether an element of a handler's on list names a resource, not a setting.
func IsAddress(on string) bool {
	kind, _, ok := strings.Cut(on, "://")
	return ok && slices.Contains([]string{"file", "tree", "resource", "package"}, kind)
}

// IsCodeAddress reports whether an element of a handler's on list names a checkout, archive, virtualenv or tree.
func IsCodeAddress(on string) bool {
	kind, name, _ := strings.Cut(on, "://")
	resourceType, _, _ := strings.Cut(name, "/")
	return kind == "tree" || (kind == "resource" && resourcetype.HoldsCode(resourceType))
}

// FollowsResources reports whether a handler runs when a resource changes on the machine.
func (h *Handler) FollowsResources() bool {
	return h.isForRemovedItems || slices.ContainsFunc(h.On, IsAddress)
}

// OnlyExecutes reports whether a handler has actions, and all of them run commands or files.
func (h *Handler) OnlyExecutes() bool {
	return len(h.Do) > 0 && !slices.ContainsFunc(h.Do, func(do Action) bool { return do.Action != "execute" })
}

// Addresses returns the addresses, such as "file://NAME", by which the handlers of an expanded application can refer to
// a resource. It also works for a resource that the application no longer declares.
func (a *Application) Addresses(ref ResourceRef) []string {
	tree, inTree := TreeOf(ref.Name)
	declared := InstanceOf(ref.Name)
	switch {
	case ref.Type == TypeFiles && inTree:
		return []string{"file://" + ref.Name, "tree://" + tree}
	case ref.Type == TypeFiles:
		return slices.Compact([]string{"file://" + declared, "file://" + ref.Name})
	case ref.Type == TypeDirectories &&
		(inTree || !slices.ContainsFunc(a.Directories, func(d Directory) bool { return d.Name == tree })):
		return []string{"tree://" + tree}
	case ref.Type == TypePackages:
		return []string{"package://" + ref.Name}
	case IsEntryType(ref.Type):
		prefix := "resource://" + ref.Type + "/"
		return slices.Compact([]string{prefix + declared, prefix + ref.Name})
	}

	return nil
}

// validateReactions reports handler actions and commands that could never have an effect. It also works on an
// application that has not been expanded yet.
func (a *Application) validateReactions(c *checker) {
	for i := range a.Handlers {
		handler := &a.Handlers[i]
		for j, do := range handler.Do {
			if do.Action == "update" && handler.FollowsResources() {
				c.failField(fmt.Sprintf("handlers[%d].do[%d]", i, j), "update has no effect after a resource has changed, "+
					"because all resources are already kept in their desired state: remove it")
			}
		}
	}

	// Expansion may drop the handler that runs a command, so only the application as written can be judged.
	if !a.expanded {
		a.validateCommandsCanRun(c)
	}
}

// validateCommandsCanRun reports to c each command resource that would never run. A command runs if its "check"
// attribute says that it is needed, if it has "once", or if a handler (a reaction to changes) executes it.
func (a *Application) validateCommandsCanRun(c *checker) {
	if slices.ContainsFunc(a.Handlers, hasTemplatedTargets) {
		return // the template could name any command
	}

	executed := map[string]bool{}
	for _, handler := range a.Handlers {
		for _, do := range handler.Do {
			if do.Action != "update" {
				executed[do.Resource] = true
			}
		}
	}

	for i := range a.Entries {
		entry := &a.Entries[i]
		address := "resource://" + entry.Type + "/" + entry.Name
		if entry.IsOnce() && executed[address] {
			c.failAt(ItemPath("resources", i)+".attributes.once",
				"%s has once, but a handler would run it on every host: remove it from the handler, "+
					"because it runs by itself whenever its script or environment is new", entry.Label())
		}

		if entry.Type != resourcetype.Commands || executed[address] || entry.IsOnce() || entry.isGuard() {
			continue
		}

		if check, _ := entry.attributes()["check"].(string); check == "" {
			c.failAt(ItemPath("resources", i),
				"%s would never run: add a check, once, or a handler with the action execute on %s",
				entry.Label(), address)
		}
	}
}

// hasTemplatedTargets reports whether a template decides which resources the handler acts on.
func hasTemplatedTargets(h Handler) bool {
	// If the whole list of actions is a template, the decoder leaves Do empty and preserves the template string.
	if len(h.Do) == 0 {
		return len(h.fields["do"]) > len("null")
	}

	return slices.ContainsFunc(h.Do, func(do Action) bool { return resourcetype.IsTemplate(do.Resource) })
}
