package provision_test

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/dispatch/provision"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// fakeDriver keeps machines in memory and counts calls.
type fakeDriver struct {
	mu       sync.Mutex
	machines map[string]drivers.State
	made     map[string]int    // number of created machines by key
	tokens   map[string]string // by key
	calls    []string
	err      error         // returned by all calls
	boots    drivers.State // state of new machines; default: running
	enter    func(call string)
}

func newFakeDriver() *fakeDriver {
	return &fakeDriver{machines: map[string]drivers.State{}, made: map[string]int{}, tokens: map[string]string{}}
}

// begin records a call and returns its error.
func (c *fakeDriver) begin(call string) error {
	c.mu.Lock()
	c.calls = append(c.calls, call)
	err := c.err
	enter := c.enter
	c.mu.Unlock()
	if enter != nil {
		enter(call)
	}

	return err
}

func (c *fakeDriver) set(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

func (c *fakeDriver) count(call string) (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, o := range c.calls {
		if o == call {
			n++
		}
	}

	return n
}

func (c *fakeDriver) Describe() drivers.Description {
	return drivers.Description{Name: "Cloud", Text: "t", EnrollWithin: 10 * time.Minute, StopWithin: time.Minute}
}

func (c *fakeDriver) Create(_ context.Context, call drivers.Call, s drivers.Spec) (drivers.Machine, error) {
	c.set(func() {
		if _, there := c.machines[call.Key]; !there && c.err == nil {
			c.made[call.Key]++
			c.machines[call.Key] = drivers.Running
			if c.boots != "" {
				c.machines[call.Key] = c.boots
			}

			c.tokens[call.Key] = s.Token
		}
	})

	if err := c.begin("create"); err != nil {
		return drivers.Machine{}, err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.tokens[call.Key] != s.Token {
		return drivers.Machine{}, drivers.Final(errors.New("another token"))
	}

	return drivers.Machine{
		Handle:     "vm-" + call.Key,
		State:      c.machines[call.Key],
		Properties: map[string]string{"ip.eth0": "192.0.2.1", "size": text(call.Settings["size"])},
	}, nil
}

func text(raw []byte) string { return strings.Trim(string(raw), `"`) }

func (c *fakeDriver) Status(_ context.Context, call drivers.Call) (drivers.Machine, error) {
	if err := c.begin("status"); err != nil {
		return drivers.Machine{}, err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if s, ok := c.machines[call.Key]; ok {
		return drivers.Machine{Handle: "vm-" + call.Key, State: s}, nil
	}

	return drivers.Machine{State: drivers.Gone}, nil
}

func (c *fakeDriver) Destroy(_ context.Context, call drivers.Call) error {
	if err := c.begin("destroy"); err != nil {
		return err
	}

	c.set(func() { delete(c.machines, call.Key) })
	return nil
}

func (c *fakeDriver) Power(_ context.Context, call drivers.Call, a drivers.Action) error {
	if err := c.begin(string(a)); err != nil {
		return err
	}

	if a == drivers.Stop {
		return nil // the guest does not stop yet
	}

	c.set(func() {
		c.machines[call.Key] = map[drivers.Action]drivers.State{
			drivers.Pause: drivers.Paused,
			drivers.Off:   drivers.Stopped,
		}[a]

		if c.machines[call.Key] == "" {
			c.machines[call.Key] = drivers.Running
		}
	})

	return nil
}

const class = "example.Cloud"

// fixture is a host on a platform of the fake driver.
type fixture struct {
	t         *testing.T
	db        *statetest.DB
	fake      *fakeDriver
	serves    drivers.Driver // fake, or a driver around it
	org, host string
	console   atomic.Pointer[string]
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	w := &fixture{t: t, db: statetest.New(t, orchestrate.Tables()...), fake: newFakeDriver()}
	w.serves = w.fake
	w.do(func(tx *state.Tx) error {
		o, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "O"}, "", true)
		if err != nil {
			return err
		}

		w.org = o.ID
		if _, err := orchestrate.CreatePlatform(tx, o.ID,
			model.Platform{Name: "P", Driver: model.Driver{ClassName: class}}); err != nil {
			return err
		}

		if _, err := orchestrate.CreateApplication(tx, o.ID,
			model.Application{Name: "app", Packages: []model.Package{{Name: "p"}}}); err != nil {
			return err
		}

		name := "P"
		h, err := orchestrate.CreateHost(tx, o.ID, lookup.All[model.EnvironmentRow](tx, o.ID)[0].ID, model.Host{
			Name:         "h 1",
			Platform:     &name,
			Applications: []string{"app"},
			Settings:     []model.Setting{{Key: "size", Value: []byte(`"big"`)}},
		})

		w.host = h.ID
		return err
	})

	return w
}

func (w *fixture) do(fn func(tx *state.Tx) error) {
	w.t.Helper()
	if err := w.db.Update(context.Background(), fn); err != nil {
		w.t.Fatal(err)
	}
}

func (w *fixture) driver(c string) (machines.DriverInfo, bool) {
	_, isPhysical := w.serves.(drivers.Booter)
	return machines.DriverInfo{Name: "Cloud", Power: true, Physical: isPhysical}, c == class
}

func (w *fixture) provision() string {
	w.t.Helper()
	w.do(func(tx *state.Tx) error { return machines.Provision(tx, w.org, w.host, w.driver) })
	i, _ := state.Get[model.MachineRow](w.db.Local(), w.host)
	return i.ID
}

func (w *fixture) state() model.HostState { return document.HostState(w.db.Local(), w.host) }

func (w *fixture) machine() model.Machine {
	w.t.Helper()
	i, err := document.Machine(w.db.Local(), w.org, w.host)
	if err != nil {
		w.t.Fatal(err)
	}

	return i
}

// enroll enrolls the machine's agent with the token that the driver got.
func (w *fixture) enroll(instance string) {
	w.t.Helper()
	w.do(func(tx *state.Tx) error {
		_, err := enrollment.Enroll(tx, enrollment.Enrollment{
			TokenID:    w.fake.tokens[instance],
			AgentID:    "agent-" + instance,
			PublicKey:  make([]byte, 32),
			SealingKey: make([]byte, 32),
			Name:       "any",
			Facts:      map[string]string{"os": "debian", model.MachineIDProperty: "same"},
		})

		return err
	})
}

// finish completes the open changes of the host.
func (w *fixture) finish() {
	w.t.Helper()
	w.do(func(tx *state.Tx) error {
		for _, id := range state.Keys[model.Change](tx, model.OpenChangesOf(w.host)) {
			c, _ := agents.EditChange(tx, id)
			for i := range c.Tasks {
				c.Tasks[i].Outcome = model.OutcomeOK
			}

			c.Done = true
			if err := agents.PutChange(tx, c); err != nil {
				return err
			}
		}

		return nil
	})
}

// leader is the store of one term. Updates are fenced once the term is over.
type leader struct {
	*statetest.DB
	mu   sync.Mutex
	over bool
	// commits is called before each update.
	commits func()
}

func (l *leader) Update(ctx context.Context, fn func(tx *state.Tx) error) error {
	if l.commits != nil {
		l.commits()
	}

	l.mu.Lock()
	over := l.over
	l.mu.Unlock()
	if over {
		return state.ErrFenced
	}

	return l.DB.Update(ctx, fn)
}

func (w *fixture) queries() provision.DriverQueries {
	return provision.DriverQueries{
		Drivers:   drivers.Set{ByClass: map[string]drivers.Driver{class: w.serves}},
		ClusterID: func() string { return "here" },
		View:      w.db.View,
		Addresses: func() (string, []string) { return "http://192.0.2.9:8000", []string{"amqps://192.0.2.9:5671"} },
		MachineToken: func(r state.Reader, i *model.MachineRow) (string, error) {
			id, _, err := instances.MachineToken(r, i.OrgID, i.ID)
			return id, err
		},
	}
}

// lead starts a leader. kill ends its term like a crash, stop ends it in order.
func (w *fixture) lead(l *leader) (kill, stop func()) {
	l.DB = w.db
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	duty := provision.New(provision.Config{
		Epoch:         1,
		Term:          1,
		Store:         l,
		DriverQueries: w.queries(),
		Log:           slog.New(slog.DiscardHandler),
		ConsoleTail:   func(string) string { return *cmp.Or(w.console.Load(), new("Kernel panic\n")) },
	})

	go func() { done <- duty.Run(ctx) }()
	kill = func() {
		l.mu.Lock()
		l.over = true
		l.mu.Unlock()
		cancel()
	}

	return kill, func() {
		cancel()
		if err := <-done; err != nil && !errors.Is(err, state.ErrFenced) {
			w.t.Errorf("the duty ended with %v", err)
		}
	}
}

func TestProvision(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		_, stop := w.lead(&leader{})
		w.fake.boots = drivers.Starting
		id := w.provision()
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if i := w.machine(); w.state() != model.HostProvisioning || i.State != model.MachineStarting ||
			!strings.Contains(i.Waiting, "looked after") {
			t.Errorf("while it boots: %s, %+v", w.state(), i)
		}

		w.fake.set(func() { w.fake.machines[id] = drivers.Running })
		time.Sleep(3 * time.Second)
		synctest.Wait()
		i := w.machine()
		if !strings.Contains(i.Waiting, "is to enroll") || len(i.Properties) != 2 || i.Properties[1].Value != "big" {
			t.Errorf("when it runs: %+v", i)
		}

		w.enroll(id)
		if i := w.machine(); w.state() != model.HostProvisioning || i.State != model.MachineRunning ||
			i.Hostname != "h 1" || i.Waiting != "" {
			t.Errorf("while the applications are installed: %s, %+v", w.state(), i)
		}

		w.finish()
		if w.state() != model.HostReady {
			t.Errorf("in the end: %s", w.state())
		}

		w.do(func(tx *state.Tx) error { return machines.Power(tx, w.org, w.host, model.ActionStop, w.driver) })
		time.Sleep(30 * time.Second)
		synctest.Wait()
		if i := w.machine(); i.State != model.MachineRunning || i.Waiting == "" {
			t.Errorf("a machine that is stopping: %+v", i)
		}

		time.Sleep(time.Minute)
		synctest.Wait()
		if i := w.machine(); i.State != model.MachineRunning ||
			!strings.Contains(i.Error, "is RUNNING after 1m0s, not STOPPED") {
			t.Errorf("a machine that does not stop: %+v", i)
		}

		w.do(func(tx *state.Tx) error { return machines.Power(tx, w.org, w.host, model.ActionOff, w.driver) })
		synctest.Wait()
		if i := w.machine(); i.State != model.MachineStopped || i.Error != "" || w.fake.count("off") != 1 {
			t.Errorf("turned off: %+v", i)
		}

		w.do(func(tx *state.Tx) error { return machines.Destroy(tx, w.org, w.host) })
		synctest.Wait()
		if len(w.fake.machines) != 0 || len(machines.Machines(w.db.Local(), w.org)) != 0 ||
			w.state() != model.HostDefined {
			t.Errorf("destroyed: %v, %v, %s", w.fake.machines, machines.Machines(w.db.Local(), w.org), w.state())
		}

		stop()
	})
}

