package api_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// acmeHost returns a host of acme in any environment.
func acmeHost(r state.Reader, name string) *model.HostRow {
	o, _ := lookup.OrganizationByName(r, "acme")
	hosts := state.List[model.HostRow](r, model.HostsOfOrganization(o.ID))
	return hosts[slices.IndexFunc(hosts, func(h *model.HostRow) bool { return h.Name == name })]
}

// startRun asks hosts of acme for ps, also without agents, and returns the run's id.
func (s *site) startRun(hosts ...string) string {
	s.t.Helper()
	var run inventory.Run
	s.update(func(tx *state.Tx) (err error) {
		var ids []string
		for _, name := range hosts {
			ids = append(ids, acmeHost(tx, name).ID)
		}

		run, err = inventory.CreateRun(tx, acmeHost(tx, hosts[0]).OrgID, "ps", model.Term("name", hosts...), ids)
		return err
	})

	return run.ID
}

// answer records a response of a host of acme. The response to a run gives the host an agent, and also has its value as
// an error.
func (s *site) answer(run, host, command, value string) {
	s.t.Helper()
	s.update(func(tx *state.Tx) error {
		h := acmeHost(tx, host)
		if run == "" {
			return inventory.Put(tx, h, command, []byte(value))
		}

		if err := state.Put(tx, &model.Agent{ID: h.ID, OrgID: h.OrgID, HostID: h.ID}); err != nil {
			return err
		}

		a := inventory.Answer{AgentID: h.ID, HostID: h.ID, RunID: run, Command: command, Value: []byte(value), Error: value}
		return inventory.Record(tx, h.OrgID, []inventory.Answer{a.Validated()}, inventory.DefaultRetention(), 1<<20)
	})
}

// seedInventory gives acme a document, an open run and a view, and returns their names.
func (s *site) seedInventory() names {
	s.t.Helper()
	s.answer("", "web1", "ps", `["init"]`)
	s.update(func(tx *state.Tx) error {
		o, _ := lookup.OrganizationByName(tx, "acme")
		return inventory.PutDesign(tx, o.ID, "reports", map[string]model.View{"whole": {Map: "doc => emit(doc._id, doc)"}})
	})

	return names{"run": s.startRun("web1"), "command": "ps", "design": "reports", "view": "whole"}
}

