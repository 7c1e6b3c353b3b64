package costs

import (
	"testing"
	"testing/synctest"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/systems"
	"github.com/muster-hq/muster/library"
)

// newLibraryServer returns a server whose hosts have six applications of the library instead of web.
func newLibraryServer(t *testing.T, hosts int) *server {
	t.Helper()
	s := newServer(t, 0)
	s.send("PUT", org+"/roles/web", object{"q": "*", "applications": []string{}})
	for range hosts {
		name := s.enroll()
		facts := systems.Supported()[0].SampleFacts()
		facts["hostname"] = name
		s.Do(func(tx *state.Tx) error {
			host, _ := state.Get[model.HostRow](tx, s.hostIDs[name])
			return inventory.Put(tx, host, model.DocumentFacts, model.ToJSON(facts))
		})
	}

	s.Must(delivery.PlanFacts(t.Context(), s.DB, nil))
	apps := []string{"base", "ssh-hardening", "firewall", "automatic-updates", "node-exporter", "nginx"}
	for _, name := range apps {
		app, _ := library.Get(name)
		doc, err := app.Document()
		s.Must(err)
		s.App(string(model.ToJSON(doc)))
	}

	id := s.send("PUT", org+"/roles/web", object{"q": "*", "applications": apps})
	s.settle()
	s.expectSucceeded(id, hosts)
	return s
}

// setNumber sets a setting of the object at a path, and returns the ID of the rollout.
func (s *server) setNumber(owner, query, key string, value int) string {
	return s.send("PUT", settingsOf(owner)+query, object{"newOrUpdatedSettings": []object{{"key": key, "value": value}}})
}

// measurePerHost returns what it costs for each host to deliver a new value for a setting of ssh-hardening.
func (s *server) measurePerHost(value int) cost {
	var id string
	total := s.measure(func() {
		id = s.setNumber(environment, "", "ssh_hardening_max_auth_tries", value)
		s.settle()
	})

	s.expectSucceeded(id, len(s.names))
	perHost := cost{"commits for 100 hosts": 100 * total["commits"] / int64(len(s.names))}
	for _, unit := range []string{"allocations", "rows written", "bytes written"} {
		perHost[unit] = total[unit] / int64(len(s.names))
	}

	return perHost
}

func TestSettingOfALibraryApplicationKeepsItsCostPerHost(t *testing.T) {
	synctest.Test(t, measureLibrary)
}

func measureLibrary(t *testing.T) {
	s := newLibraryServer(t, 256)
	s.measurePerHost(4) // the first value replaces a default
	costs := map[string]cost{"equal hosts": s.measurePerHost(5)}

	other := s.setNumber(environment, "&batch=1", "node_exporter_port", 9101)
	s.send("PUT", org+"/rollouts/"+other+"/_pause", nil)
	costs["equal hosts and an open rollout"] = s.measurePerHost(6)
	s.send("PUT", org+"/rollouts/"+other+"/_cancel", nil)

	for i, name := range s.names {
		s.setNumber(environment+"/hosts/"+name, "", "ssh_hardening_login_grace_time", 100+i)
	}

	s.settle()
	costs["every host differs"] = s.measurePerHost(7)
	compareWithBaseline(t, "library.json", costs)
}