// TestNextLeaderContinuesCreation kills the leader at each point of a creation and checks that there is one
// machine in the end.
func TestNextLeaderContinuesCreation(t *testing.T) {
	t.Parallel()
	for _, when := range []string{
		"before the call is answered",
		"before the response is committed",
		"before the second response is committed",
	} {
		t.Run(when, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newFixture(t)
				first := &leader{}
				kill, stop := w.lead(first)
				once := sync.Once{}
				commits := 0
				switch when {
				case "before the call is answered":
					w.fake.enter = func(string) { once.Do(kill) }
				default:
					nth := map[string]int{"before the response is committed": 1, "before the second response is committed": 2}[when]
					w.fake.boots = drivers.Starting
					first.commits = func() {
						commits++
						if commits == nth {
							once.Do(kill)
						}
					}
				}

				id := w.provision()
				time.Sleep(5 * time.Second)
				synctest.Wait()
				stop()
				w.fake.set(func() { w.fake.machines[id] = drivers.Running })
				if w.state() != model.HostProvisioning {
					t.Errorf("without a leader: %s", w.state())
				}

				_, stop = w.lead(&leader{})
				time.Sleep(5 * time.Second)
				synctest.Wait()
				if w.fake.made[id] != 1 || len(w.fake.machines) != 1 {
					t.Errorf("%d machines were created, and %v exist", w.fake.made[id], w.fake.machines)
				}

				if i := w.machine(); !strings.Contains(i.Waiting, "is to enroll") {
					t.Errorf("the next leader reached %+v", i)
				}

				w.enroll(id)
				w.finish()
				if w.state() != model.HostReady {
					t.Errorf("in the end: %s", w.state())
				}

				stop()
			})
		})
	}
}

