package coretest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// NginxApp is the application web of a Site: a package, a service, the file site.conf, and the parameters port and
// tls_key.
const NginxApp = `{"name": "web", "description": "a web server",
	"packages": [{"name": "nginx"}],
	"services": [{"name": "nginx", "enabled": true}],
	"files": [{"name": "site.conf", "path": "/etc/nginx/site.conf", "owner": "root", "group": "root", "mode": "644",
		"template": {"name": "site.conf", "delimiter": {"start": "${", "end": "}"}}}],
	"parameters": [{"name": "Listen port", "key": "port", "value": "80", "schema": {"type": "string"}},
		{"name": "Key", "key": "tls_key", "value": "s3cret-default", "schema": {"type": "string", "secret": true}}],
	"handlers": [{"name": "reload", "on": ["port"], "do": [{"action": "update", "resource": "file://site.conf"},
		{"action": "restart", "resource": "service://nginx"}]}]}`

// Site is a world whose hosts h00, h01, ... have the application web. It plays their agents and runs the duties of the
// leader.
type Site struct {
	*World
	AppID   string
	Names   []string          // names of the hosts, which their agents share
	IDs     map[string]string // host IDs by name
	Failing []string          // hosts on which the last task of each change fails, as it does after a file with "broken"
	// Fail, if it is set, edits the outcomes of each change that fails.
	Fail func(outcomes []agents.StepOutcome)

	files  map[string][]string // the contents that each host was sent
	waves  []int               // how many hosts were at work together
	alerts uint64
}

// NewSite returns a Site whose hosts are in sync.
func NewSite(t *testing.T, hosts int) *Site {
	t.Helper()
	w := New(t)
	w.Content(w.App(NginxApp), "site.conf", "listen ${port};\n")
	return w.EnrollHosts(hosts)
}

// EnrollHosts turns a world that has the application web into a Site with n new hosts.
func (w *World) EnrollHosts(n int) *Site {
	w.T.Helper()
	app, err := lookup.ByName[model.ApplicationRow](w.DB.Local(), w.Org, "web")
	w.Must(err)
	s := &Site{World: w, AppID: app.ID, IDs: map[string]string{}, files: map[string][]string{}}
	for i := range n {
		name := fmt.Sprintf("h%02d", i)
		s.Names = append(s.Names, name)
		s.IDs[name] = w.Enroll(name, name)
		w.Do(w.Install(s.IDs[name], "web"))
	}

	s.Settle()
	s.waves = nil
	s.files = map[string][]string{}
	return s
}

// Barred is the name of the only actor that has no permissions in Runner.
const Barred = "barred"

// Runner returns the duty for rollouts, on a server that has version 2.0 of the agent.
func (s *Site) Runner() rollout.Runner {
	binary := func(string) (version, digest string, err error) { return "2.0", "digest", nil }
	return rollout.Runner{Store: s.DB, World: rollout.World{AgentBinary: binary, Grants: Grants}}
}

// Grants is an access.Source that lets every actor do everything, except that Barred may do nothing.
func Grants(_ state.Reader, actor model.Actor, _ string) access.Grants {
	if actor.Name == Barred {
		return access.Grants{}
	}

	return access.Uniform(model.AllPermissions)
}

// Lead runs the leader's background tasks until they are idle. It creates them again for each step, as a new leader
// would.
func (s *Site) Lead() {
	s.T.Helper()
	for range 1000 {
		_, more, err := delivery.NewPlanner(s.DB).Step(s.T.Context())
		s.Must(err)
		idle, err := s.Runner().Step(s.T.Context(), state.NewWatchSet())
		s.Must(err)
		if idle < time.Minute {
			s.Advance(idle)
		} else if !more {
			return
		}
	}

	s.T.Fatal("the duties never become idle")
}

// Work lets each agent carry out one order, and reports whether there were any.
func (s *Site) Work() bool {
	s.T.Helper()
	n := 0
	for _, name := range s.Names {
		view := s.DB.Local()
		_, hasOrder := state.Find[model.Order](view, model.OpenOrderOf(s.IDs[name]))
		if a, ok := state.Get[model.Agent](view, name); ok &&
			(agents.MaySend(view, a) || (hasOrder && !agents.IsOffline(view, a))) {
			s.Do(func(tx *state.Tx) error { return s.carryOut(tx, name) })
			n++
		}
	}

	if n > 0 {
		s.waves = append(s.waves, n)
	}

	return n > 0
}

