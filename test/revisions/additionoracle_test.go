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

// itemRow is one of the rows from which a host's items are combined.
type itemRow struct {
	key   string // of its input
	value string
}

// itemInputKey returns the key of the input for a row of items. Two additions with equal values are different inputs,
// unless they are at the same level and can therefore only be on different hosts.
func itemInputKey(m *machine, owner, value string) string {
	switch {
	case !strings.HasPrefix(value, "+"):
		return itemsKey
	case owner == m.env:
		return itemsKey + " of the environment"
	case owner == m.name:
		return itemsKey + " of the host"
	}

	return itemsKey + " of " + owner
}

// itemRows returns the rows from which a host's items are combined, in order.
func (d desired) itemRows(m *machine) (rows []itemRow) {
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
			rows = nil
		}

		rows = append(rows, itemRow{itemInputKey(m, owner, value), value})
	}

	return rows
}

// items returns the result of itemsTemplate on a host.
func (d desired) items(m *machine) (rendered string) {
	var all []string
	for _, r := range d.itemRows(m) {
		for _, item := range itemsIn(r.value) {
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
// Docs: "Each addition counts as a setting of its own, without the entries that a higher level replaces."
func itemInputs(m *machine, views []desired) inputs {
	count := map[itemRow]int{}
	for _, view := range views {
		for _, r := range withoutReplacedItems(view.itemRows(m)) {
			count[r]++
		}
	}

	all := inputs{}
	for r, n := range count {
		all[input{"web", r.key, r.value}] = n == len(views)
	}

	return all
}

// withoutReplacedItems returns rows without the items whose name a later row has too. It omits rows that become empty.
func withoutReplacedItems(rows []itemRow) (remaining []itemRow) {
	for i, r := range rows {
		var later []string
		for _, other := range rows[i+1:] {
			later = append(later, itemsIn(other.value)...)
		}

		items := slices.DeleteFunc(itemsIn(r.value), func(item string) bool {
			name, _ := splitItem(item)
			return slices.ContainsFunc(later, func(other string) bool { return strings.HasPrefix(other, name+"=") })
		})
		if len(items) > 0 {
			remaining = append(remaining, itemRow{r.key, strings.Join(items, ",")})
		}
	}

	return remaining
}

// itemsIn splits the value of a row into its items.
func itemsIn(value string) []string {
	return strings.FieldsFunc(value, func(r rune) bool { return r == ',' || r == '+' })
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

// checkSequenceWithAdditions plays the sequence of a seed, and reports its shortest failing part.
func (s *server) checkSequenceWithAdditions(t *testing.T, seed uint64) {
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
}

func TestRandomSequencesWithAdditionsKeepTheInvariants(t *testing.T) {
	t.Parallel()
	forEachSeed(t, newServer(t).checkSequenceWithAdditions)
}

// These seeds lead to situations that few others do. A change of the generator makes them mean something else.
func TestRareSequencesWithAdditionsKeepTheInvariants(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	for name, seed := range map[string]uint64{
		"a failed addition would be part of another list":        4029879369061924948,
		"a release finds its late hosts behind a pause":          14169588409360072814,
		"a stopped removal leaves a host the failed version":     15731751304883149588,
		"a repaired host awaits its check during a join":         7178796630753599688,
		"a canceled revision makes a host wait for a role":       3411126308265393905,
		"a failed host's retry is skipped before the correction": 2887019120211780944,
		"an action sets x on hosts with different items":         2885877508811370477,
		"a rollout with a spared host stops for drift":           6909323133609432414,
		"a join cancels the retry of a failed host":              12791081407633569852,
		"a canceled label would cost a host an application":      17810601523987954768,
		"a host that goes first has missed the failed value":     4160144380699828372,
		"a failed removal awaits a return that never comes":      4824412157858697418,
		"two additions have the same remainder":                  15902800487387460997,
		"a spared host fails the value in another rollout":       6773114753299563622,
		"a spared host's rollout holds a canary back":            8371593679074150370,
		"only the remainder of an addition has failed":           10961575668270733250,
		"an edit is queued behind a failed migration":            10251975795247875459,
	} {
		t.Run(name, func(t *testing.T) { s.checkSequenceWithAdditions(t, seed) })
	}
}
