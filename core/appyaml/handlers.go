package appyaml

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// shortenHandlers replaces the handlers at the end of the list with "notify", as far as they have no features that
// "notify" lacks. With omitTargets, it also removes the services and commands that "notify" would add again. It reports
// whether it has replaced a handler.
func shortenHandlers(app *yamldoc.Node, omitTargets bool) bool {
	resources := map[string]*yamldoc.Node{}
	for _, list := range notifyingLists() {
		for _, resource := range app.List(list) {
			resources[addressOf(list, resource)] = resource
		}
	}

	runs := runActions(resources)
	handlers := app.List("handlers")
	end := len(handlers)
	targets := map[string]bool{}
	for end > 0 && notifyFor(handlers[end-1], resources, runs) {
		end--
		for _, action := range handlers[end].List("do") {
			targets[action.Get("resource").Text()] = true
		}
	}

	if omitTargets {
		trimList(app, "services", func(service *yamldoc.Node) bool {
			return len(service.Keys) == 1 && targets[addressOf("services", service)]
		})
		trimList(app, "resources", func(entry *yamldoc.Node) bool {
			return isPlainCommand(entry) && targets[addressOf("resources", entry)]
		})
	}

	setList(app, "handlers", handlers[:end])
	return end < len(handlers)
}

// notifyFor adds "notify" to the resources that trigger a handler. If "notify" cannot express the handler, it changes
// nothing and returns false. resources has the application's resources by address, and runs is from runActions.
func notifyFor(handler *yamldoc.Node, resources map[string]*yamldoc.Node, runs map[string]string) bool {
	isOtherField := func(key string) bool { return key != "on" && key != "do" }
	cannotNotify := func(trigger *yamldoc.Node) bool {
		return resources[trigger.Text()] == nil || resources[trigger.Text()].Get("notify") != nil
	}

	triggers := handler.List("on")
	hasOtherFields := slices.ContainsFunc(handler.Keys, isOtherField)
	if len(triggers) == 0 || hasOtherFields || slices.ContainsFunc(triggers, cannotNotify) {
		return false
	}

	notify := handler.NewList()
	size := 0
	for _, action := range handler.List("do") {
		text := actionText(action, runs)
		size += len(text) * len(triggers)
		if text == "" || size > maxNotifyBytes {
			return false
		}

		notify.Items = append(notify.Items, action.NewScalar(text))
	}

	if len(notify.Items) == 1 {
		notify = notify.Items[0]
	}

	for _, trigger := range triggers {
		resources[trigger.Text()].Set("notify", notify)
	}

	return true
}

// maxNotifyBytes is the size from which a handler is shorter than repeating its actions for each of its resources.
const maxNotifyBytes = 1024

// actionText returns a handler's action as "notify" writes it, or "" if it has no such form.
func actionText(action *yamldoc.Node, runs map[string]string) string {
	verb := action.Get("action").Text()
	target := action.Get("resource").Text()
	if service, ok := strings.CutPrefix(target, servicePrefix); ok && (verb == "reload" || verb == "restart") {
		return verb + " " + service
	}

	if verb != "execute" {
		return ""
	}

	return runs[target]
}

// runActions returns the action with which "notify" runs each command, by the command's address. Many handlers can run
// the same long command, so each command is examined only once.
func runActions(resources map[string]*yamldoc.Node) map[string]string {
	runs := map[string]string{}
	for address, resource := range resources {
		switch name, isCommand := strings.CutPrefix(address, commandPrefix); {
		case !isCommand:
		case isPlainCommand(resource):
			runs[address] = "run " + resource.Get("attributes").Get("run").Text()
		default:
			runs[address] = "run " + name
		}
	}

	return runs
}

// isPlainCommand reports whether an item of "resources" is a command as "notify" adds it.
func isPlainCommand(entry *yamldoc.Node) bool {
	attributes := entry.Get("attributes")
	isCommand := entry.Get("collection").Text() == resourcetype.Commands && attributes.Get("run") != nil
	return isCommand && len(entry.Keys) == 3 && len(attributes.Keys) == 1 &&
		hasDerivedName(entry, resourcetype.Commands, attributes)
}

// trimList removes the items at the end of a list for which omit returns true.
func trimList(app *yamldoc.Node, key string, omit func(item *yamldoc.Node) bool) {
	items := app.List(key)
	for len(items) > 0 && omit(items[len(items)-1]) {
		items = items[:len(items)-1]
	}

	setList(app, key, items)
}

func setList(app *yamldoc.Node, key string, items []*yamldoc.Node) {
	if len(items) == 0 {
		app.Remove(key)
	} else {
		app.Set(key, app.NewList(items...))
	}
}