// carryOut simulates the named host's agent: it takes the next order, remembers the files in it, and reports success.
// The last task fails if the host is in s.Failing or a file contains "broken".
func (s *Site) carryOut(tx *state.Tx, name string) error {
	// A turn in a rollout has already created the order.
	if _, _, err := delivery.NextOrder(tx, s.IDs[name], model.NewID(), 1, time.Hour); err != nil {
		return err
	}

	o, _ := state.Find[model.Order](tx, model.OpenOrderOf(s.IDs[name]))

	c, _ := agents.EditChange(tx, o.ChangeID)
	fails := slices.Contains(s.Failing, name)
	var outcomes []agents.StepOutcome
	for i, task := range c.Tasks {
		if content, ok := state.Content(tx, c.OrgID, task.Content); ok && task.Content != "" {
			s.files[name] = append(s.files[name], strings.TrimSpace(string(content)))
			fails = fails || strings.Contains(string(content), "broken")
		}

		outcomes = append(outcomes, agents.StepOutcome{Step: i, OK: true, Changed: true})
	}

	last := &outcomes[len(outcomes)-1]
	if fails {
		last.OK = false
		last.Error = "nginx does not start"
	}

	if fails && s.Fail != nil {
		s.Fail(outcomes)
	}

	return agents.RecordResult(tx, name, o.ID, outcomes)
}

// Settle runs leader and agents until nothing happens.
func (s *Site) Settle() {
	s.T.Helper()
	for s.Lead(); s.Work(); {
		s.Lead()
	}
}

// SetOnline records whether the agent of a host is connected. It causes no notices.
func (s *Site) SetOnline(host string, up bool) {
	s.T.Helper()
	s.Do(func(tx *state.Tx) error {
		return state.Put(tx, &model.Presence{AgentID: host, Up: up, Since: tx.Now()})
	})
}

// Report records an alert of a host about a resource, which is named TYPE/NAME. Without observed values it is
// compliant.
func (s *Site) Report(host, application, resource, observed string, correction model.Correction) {
	s.T.Helper()
	s.alerts++
	kind, name, _ := strings.Cut(resource, "/")
	s.Do(func(tx *state.Tx) error {
		app, err := lookup.ByName[model.ApplicationRow](tx, s.Org, application)
		if err != nil {
			return err
		}

		return agents.RecordAlert(tx, host, agents.Observation{
			Origin:     model.Origin{Application: application, Type: kind, Name: name},
			Type:       kind,
			Resource:   app.Document.Resource(kind, name).Ref().Key,
			Cause:      "a login of root",
			Correction: correction,
			Sequence:   s.alerts,
			Compliant:  observed == "",
			Expected:   Value(observed),
			Observed:   Value(observed),
		}, AlertLimits)
	})
}

// ExpectWaves checks how many hosts were at work together in each wave since the last call.
func (s *Site) ExpectWaves(want ...int) {
	s.T.Helper()
	if got := s.TakeWaves(); !slices.Equal(got, want) {
		s.T.Errorf("the waves had %v hosts, want %v", got, want)
	}
}

// TakeWaves returns the sizes of the waves so far, and forgets them.
func (s *Site) TakeWaves() (sizes []int) {
	sizes = s.waves
	s.waves = nil
	return sizes
}

// ExpectFiles checks the contents of all files that a host was sent.
func (s *Site) ExpectFiles(host string, want ...string) {
	s.T.Helper()
	if !slices.Equal(s.files[host], want) {
		s.T.Errorf("%s was sent %q, want %q", host, s.files[host], want)
	}
}

// ExpectSync checks that a host is ready, and whether it is in sync.
func (s *Site) ExpectSync(host string, want model.Sync) {
	s.T.Helper()
	if h := s.HostDoc(s.IDs[host]); h.State != model.HostReady || h.Sync != want {
		s.T.Errorf("%s is %s and %s (%s), want READY and %s", host, h.State, h.Sync, h.Reason, want)
	}
}