func TestInventoryRoutes(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	o := "/organizations/acme"
	run := s.seedInventory()["run"]
	s.enrolledHost("acme", "Dev", "db1")
	s.answer("", "web1", "packages", `{"curl":"7.9","old":"1"}`)
	s.answer("", "web1", "packages", `{"curl":"7.10"}`)
	s.answer("", "db1", "packages", `{"curl":"1:7.9"}`)
	s.answer("", "db1", "facts", `{"memoryBytes":4294967296}`)
	s.answer(s.startRun("db1"), "db1", "ps", "[]")
	packages := web1 + "/inventory/documents/packages"
	s.play([]exchange{
		{"GET", packages + "?version=1&path=curl", "", 200, `"value":"7.9"`},
		{"GET", packages + "?at=2001-01-01T00:00:00Z", "", 404, "versions 1 to 2 are kept"},
		{"GET", packages + "?at=soon", "", 400, "neither the number"},
		{"GET", packages + "/versions/?limit=1", "", 200, `"cursor"`},
		{"GET", packages + "/diff?from=2001-01-01T00:00:00Z", "", 200,
			`[{"path":"curl","kind":"changed","from":"7.9","to":"7.10"},{"path":"old","kind":"removed","from":"1"}]`},
		{"GET", packages + "/diff?other=db1", "", 200, `"from":"7.10","to":"1:7.9"`},
		{"GET", o + "/inventory/packages/?name=cu*&older_than=7.10", "", 200, `"count":1,"items":[{"host":"db1"`},
		{"GET", o + "/inventory/documents/?command=facts&path=memtotal", "", 200, `"value":4294967296`},
		{"POST", o + "/inventory/runs/", `{"command": "rm -rf", "q": "*"}`, 400, "not the name of a command"},
		{"POST", o + "/inventory/runs/", `{"command": "ps"}`, 400, "select the hosts"},
		{"POST", o + "/inventory/runs/", `{"command": "ps", "q": "name:none"}`, 400, "no host matches"},
		{"POST", o + "/inventory/runs/", `{"command": "ps", "q": "name:web1"}`, 409, "has an agent"},
		{"POST", o + "/inventory/runs/", `{"command": "ps", "q": "*"}`, 201, `"withoutAgent":1`},
		{"GET", o + "/audit/", "", 200, `"ps"`},
		{"PUT", o + "/inventory/runs/" + run + "/_cancel", "", 200, "canceled"},
		{"PUT", o + "/inventory/runs/" + run + "/_cancel", "", 409, "already"},
		{"PUT", o + "/inventory/designs/", `{"designs": [{"name": "d", "views": {"v": {"map": "function("}}}]}`,
			400, "d/views/v/map.js"},
		{"PUT", o + "/inventory/designs/",
			`{"designs": [{"name": "d", "views": {"v": {"map": "d => emit(d.packages.curl)", "reduce": "_count"}}}]}`, 200, ""},
		{"GET", o + "/inventory/designs/d/views/v?group=true&limit=1", "", 200, `"rows":[{"key":"1:7.9","value":1}]`},
		{"DELETE", o + "/inventory/designs/d", "", 204, ""},
		{"DELETE", packages, "", 400, "only a plugin's document"},
		{"GET", packages, "", 200, `"curl":"7.10"`},
		{"DELETE", web1 + "/inventory/documents/ps", "", 204, ""},
		{"GET", web1 + "/inventory/documents/ps", "", 404, "has no document"},
	})
}

func TestInventoryShowsOnlyWhatCallerMaySee(t *testing.T) {
	t.Parallel()
	w := newHostileSite(t)
	o := "/organizations/acme"
	w.hideSecrets()
	w.enrolledHost("acme", "Side", "hidden1")
	run := w.startRun("web1", "hidden1")
	other := w.startRun("hidden1")
	w.answer(run, "web1", "ps", `["s3cret"]`)
	w.answer(run, "hidden1", "ps", `["elsewhere"]`)
	w.answer("", "web1", "packages", `{}`)
	w.answer("", "hidden1", "packages", `{"elsewhere":"1"}`)
	w.person("dev", cheapHasher().Hash(callerPassword))
	w.join("dev", model.GroupDeployers, "acme/Dev") // the output of plugins requires the shell permission
	if a := w.raw("POST", o+"/inventory/runs/", `{"command": "ps", "q": "name:hidden1"}`, "Authorization",
		basicAuth("dev", callerPassword)); !strings.Contains(a.body, "no host matches") {
		t.Errorf("a run on a hidden host: %d %s", a.status, a.body)
	}

	for path, hidden := range map[string]string{
		o + "/inventory/runs/" + run + "?values=true":                  "s3cret elsewhere hidden1",
		o + "/inventory/runs/" + other:                                 "hidden1 created",
		o + "/inventory/runs/":                                         "hidden1 " + other,
		o + "/inventory/documents/?path=.":                             "s3cret elsewhere hidden1",
		o + "/inventory/packages/":                                     "elsewhere",
		o + "/inventory/designs/reports/views/whole":                   "s3cret elsewhere hidden1",
		o + "/hosts/?q=document.ps.0:s3*":                              "web1",
		web1 + "/inventory/documents/packages/diff?other=Side/hidden1": "elsewhere",
	} {
		admin := w.raw("GET", path, "").body
		dev := w.raw("GET", path, "", "Authorization", basicAuth("dev", callerPassword)).body
		for word := range strings.FieldsSeq(hidden) {
			if !strings.Contains(admin, word) || strings.Contains(dev, word) {
				t.Errorf("%s: only the administrator must see %q:\n%s\n%s", path, word, admin, dev)
			}
		}
	}
}