func TestFailures(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		_, stop := w.lead(&leader{})
		w.fake.err = errors.New("the cloud is\nfull")
		id := w.provision()
		time.Sleep(time.Second)
		synctest.Wait()
		if i := w.machine(); w.state() != model.HostProvisioning || i.Error != "the cloud is full" ||
			!strings.Contains(i.Waiting, "tried again at") {
			t.Errorf("after a temporary error: %s, %+v", w.state(), i)
		}

		time.Sleep(time.Hour)
		synctest.Wait()
		if n := w.fake.count("create"); n < 55 || n > 75 {
			t.Errorf("%d attempts in an hour", n)
		}

		w.fake.set(func() { w.fake.err = drivers.Final(errors.New("no such size")) })
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		n := w.fake.count("create")
		if i := w.machine(); w.state() != model.HostError || i.State != model.MachineError || i.Error != "no such size" {
			t.Errorf("after a final error: %s, %+v", w.state(), i)
		}

		time.Sleep(time.Hour)
		synctest.Wait()
		if w.fake.count("create") != n {
			t.Error("a final error was retried")
		}

		w.fake.set(func() { w.fake.err = nil })
		if again := w.provision(); again != id {
			t.Errorf("the retry created another instance: %s, %s", again, id)
		}

		synctest.Wait()
		if w.state() != model.HostProvisioning || w.machine().Error != "" {
			t.Errorf("after the retry: %s, %+v", w.state(), w.machine())
		}

		// The agent enrolls too late, and the host becomes ready by itself.
		time.Sleep(11 * time.Minute)
		synctest.Wait()
		if i := w.machine(); w.state() != model.HostError || !strings.Contains(i.Error, "has not enrolled within 10m0s") {
			t.Errorf("without its agent: %s, %+v", w.state(), i)
		}

		w.enroll(id)
		w.finish()
		if i := w.machine(); w.state() != model.HostReady || i.Error != "" || i.State != model.MachineRunning {
			t.Errorf("with its agent: %s, %+v", w.state(), i)
		}

		stop()
	})
}

