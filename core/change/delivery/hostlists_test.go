package delivery_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// listSite is a site whose host h00 is a balancer. The hosts of the role web are its backends.
type listSite struct {
	roleSite
	duty *delivery.HostLister
}

// newListSite gives h00 the application lb, which has the given fields.
func newListSite(t *testing.T, fields string) listSite {
	s := listSite{roleSite: newRoleSite(t, 1)}
	s.duty = delivery.NewHostLister(s.DB)
	s.App(`{"format": 2, "name": "lb", ` + fields + `}`)
	s.Do(s.create("web", "label.role:web", "shop"))
	s.Do(s.list("role:web env:Default"))
	return s
}

func (s listSite) list(selector string) coretest.Write {
	return func(tx *state.Tx) error {
		return orchestrate.BulkSettings(tx, s.Owner(model.LevelEnvironment, s.Env),
			[]model.Setting{{Key: "backends", Hosts: selector}}, true, delivery.Trigger{Handlers: true})
	}
}

func (s listSite) setting() model.Setting {
	doc, err := lookup.GetSetting(s.DB.Local(), s.Owner(model.LevelEnvironment, s.Env), "backends", lookup.Show{})
	s.Must(err)
	return doc
}

// enroll adds a backend that has installed its role, and whose machine reports an address.
func (s listSite) enroll(name, address string) {
	s.IDs[name] = s.Enroll(name, name)
	s.Do(s.label(name, `"role": "web"`))
	s.Do(func(tx *state.Tx) error {
		return inventory.Put(tx, s.HostRow(s.IDs[name]), model.DocumentFacts,
			model.ToJSON(map[string]string{"address": address}))
	})

	s.Finish(s.IDs[name])
}

// pass runs the duty for some seconds.
func (s listSite) pass(seconds int) {
	for range seconds {
		s.Must(s.duty.Step(s.T.Context()))
		s.Advance(time.Second)
	}
}

func TestBalancerFollowsItsBackendsInFewChangesAndNotTheirAgents(t *testing.T) {
	s := newListSite(t, `"parameters": [{"key": "backends", "schema": {"type": "array", "minItems": 1}}],
		"files": [{"name": "conf", "path": "/etc/lb", "content": "${backends?size} from ${backends[0].name} ${backends[0].address}"}]`)
	s.enroll("web99", "192.0.2.99")
	s.enroll("liar", "192.0.2.1:80 backup")
	s.pass(7)
	s.Do(s.Install(s.IDs["h00"], "lb"))
	s.Settle()
	for i := range 20 {
		s.enroll(fmt.Sprintf("web%02d", 20-i), fmt.Sprint("192.0.2.", 20-i))
		s.pass(1)
	}

	s.pass(7)
	if n := len(s.Open(s.IDs["h00"])); n == 0 || n > 3 {
		t.Errorf("the balancer got %d changes", n)
	}

	s.Settle()
	if s.Rendered(s.IDs["h00"], "lb", "conf") != "21 from web01 192.0.2.1" {
		t.Errorf("the list is %s", s.setting().Value)
	}

	backends := func(do func(name string)) {
		for name := range s.IDs {
			if strings.HasPrefix(name, "web") {
				do(name)
			}
		}
	}

	backends(func(name string) { s.SetOnline(name, false) })
	s.WritesNothing("a list", func() { s.pass(7) })

	backends(func(name string) { s.Do(s.label(name, "")) })
	s.pass(7)
	if s.Steps(s.IDs["h00"]) != "apply applications lb FAIL" {
		t.Errorf("without backends, the balancer gets: %s", s.Steps(s.IDs["h00"]))
	}
}

func TestLastMemberOfAListLosesItsResources(t *testing.T) {
	for name, fields := range map[string]string{
		"each":   `"files": [{"name": "f", "each": "${backends}", "path": "/etc/${item.name}", "content": "x"}]`,
		"when":   `"packages": [{"name": "lb", "when": "${backends?has_content}"}]`,
		"ensure": `"packages": [{"name": "lb", "ensure": "${backends?has_content?then('present', 'absent')}"}]`,
		"default": `"parameters": [{"key": "backends"}, {"key": "on", "value": "${backends?has_content}"}],
			"packages": [{"name": "lb", "when": "${on}"}]`,
	} {
		t.Run(name, func(t *testing.T) {
			s := newListSite(t, fields)
			lb := s.IDs["h00"]
			expect := func(when string, releases bool) {
				t.Helper()
				if steps := s.Steps(lb); strings.Contains(steps, "release") != releases ||
					strings.Contains(steps, "FAIL") {
					t.Fatalf("%s, the host gets: %s", when, steps)
				}
			}

			s.Do(s.Install(lb, "lb"))
			expect("before the first backend", false)
			s.enroll("web1", "192.0.2.1")
			s.pass(7)
			s.Settle()
			s.Do(s.label("web1", ""))
			s.pass(7)
			expect("without the last backend", name != "ensure")
			if s.Steps(lb) == "" {
				t.Error("the host gets no change")
			}
		})
	}
}

