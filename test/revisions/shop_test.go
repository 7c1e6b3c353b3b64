package revisions

import (
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// shop is the cluster in which every scenario starts. The role web assigns the application web to p1, p2 and p3 in Prod
// and to s1 in Staging. Its file is "T1 ${v} ${w}", with the values v1 and w1. Every host has motd, whose file is "M1".
type shop struct {
	*cluster
	p1, p2, p3, s1 *machine
}

const webSelector = "label.tier:web"

// firstShop is built by the first test that needs it. All tests get copies, because building a shop takes longer than
// most of them.
var firstShop struct {
	once     sync.Once
	shop     *shop
	snapshot []byte
}

func newShop(t *testing.T) *shop {
	t.Helper()
	t.Parallel()
	firstShop.once.Do(func() {
		firstShop.shop = buildShop(t)
		firstShop.snapshot = firstShop.shop.db.Save(t)
	})
	if firstShop.snapshot == nil {
		t.Fatal("another test has failed to build the shop")
	}

	c := newServer(t).adopt(t, firstShop.shop.db.Fork(t, firstShop.snapshot))
	c.clock.Store(firstShop.shop.clock.Load())
	for _, m := range firstShop.shop.machines {
		c.machines = append(c.machines, m.clone())
	}

	return &shop{cluster: c, p1: c.machines[0], p2: c.machines[1], p3: c.machines[2], s1: c.machines[3]}
}

func buildShop(t *testing.T) *shop {
	t.Helper()
	s := &shop{cluster: newServer(t).newCluster(t)}
	s.start(site(
		createApplication(application("web")), setTemplate("web", "T1 ${v} ${w}"),
		createApplication(application("motd")), setTemplate("motd", "M1"),
		createRole("web", webSelector, "web"), createRole("base", "*", "motd"),
		set(org, "v", "v1"), set(org, "w", "w1"),
	))

	s.p1 = s.addHost("Prod", "p1", "web")
	s.p2 = s.addHost("Prod", "p2", "web")
	s.p3 = s.addHost("Prod", "p3", "web")
	s.s1 = s.addHost("Staging", "s1", "web")
	s.expectFile("web", "T1 v1 w1", s.machines...)
	s.forget()
	return s
}

// addHost enrolls a machine with the label tier, and lets the cluster settle.
func (s *shop) addHost(env, name, tier string) *machine {
	s.t.Helper()
	m := s.enroll(env, name, model.Labels{"tier": tier})
	s.settle()
	return m
}

// addBalancer adds the host lb1 to Prod. Its file is "L1" followed by the hosts that match a selector.
func (s *shop) addBalancer(selector string) *machine {
	s.t.Helper()
	s.do(site(
		createApplication(application("lb")), setTemplate("lb", balancerTemplate("L1")),
		createRole("lb", "label.tier:lb", "lb"), listHosts(selector),
	))

	m := s.addHost("Prod", "lb1", "lb")
	s.forget()
	return m
}

func balancerTemplate(name string) string { return name + "<#list peers as peer> ${peer.name}</#list>" }

func listHosts(selector string) request {
	return putSetting(org, object{"key": "peers", "hosts": selector})
}

// addUser creates a user in a group of the organization.
func (s *shop) addUser(name, group string) {
	s.t.Helper()
	s.write("POST", "/users/", object{"username": name, "password": password})
	s.write("PUT", org+"/groups/"+group, object{"users": []object{{"username": name}}})
}

// failCanary sets v to bad in Prod, and returns the rollout, which has stopped at p1.
func (s *shop) failCanary() string {
	s.t.Helper()
	id := s.do(set(prod, "v", bad).with("canary=p1"))
	s.expectState(id, model.RolloutStopped)
	s.expectFile("web", "T1 bad w1", s.p1)
	s.forget()
	return id
}

// pauseAfter starts a rollout with a canary, and pauses it once the canary has run its change.
func (s *shop) pauseAfter(canary *machine, r request) string {
	s.t.Helper()
	id := s.start(r.with("batch=1&canary=" + canary.name))
	s.lead()
	s.work(canary)
	s.do(control(id, "pause"))
	s.expectState(id, model.RolloutPaused)
	return id
}

// hold starts a rollout, and pauses it before any host has had its turn.
func (s *shop) hold(r request) string {
	s.t.Helper()
	id := s.start(r.with("batch=1"))
	s.do(control(id, "pause"))
	return id
}

func (s *shop) closeWindow() { s.do(setWindows(nightWindow)) }

func (s *shop) openWindow() {
	s.advance(12 * time.Hour)
	s.settle()
}

func (s *shop) reconnect(m *machine) {
	s.setOffline(m, false)
	s.settle()
}

// forget clears the record of what the machines have done so far.
func (s *shop) forget() {
	s.timeline = nil
	for _, m := range s.machines {
		m.events = nil
		m.orders = 0
	}
}

// expectFile checks the file of an application on machines. want is "" if the file must not exist.
func (s *shop) expectFile(app, want string, machines ...*machine) {
	s.t.Helper()
	for _, m := range machines {
		if got := m.files[fileOf(app)]; got != want {
			s.t.Fatalf("the file of %s on %s is %q, want %q; it ran %q", app, m.name, got, want, m.events)
		}
	}
}

// expectEvents checks everything that a machine has done since the last call of forget.
func (s *shop) expectEvents(m *machine, want ...string) {
	s.t.Helper()
	if !slices.Equal(m.events, want) {
		s.t.Fatalf("%s ran %q, want %q", m.name, m.events, want)
	}
}

// expectUntouched checks that machines have done nothing since the last call of forget.
func (s *shop) expectUntouched(machines ...*machine) {
	s.t.Helper()
	for _, m := range machines {
		s.expectEvents(m)
	}
}

// expectNever checks that nothing that machines have done since the last call of forget mentions a word.
func (s *shop) expectNever(word string, machines ...*machine) {
	s.t.Helper()
	for _, m := range machines {
		if strings.Contains(strings.Join(m.events, "\n"), word) {
			s.t.Fatalf("%s ran %q, want nothing with %q", m.name, m.events, word)
		}
	}
}

func (s *shop) expectState(id string, want model.RolloutState) {
	s.t.Helper()
	if got := s.rollout(id); got.State != want {
		s.t.Fatalf("the rollout is %+v, want %s; its hosts are %+v", got, want, s.rolloutHosts(id))
	}
}

// expectConflict checks that a request is refused with status 409 and a message that contains a string.
func (s *shop) expectConflict(r request, message string) {
	s.t.Helper()
	if got := s.try(r); got.status != http.StatusConflict || !strings.Contains(got.message(), message) {
		s.t.Fatalf("%s %s: got %d %.300s, want 409 with %q", r.method, r.path, got.status, got.body, message)
	}
}

// expectSetting checks the value of a setting in the latest state.
func (s *shop) expectSetting(owner, key, want string) {
	s.t.Helper()
	if got := get[struct{ Value string }](s.cluster, owner+"/settings/"+key).Value; got != want {
		s.t.Fatalf("the setting %s of %s is %q, want %q", key, owner, got, want)
	}
}

// setSecret returns the request that stores a secret setting.
func setSecret(owner, key, value string) request {
	return putSetting(owner, object{"key": key, "value": value, "schema": object{"type": "string", "secret": true}})
}

// installation returns the path of an application on a host.
func installation(m *machine, app string) string { return m.path() + "/applications/" + app }