// TestInstanceDeletedDuringCreation checks that the machine is destroyed once it has been created.
func TestInstanceDeletedDuringCreation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		_, stop := w.lead(&leader{})
		hold := make(chan struct{})
		w.fake.enter = func(call string) {
			if call == "create" {
				<-hold
			}
		}

		id := w.provision()
		synctest.Wait()
		w.do(func(tx *state.Tx) error { return machines.Destroy(tx, w.org, w.host) })
		synctest.Wait()
		if w.state() != model.HostDefined || w.fake.count("destroy") != 0 {
			t.Errorf("during the creation: %s, %v", w.state(), w.fake.calls)
		}

		close(hold)
		synctest.Wait()
		if len(w.fake.machines) != 0 || w.fake.made[id] != 1 || len(machines.Machines(w.db.Local(), w.org)) != 0 {
			t.Errorf("afterwards: %v, %v", w.fake.machines, w.fake.calls)
		}

		// The old machine's token is invalid, and a new machine can be created at once.
		w.do(func(tx *state.Tx) error {
			_, err := enrollment.Enroll(tx, enrollment.Enrollment{
				TokenID:   w.fake.tokens[id],
				AgentID:   "late",
				PublicKey: make([]byte, 32),
				Name:      "x",
			})
			if model.CodeOf(err) != model.NotFound {
				t.Errorf("the agent of a deleted machine enrolled: %v", err)
			}

			return nil
		})

		if w.provision() == id {
			t.Error("the next machine has the same id")
		}

		stop()
	})
}