func TestListHasOnlyAddressesInItsNetworks(t *testing.T) {
	s := newListSite(t, `"description": "x"`)
	s.Do(s.list("role:web address:192.0.2.0/24,198.51.100.0/24"))
	s.enroll("outside", "203.0.113.8")
	s.enroll("liar", "192.0.2.1")
	s.Do(func(tx *state.Tx) error {
		facts := map[string]string{"publicIp": "203.0.113.9", "address": "192.0.2.1"}
		return inventory.Put(tx, s.HostRow(s.IDs["liar"]), model.DocumentFacts, model.ToJSON(facts))
	})

	s.pass(7)
	const want = `[{"name":"liar","environment":"Default","address":"192.0.2.1"}]`
	if got := string(s.setting().Value); got != want {
		t.Errorf("the list is %s, want %s", got, want)
	}
}

func TestListSelectsOnlyByWhatMachinesCannotChoose(t *testing.T) {
	s := newListSite(t, `"description": "x"`)
	s.Do(s.create("named", "name:db*", "lb"))
	s.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.CreateRole(tx, s.Org, model.Role{
			Name:     "rule",
			Selector: "fact.os:debian",
		}))
	})

	for _, selector := range []string{
		"state:ready", "agent:online", "drift:1", "reason:x", "web*", "web", "fact.os:debian",
		"-address:192.0.2.0/24", "env:Default or address:192.0.2.0/24",
		"role:named", "role:rule",
		"app:lb", "-app:l*", "env:Default (app:shop or name:x)",
	} {
		s.Refused(model.Invalid, "a list of hosts cannot select by", s.list(selector))
	}

	s.Refused(model.Invalid, "is not a network", s.list("address:192.0.2.1"))
	s.enroll("web1", "192.0.2.1")
	for selector, write := range map[string]coretest.Write{
		"app:shop env:default": s.update("named", `{"applications": ["shop"]}`),
		"role:web":             s.update("web", `{"q": "name:web*"}`),
		"role:web *":           func(tx *state.Tx) error { return orchestrate.DeleteRole(tx, s.Org, s.role("web").ID) },
	} {
		s.Do(s.list(selector))
		s.ExpectJSON(s.setting(), `"value":[{"name":"web1","environment":"Default","address":"192.0.2.1"}]`)
		s.Refused(model.Conflict, "settings/backends would no longer work", func(tx *state.Tx) error {
			s.Must(write(tx))
			return delivery.CheckHostLists(tx, s.Org)
		})
	}

	s.Do(s.list("role:web"))
	s.Do(s.update("web", `{"q": "name:h*"}`)) // without the check
	s.pass(7)
	s.ExpectJSON(s.setting(), `"name":"web1"`,
		`"problem":"setting \"backends\": hosts: a list of hosts cannot select by name`)
}

func TestOrganizationHasAtMostTwoHundredLists(t *testing.T) {
	s := newListSite(t, `"description": "x"`)
	var lists []model.Setting
	for i := range 200 {
		lists = append(lists, model.Setting{Key: fmt.Sprint("list", i), Hosts: "*"})
	}

	s.Refused(model.Conflict, "200 lists of hosts", func(tx *state.Tx) error {
		return orchestrate.BulkSettings(tx, lookup.OwnerOfOrganizationID(s.Org), lists, true, delivery.Trigger{})
	})
}

func TestListHasNoHostsOfAnotherOrganization(t *testing.T) {
	s := newListSite(t, `"description": "x"`)
	s.enroll("web1", "192.0.2.1")
	other := lookup.OwnerOfOrganizationID(s.OtherOrganization())
	s.Set(other, model.Setting{Key: "all", Hosts: "*"})
	s.pass(7)
	s.ExpectJSON(lookup.OwnSettings(s.DB.Local(), other), `"value":[]`)
}

