package appyaml

import (
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/typo"
)

const (
	servicePrefix = "service://"
	commandPrefix = "resource://" + resourcetype.Commands + "/"

	// maxSimilarServices limits the search for a misspelled service, which compares each pair of names.
	maxSimilarServices = 100
	// maxServiceName is the longest service name in bytes, including templates, that notify accepts.
	maxServiceName = 240
)

// notifyingLists returns the lists whose resources can trigger a handler.
func notifyingLists() []string { return []string{"packages", "files", "trees", "resources"} }

// addressOf returns the address by which a handler refers to a resource in a list.
func addressOf(list string, resource *yamldoc.Node) string {
	name := resource.Get("name").Text()
	if list == "resources" {
		return "resource://" + resource.Get("collection").Text() + "/" + name
	}

	return strings.TrimSuffix(list, "s") + "://" + name
}

// notifier turns the actions of "notify" into the actions of handlers.
type notifier struct {
	*expander
	services map[string]bool // the names of all services, including the added ones
	own      []string        // the names of the first services that the user has listed
	commands map[string]bool // the names of all commands
}

// expandNotify replaces "notify" with handlers, which follow the application's other handlers. Resources that notify
// the same actions share a handler.
func (x *expander) expandNotify() {
	n := notifier{expander: x, services: map[string]bool{}, commands: commandNames(x.app)}
	for _, service := range x.app.List("services") {
		name := service.Get("name").Text()
		n.services[name] = true
		if len(n.own) < maxSimilarServices && len(name) <= maxServiceName {
			n.own = append(n.own, name)
		}
	}

	handlers := map[string]*yamldoc.Node{}
	for _, list := range notifyingLists() {
		for _, resource := range x.app.List(list) {
			notify := resource.Remove("notify")
			if notify == nil {
				continue
			}

			actions, key := n.actions(resource, notify)
			if handlers[key] == nil {
				handlers[key] = notify.NewObject()
				handlers[key].Set("on", notify.NewList())
				handlers[key].Set("do", notify.NewList(actions...))
				x.appendTo("handlers", handlers[key])
			}

			on := handlers[key].Get("on")
			on.Items = append(on.Items, notify.NewScalar(addressOf(list, resource)))
		}
	}
}

func commandNames(app *yamldoc.Node) map[string]bool {
	names := map[string]bool{}
	for _, entry := range app.List("resources") {
		if entry.Get("collection").Text() == resourcetype.Commands {
			names[entry.Get("name").Text()] = true
		}
	}

	return names
}

// actions returns the actions for a resource's "notify", and a key that is the same for the same actions.
func (n *notifier) actions(resource, notify *yamldoc.Node) (actions []*yamldoc.Node, key string) {
	items := notify.Items
	if notify.Kind == "string" {
		items = []*yamldoc.Node{notify}
	}

	var all strings.Builder
	for _, item := range items {
		verb, target := n.action(resource, item)
		action := item.NewObject()
		action.Set("action", item.NewScalar(verb))
		action.Set("resource", item.NewScalar(target))
		actions = append(actions, action)
		all.WriteString(verb + " " + target + "\x00")
	}

	return actions, all.String()
}

// action parses a string such as "reload nginx" into a handler's action and the address of its target.
func (n *notifier) action(resource, item *yamldoc.Node) (verb, target string) {
	verb, argument, _ := strings.Cut(item.Text(), " ")
	argument = strings.TrimSpace(argument)
	isOneName := resourcetype.IsTemplate(argument) || !strings.ContainsAny(argument, " ,")
	isService := isOneName && len(argument) <= maxServiceName
	switch {
	case argument == "":
	case verb == "run":
		return "execute", commandPrefix + n.command(item, argument)
	case (verb == "reload" || verb == "restart") && isService:
		return verb, servicePrefix + n.service(resource, item, argument)
	}

	n.fail(item, "notify", `%.80q is not an action: write "reload SERVICE", "restart SERVICE" or "run COMMAND", `+
		"or a list of these", item.Text())
	return "", ""
}

var (
	shellItem     = regexp.MustCompile(`\$\{?item\b`)
	shellSetsItem = regexp.MustCompile(`(^|[\s;(])(item=[^$]|item=\$\(|(for|read|read -r) item\b)`)
)

// command returns the name of the command to run. text is either the name of one of the application's commands, or a
// shell command, which is then added to the application.
func (n *notifier) command(item *yamldoc.Node, text string) string {
	if n.commands[text] {
		return text
	}

	if shellItem.MatchString(text) && !shellSetsItem.MatchString(text) {
		n.fail(item, "notify", "a script is not a template, so the shell would find item empty: "+
			"declare a command with the same each, pass the item under its environment, and run it by its name")
		return ""
	}

	name := slug(text)
	if !n.commands[name] {
		attributes := item.NewObject()
		attributes.Set("run", item.NewScalar(text))
		entry := item.NewObject()
		entry.Set("collection", item.NewScalar(resourcetype.Commands))
		entry.Set("name", item.NewScalar(name))
		entry.Set("attributes", attributes)
		n.appendTo("resources", entry)
		n.commands[name] = true
	}

	return name
}

// service returns the name under which the application lists a service. A handler can only act on a listed service, so
// another application's service is added to the list. It gets no "enabled" field, which leaves it as it is.
func (n *notifier) service(resource, item *yamldoc.Node, name string) string {
	for _, spelling := range []string{name, name + ".service", strings.TrimSuffix(name, ".service")} {
		if n.services[spelling] {
			return spelling
		}
	}

	// A service whose name is a template may get this name on a host, and would then be listed twice.
	mayBecome := func(own string) bool {
		prefix, _, isTemplate := strings.Cut(own, "${")
		return isTemplate && strings.HasPrefix(name, prefix)
	}
	if slices.ContainsFunc(n.own, mayBecome) {
		return name
	}

	// Likewise, an item may select one of the listed services.
	isForItem := model.ReadsItem(name) && resource.Get("each") != nil
	prefix, _, _ := strings.Cut(name, "${")
	if isForItem && slices.ContainsFunc(n.own, func(own string) bool { return strings.HasPrefix(own, prefix) }) {
		return name
	}

	if len(n.services) < maxSimilarServices {
		n.checkSpelling(item, name)
	}

	service := item.NewObject()
	service.Implied = true
	service.Set("name", item.NewScalar(name))
	if isForItem {
		service.Set("each", resource.Get("each"))
	}

	n.appendTo("services", service)
	n.services[name] = true
	return name
}

// checkSpelling reports a name that resembles one of the application's own services. Without this check, a typo would
// pass as another application's service, and the right service would never be reloaded.
func (n *notifier) checkSpelling(item *yamldoc.Node, name string) {
	for _, own := range n.own {
		if typo.Likely(name, own) || strings.EqualFold(name, own) {
			n.fail(item, "notify", "the application has no service %q: did you mean %q? "+
				"If another application runs it, add {name: %[1]s, enabled: null} to services", name, own)
			return
		}
	}
}
