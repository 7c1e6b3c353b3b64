package costs

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The sizes of the two fleets whose costs are compared.
const (
	fewHosts  = 100
	manyHosts = 1000
)

// operation is something that users or agents do often.
type operation struct {
	name string
	// isPerHost is set if the operation works on every host. The others must cost the same in a fleet of any size.
	isPerHost bool
	// run does the operation, with value as the new value of whatever it changes. It returns the ID of a rollout that
	// must have succeeded, or "".
	run func(s *server, value string) (rolloutID string)
}

func settings(key, value string) object {
	return object{"newOrUpdatedSettings": []object{{"key": key, "value": value}}}
}

func settingsOf(owner string) string { return owner + "/settings/?no_delete=true" }

// operationsOnOneHost returns the operations whose cost must not depend on the number of hosts.
func operationsOnOneHost() []operation {
	const host = "h0000"
	return []operation{
		{name: "set a setting that no application uses", run: func(s *server, value string) string {
			s.send("PUT", settingsOf(org), settings("owner", value))
			s.lead()
			return ""
		}},
		{name: "set and deliver a setting of one host", run: func(s *server, value string) string {
			id := s.send("PUT", settingsOf(environment+"/hosts/"+host), settings("port", value))
			s.lead()
			s.work(host)
			return id
		}},
		{name: "show a host", run: func(s *server, _ string) string {
			return s.send("GET", environment+"/hosts/"+host, nil)
		}},
		{name: "list a page of hosts after a change to one", run: func(s *server, _ string) string {
			s.Connected(host, false)
			s.Connected(host, true)
			return s.send("GET", org+"/hosts/?limit=50", nil)
		}},
		{name: "record that an agent has reconnected", run: func(s *server, _ string) string {
			s.Connected(host, false)
			s.Connected(host, true)
			return ""
		}},
		{name: "record a drift and its end", run: func(s *server, value string) string {
			sequence := s.DB.Local().Index()
			s.Alert(host, sequence, time.Now(), false, `{"mode":"`+value+`"}`)
			s.Alert(host, sequence+1, time.Now(), true, `{"mode":"644"}`)
			return ""
		}},
		{name: "enroll a host and install its role", run: func(s *server, _ string) string {
			name := s.enroll()
			s.lead()
			s.work(name)
			return ""
		}},
	}
}

// operationsOnAllHosts returns the operations whose cost may grow in proportion to the number of hosts.
func operationsOnAllHosts() []operation {
	deliver := func(s *server, method, path string, body any) string {
		id := s.send(method, path, body)
		s.settle()
		return id
	}

	set := func(s *server, value string) string {
		return deliver(s, "PUT", settingsOf(environment), settings("port", "1"+value))
	}

	setInWaves := func(s *server, value string) string {
		return deliver(s, "PUT", settingsOf(environment)+"&batch=25%25", settings("port", "2"+value))
	}

	apply := func(s *server, value string) string {
		content := []byte("listen ${port}; server_name ${_host.name}; root /srv/" + value + ";\n")
		web := model.SiteObject{Type: "application", Name: "web", Document: []byte(coretest.NginxApp)}
		web.Files = map[string]string{"files/site.conf": state.Digest(content)}
		return deliver(s, "POST", org+"/_apply",
			model.SiteRequest{Site: "shop", Objects: []model.SiteObject{{Type: "organization"}, web}, Contents: [][]byte{content}})
	}

	runCommand := func(s *server, _ string) string {
		return deliver(s, "POST", org+"/rollouts/_start", object{"q": "*", "action": "command", "argv": []string{"true"}})
	}

	return []operation{
		{name: "set and deliver a setting of all hosts", isPerHost: true, run: set},
		{name: "roll out a setting in four waves", isPerHost: true, run: setInWaves},
		{name: "apply a site that changes a template", isPerHost: true, run: apply},
		{name: "run a command on all hosts", isPerHost: true, run: runCommand},
	}
}

// measureOperations returns the costs of the operations in a new fleet, by name.
func measureOperations(t *testing.T, operations []operation, hosts int) map[string]cost {
	t.Helper()
	s := newServer(t, hosts)
	costs := map[string]cost{}
	for _, op := range operations {
		costs[op.name] = op.measure(s, hosts)
	}

	return costs
}

// measure returns the cost of the operation in a fleet with a number of hosts.
func (op operation) measure(s *server, hosts int) cost {
	// The first run of a small operation mostly fills caches. In a large one, that doesn't matter.
	if !op.isPerHost {
		resume := pauseCollector()
		defer resume()
		op.run(s, "600")
	}

	var rolloutID string
	result := s.measure(func() { rolloutID = op.run(s, "640") })
	switch {
	case rolloutID == "":
	case op.isPerHost:
		s.expectSucceeded(rolloutID, hosts)
	default:
		s.expectSucceeded(rolloutID, 1)
	}

	return result
}

func TestServerOperationsKeepTheirCosts(t *testing.T) { synctest.Test(t, compareOperations) }

func compareOperations(t *testing.T) {
	// The operations on one host come last, because they add hosts and override a setting.
	operations := append(operationsOnAllHosts(), operationsOnOneHost()...)

	// Some tables and schemas are built once in a process, which must not count for the first fleet.
	measureOperations(t, operations, 4)

	few := measureOperations(t, operations, fewHosts)
	compareWithBaseline(t, "server-100-hosts.json", few)
	many := measureOperations(t, operations, manyHosts)
	compareWithBaseline(t, "server-1000-hosts.json", many)

	for _, op := range operations {
		for unit, count := range many[op.name] {
			allowed := few[op.name][unit]
			if op.isPerHost {
				allowed *= manyHosts / fewHosts
			}

			if exceeds(count, allowed) {
				t.Errorf("%s: %d %s with %d hosts, but only %d with %d hosts",
					op.name, count, unit, manyHosts, few[op.name][unit], fewHosts)
			}
		}
	}
}