func TestListReachesBalancersInWavesAndCorrectsItsStoppedRollout(t *testing.T) {
	s := newListSite(t, `"parameters": [{"key": "backends", "schema": {"type": "array", "minItems": 1}}],
		"files": [{"name": "conf", "path": "/etc/lb", "content": "${backends[0].name}"}]`)
	s.IDs["h01"] = s.Enroll("h01", "h01")
	s.Names = append(s.Names, "h01")
	s.enroll("web1", "192.0.2.1")
	s.pass(7)
	s.Do(s.Install(s.IDs["h00"], "lb"))
	s.Do(s.Install(s.IDs["h01"], "lb"))
	s.Do(func(tx *state.Tx) error {
		org, _ := state.Edit[model.OrganizationRow](tx, s.Org)
		org.Waves.Batch = "1"
		return state.Put(tx, org)
	})

	s.Settle()
	s.TakeWaves()
	s.Do(s.label("web1", ""))
	s.pass(7)
	s.Failing = s.Names
	s.Settle()
	s.ExpectWaves(1)
	s.Failing = nil
	s.enroll("web2", "192.0.2.2")
	s.pass(7)
	s.Settle()
	for _, name := range s.Names {
		s.ExpectFiles(name, "web1", "web2")
		s.ExpectSync(name, model.InSync)
	}
}

func TestMachineJoinsNoRoleOrListByTheNameOfAHost(t *testing.T) {
	s := newListSite(t, `"packages": [{"name": "lb"}]`)
	s.Do(s.list("role:web or app:lb"))
	for name, labels := range map[string]model.Labels{
		"plain": nil,
		"web":   {"role": "web"},
		"other": {"role": "other"},
		"all":   nil,
	} {
		s.Token(name, 0, time.Time{})
		s.Do(func(tx *state.Tx) error {
			if _, err := enrollment.SetTokenDefaults(tx, s.Org, name, labels, nil); err != nil {
				return err
			}

			return enrollment.SetTokenHosts(tx, s.Org, name, "", name == "all")
		})
	}

	for name, labels := range map[string]string{
		"web1":  `"role": "web"`,
		"web2":  `"role": "web"`,
		"later": `"vault": "yes"`,
		"bare":  "",
	} {
		s.IDs[name] = describeHost(s.World, name)
		s.Do(s.label(name, labels))
	}

	describeHost(s.World, "listed", "lb")
	describeHost(s.World, "unlisted", "shop")

	s.Refused(model.Forbidden, "labels of its own", enrollAs("plain", "web1"))
	s.Refused(model.Forbidden, "labels of its own", enrollAs("other", "web1"))
	s.Refused(model.Forbidden, "labels of its own", enrollAs("web", "later"))
	s.Refused(model.Forbidden, "a list of hosts", enrollAs("plain", "listed"))
	for name, token := range map[string]string{
		"web1":     "web",
		"web2":     "all",
		"bare":     "web",
		"listed":   "all",
		"unlisted": "plain",
	} {
		s.Do(enrollAs(token, name))
	}
}

func TestListsAreNotComputedAgainForAnotherOrganization(t *testing.T) {
	s := newListSite(t, `"description": "balancer"`)
	step := func() { s.Must(s.duty.Step(t.Context())) }
	if cost := s.DB.Measure(step); cost.Reads["host"] == 0 {
		t.Fatalf("the first check: %+v", cost)
	}

	s.OtherOrganization()
	if cost := s.DB.Measure(step); cost.Reads["host"] != 0 {
		t.Errorf("after a write of another organization: %+v", cost)
	}
}

// enrollAs returns a transaction function that enrolls a machine with a token under the given host name.
func enrollAs(token, name string) func(tx *state.Tx) error {
	return func(tx *state.Tx) error {
		_, err := enrollment.Enroll(tx, coretest.Enrollment(token, "agent of "+name, name))
		return err
	}
}

// describeHost creates a host without a machine.
func describeHost(w *coretest.World, name string, apps ...string) (id string) {
	w.Do(func(tx *state.Tx) error {
		h, err := orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{Name: name, Applications: apps})
		if err == nil {
			id = h.ID
		}

		return err
	})

	return id
}
