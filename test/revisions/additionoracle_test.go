package revisions

import (
	"slices"
	"strings"
	"testing"
)

// The setting items is a list that several levels add to. The file of web shows it at the end of the value of x. A row
// has the items separated by commas, each as TEXT or NAME=TEXT. An addition starts with a plus sign.
const (
	itemsKey      = "items"
	itemsTemplate = "<#list items![] as i>/${i.name!}=${i.text}</#list>"
)

// templateWithItems is template as the server gets it.
func templateWithItems(app, token string) string {
	return strings.Replace(template(app, token), "${x}", "${x}"+itemsTemplate, 1)
}

// splitItem returns the name of an item, which may be empty, and its text.
func splitItem(item string) (name, text string) {
	if name, text, hasName := strings.Cut(item, "="); hasName {
		return name, text
	}

	return "", item
}

// itemRows returns the values of the rows from which a host's items are combined, in order.
func (d desired) itemRows(m *machine) (values []string) {
	// Only the role web can have an ordinary setting, which comes before the additions of both roles.
	owners := []string{"org", m.env, "base", "web", m.name}
	if !strings.HasPrefix(d[row{settingRow, "web", itemsKey}], "+") {
		owners = []string{"org", m.env, "web", "base", m.name}
	}

	for _, owner := range owners {
		value := d[row{settingRow, owner, itemsKey}]
		if value == "" || (slices.Contains(roleNames(), owner) && !d.hasRole(m, owner)) {
			continue
		}

		if !strings.HasPrefix(value, "+") {
			values = nil
		}

		values = append(values, value)
	}

	return values
}

// items returns the result of itemsTemplate on a host.
func (d desired) items(m *machine) (rendered string) {
	var all []string
	for _, value := range d.itemRows(m) {
		for item := range strings.SplitSeq(strings.TrimPrefix(value, "+"), ",") {
			name, _ := splitItem(item)
			i := slices.IndexFunc(all, func(old string) bool { return old == item || strings.HasPrefix(old, name+"=") })
			if i < 0 {
				all = append(all, item)
			} else {
				all[i] = item
			}
		}
	}

	for _, item := range all {
		name, text := splitItem(item)
		rendered += "/" + name + "=" + text
	}

	return rendered
}

// itemInputs returns an input of web for each row of items that a machine has in any of some views.
//
// Docs: "Each addition counts as a setting of its own"
func itemInputs(m *machine, views []desired) inputs {
	all := inputs{}
	for _, view := range views {
		for _, value := range view.itemRows(m) {
			lacksRow := func(other desired) bool { return !slices.Contains(other.itemRows(m), value) }
			all[input{"web", itemsKey, value}] = !slices.ContainsFunc(views, lacksRow)
		}
	}

	return all
}

// itemsValue returns a new value for an owner's items. The two roles use different names, so they never conflict.
func (g *generator) itemsValue(owner string) string {
	name := pick(g, "web", "base")
	if slices.Contains(roleNames(), owner) {
		name = owner
	}

	value := pick(g, "", "common,") + pick(g, "", name+"=") + g.token("i")
	switch n := g.IntN(6); {
	case n == 0:
		return ""
	case n == 1 && owner != "base":
		return value
	}

	return "+" + value
}

// setItems returns the request that writes the value of a row.
func setItems(owner, value string) request {
	value, isAddition := strings.CutPrefix(value, "+")
	var items []object
	for item := range strings.SplitSeq(value, ",") {
		if name, text := splitItem(item); name != "" {
			items = append(items, object{"name": name, "text": text})
		} else {
			items = append(items, object{"text": text})
		}
	}

	return putSetting(owner, object{"key": itemsKey, "value": items, "add": isAddition})
}

func TestRandomSequencesWithAdditionsKeepTheInvariants(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	forEachSeed(t, func(t *testing.T, seed uint64) {
		g := newGenerator(seed)
		g.hasItems = true

		// Start with several levels, so that every later operation meets a combined value.
		initial := desired{}
		for _, owner := range []string{"org", "Prod", "base", "web", "p1"} {
			initial[row{settingRow, owner, itemsKey}] = g.itemsValue(owner)
		}

		sequence := append([]operation{g.writeIn(initial, waves{}), settling()}, g.sequence(seed, sequenceLength(seed))...)
		if result := s.play(t, sequence, map[string]int{}); result.failure != "" {
			result = s.shrink(t, sequence, result)
			t.Errorf("%s\n%s", result.failure, strings.Join(result.log, "\n"))
		}
	})
}
