package model

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/slicesx"
)

// A resource with "each" can notify an action for its own item, such as "restart worker@${item}". Expansion turns such
// a handler into one for each instance, so that planning, retries and the agent need not know about items.

// loop is a declared resource with "each".
type loop struct {
	each      string // as it is written
	instances []loopInstance
}

type loopInstance struct {
	address string
	item    Item
}

var itemReference = pattern.Lazy(`(\$\{|<#)([^}]*[^\w.}])?item\b`)

// ReadsItem reports whether a short template, such as a name, mentions the variable item.
func ReadsItem(template string) bool { return itemReference().MatchString(template) }

func (x *expander) isLoop(address string) bool { return x.loops[address] != nil }

// sharesLoop reports whether two declared resources have the same "each".
func (x *expander) sharesLoop(a, b string) bool {
	return x.isLoop(a) && x.isLoop(b) && x.loops[a].each == x.loops[b].each
}

// followsItems reports whether one of a declared handler's actions may depend on the item of a trigger.
func (x *expander) followsItems(h *Handler) bool {
	return slices.ContainsFunc(h.On, x.isLoop) && slices.ContainsFunc(h.Do, x.mayDependOnItem)
}

func (x *expander) mayDependOnItem(do Action) bool {
	return x.isLoop(do.Resource) || ReadsItem(do.Resource)
}

// splitHandler expands a handler for which followsItems is true. Each action gets its own handlers, so that the actions
// keep their order when several items change.
func (x *expander) splitHandler(p part, h *Handler) error {
	if wanted, err := x.when(h.When, nil); err != nil || !wanted {
		return err
	}

	// A trigger without an item, or a person who runs the handler, means all instances.
	fields := p.fields()
	if others := slices.DeleteFunc(slices.Clone(h.On), x.isLoop); len(others) > 0 || h.Name != "" {
		if err := x.addVariant(p, fields, others, h.Do...); err != nil {
			return err
		}
	}

	delete(fields, "name")
	loops := slicesx.Filter(h.On, x.isLoop)
	for _, do := range h.Do {
		if err := x.splitAction(p, fields, loops, do); err != nil {
			return err
		}
	}

	return nil
}

// addVariant expands the handler p, whose decoded JSON is fields, with other triggers and actions.
func (x *expander) addVariant(p part, fields map[string]any, on []string, actions ...Action) error {
	fields = maps.Clone(fields)
	fields["on"] = slicesx.Map(on, func(trigger string) any { return trigger })
	fields["do"] = slicesx.Map(actions, func(do Action) any {
		return map[string]any{"action": do.Action, "resource": do.Resource}
	})

	return x.instance(p, fields, Item{}, Binding{Expanded: true})
}

// splitAction adds the handlers that run one action for the instances of some loops.
func (x *expander) splitAction(p part, fields map[string]any, loops []string, do Action) error {
	if !x.mayDependOnItem(do) {
		return x.addVariant(p, fields, loops, do)
	}

	// This handler without actions cancels the automatic restart, also for an instance that has just been removed.
	canceling := slicesx.Filter(loops, func(on string) bool { return do.Action != "execute" || !IsCodeAddress(on) })
	if err := x.addVariant(p, fields, canceling); err != nil {
		return err
	}

	risky := x.to.Document.Handlers[len(x.to.Document.Handlers)-1].Risky
	verb, err := x.evaluateText(do.Action, Item{})
	if err != nil {
		return err
	}

	possible := slicesx.Map(x.possibleTargets(do.Resource), func(target string) Action {
		return Action{Action: verb, Resource: target}
	})
	if err := x.add(p, &Handler{Do: possible, Risky: risky, isForRemovedItems: true}); err != nil {
		return err
	}

	for _, on := range loops {
		for _, instance := range x.loops[on].instances {
			actions, err := x.actionsForItem(on, Action{Action: verb, Resource: do.Resource}, instance.item)
			if err == nil && len(actions) > 0 {
				err = x.add(p, &Handler{On: []string{instance.address}, Do: actions, Risky: risky})
			}

			if err != nil {
				return itemError(instance.item, err)
			}
		}
	}

	return nil
}

// possibleTargets returns the addresses that the target of an action may have for any item.
func (x *expander) possibleTargets(target string) (addresses []string) {
	if x.isLoop(target) {
		return x.instances[target]
	}

	if !strings.HasPrefix(target, "service://") {
		return nil
	}

	prefix, _, _ := strings.Cut(strings.TrimPrefix(target, "service://"), "${")
	for i := range x.to.Document.Services {
		if name := x.to.Document.Services[i].Name; strings.HasPrefix(name, prefix) {
			addresses = append(addresses, "service://"+name)
		}
	}

	return addresses
}

// actionsForItem returns an action as it applies to one item of the loop on. It returns none if a condition excludes
// the target for that item.
func (x *expander) actionsForItem(on string, do Action, item Item) (actions []Action, err error) {
	x.items++
	if x.items > maxItems {
		return nil, &fieldError{"do", fmt.Errorf("the application would have more than %d items", maxItems)}
	}

	declared := do.Resource
	isShared := x.sharesLoop(on, declared)
	if isShared && !ReadsItem(declared) {
		do.Resource = InstanceName(declared, item.Key)
	} else if do.Resource, err = x.evaluateText(declared, item); err != nil {
		return nil, err
	}

	if isShared && !slices.Contains(x.instances[declared], do.Resource) && !x.hasService(do.Resource) {
		return nil, nil
	}

	return []Action{do}, nil
}

func (x *expander) hasService(address string) bool {
	name, isService := strings.CutPrefix(address, "service://")
	return isService && x.to.Document.Service(name) != nil
}

// evaluateText evaluates a string in an action.
func (x *expander) evaluateText(template string, item Item) (string, error) {
	value, err := x.field(template, reflect.TypeFor[string](), item.Value, false)
	if err != nil {
		return "", &fieldError{"do", err}
	}

	return fmt.Sprint(value), nil
}
