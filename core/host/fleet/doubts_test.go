package fleet_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// expectQuestions checks that selectors must be confirmed and have a warning with a string, or for "" that they need
// not.
func (f *seededFleet) expectQuestions(cases map[string]string) {
	f.T.Helper()
	for selector, want := range cases {
		if s := f.selection(selector); s.NeedsConfirmation != (want != "") ||
			!strings.Contains(strings.Join(s.Warnings, "\n"), want) {
			f.T.Errorf("%s asks: %v, with the warnings %q; want %q", selector, s.NeedsConfirmation, s.Warnings, want)
		}
	}
}

func (f *seededFleet) save(name, selector string) {
	f.T.Helper()
	f.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.CreateRole(tx, f.Org, model.Role{Name: name, Selector: selector}))
	})
}

func TestValuesThatMayBeVersionsAreNotComparedAsNumbersSilently(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 3)
	for i, value := range []string{`"3.8"`, `"3.10"`, `3.12`} {
		f.Set(lookup.OwnerOf(f.host(i)), coretest.PlainSetting("python", value))
	}

	f.expect(map[string]string{
		"setting.python<v3.9":   "0",
		"setting.python>=v3.10": "12",
	})

	f.expectQuestions(map[string]string{
		"setting.python<3.9":  "write v3.9 to compare versions",
		"setting.python>=3.9": "write v3.9",
		"setting.python<v3.9": "",
		"setting.python<4.0":  "",
		"setting.python>3":    "",
	})
}

func TestEveryExclusionThatSparesNoHostMustBeConfirmed(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 10)
	f.save("none", "name:nothing")
	f.save("careless", "-label.tier:bd")
	cases := map[string]string{
		"label.tier!=db":     "",
		"not label.tier!=bd": "",
		"-state:updating":    "",
		"-document:facter":   "",
		"not name:db*":       "",
	}

	for _, selector := range []string{
		"label.tier!=bd", "-label.tier:db,bd", "!(label.tier:bd)", "not name:bd*", "-setting.port:8O", "-fact.cpus>999",
		"-package:ngnix", "-role:none", "role:careless", "-(app:db label.tier:web)", "-label.hold:yes",
	} {
		cases[selector] = "excludes no host"
	}

	f.expectQuestions(cases)
	if f.selection("-label.hold:yes").Unsafe || !f.selection("label.tier!=bd").Unsafe {
		t.Error("a job may exclude a label that no host has, but not a value")
	}
}

func TestExclusionThatLacksDataOfAHostMustBeConfirmed(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 3)
	f.save("databases", "document.role.kind:db")
	f.putDocument(0, "role", `{"kind": "db"}`)
	f.putDocument(1, "role", `{"kind": "web"}`)
	exclusions := []string{
		"-role:databases",
		"-document.role.kind:db",
	}

	for _, selector := range exclusions {
		f.expectQuestions(map[string]string{selector: "have not reported", selector + " name:web*": ""})
	}

	f.expectQuestions(map[string]string{"role:databases": "", "-document:role": ""})
	f.putDocument(2, "role", `{"kind": "cache"}`)
	for _, selector := range exclusions {
		f.expectQuestions(map[string]string{selector: ""})
	}
}

func TestAlternativeThatMatchesNoHostIsNamed(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 3)
	name := f.host(0).Name
	id := f.host(1).ID
	f.expectQuestions(map[string]string{
		"name:" + name + ",wbe2":                        "name:wbe2 matches no host",
		"name:" + strings.Repeat(name+",", 50) + "wbe2": "name:wbe2",
		"name:" + name + " or name:wbe2":                "name:wbe2",
		"web* or bd*":                                   "bd* matches",
		"id:" + id + ",0123":                            "id:0123",
		"address:10.0.0.1,10.9.9.9":                     "10.9.9.9",
		"id:" + strings.ToLower(id) + "," + id:          "",
		"web* or db*":                                   "",
	})

	if s := f.selection("label.tier:web,bd"); len(s.Warnings) != 1 || s.Warnings[0] != "label.tier:bd matches no host" {
		t.Errorf("the warnings are %q", s.Warnings)
	}
}
