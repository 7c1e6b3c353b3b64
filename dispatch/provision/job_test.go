package provision_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// fakeHypervisor adds steps, events, cleaning up and a list of objects to fakeDriver.
type fakeHypervisor struct {
	*fakeDriver
	events   chan drivers.Event
	findings []drivers.Finding
	prepare  func(ctx context.Context, c drivers.Call, s drivers.Spec) (drivers.Machine, error) // the zero Machine: go on
	cleanErr error
	objects  []drivers.Found
}

func (h *fakeHypervisor) Describe() drivers.Description {
	return drivers.Description{
		Connection:    "url",
		EnrollWithin:  15 * time.Minute,
		InstallWithin: 90 * time.Minute,
		StopWithin:    time.Minute,
	}
}

func (h *fakeHypervisor) Check(_ context.Context, c drivers.Call, _ drivers.Spec) (string, []drivers.Finding) {
	return "vm-" + c.Key, h.findings
}

func (h *fakeHypervisor) Create(ctx context.Context, c drivers.Call, s drivers.Spec) (drivers.Machine, error) {
	if c.Handle == "" {
		return drivers.Machine{}, drivers.Final(errors.New("the handle was not committed"))
	}

	if h.prepare != nil {
		if m, err := h.prepare(ctx, c, s); err != nil || m.State != "" {
			return m, err
		}
	}

	c.Report(drivers.StepStart, "")
	return h.fakeDriver.Create(ctx, c, s)
}

func (h *fakeHypervisor) Status(ctx context.Context, c drivers.Call) (drivers.Machine, error) {
	m, err := h.fakeDriver.Status(ctx, c)
	if m.State == drivers.Paused {
		m.Reason = "its disk is full"
	}

	return m, err
}

func (h *fakeHypervisor) CleanUp(context.Context, drivers.Call) (err error) {
	h.set(func() { err = h.cleanErr })
	return err
}

func (h *fakeHypervisor) Place(string) string { return "one" }

func (h *fakeHypervisor) Watch(ctx context.Context, _ drivers.Call) (<-chan drivers.Event, error) {
	out := make(chan drivers.Event)
	go func() {
		defer close(out)
		for {
			select {
			case e := <-h.events:
				if e.Key == "" { // the connection is lost
					return
				}

				out <- e
			case <-ctx.Done():
				return
			}
		}
	}()

	return out, nil
}

func (h *fakeHypervisor) Discover(context.Context, drivers.Call) (all []drivers.Found, err error) {
	h.set(func() {
		all = slices.Clone(h.objects)
		for key, s := range h.machines {
			all = append(all, drivers.Found{Kind: drivers.KindMachine, ID: key, Key: key, State: s})
		}
	})

	return all, nil
}

func (h *fakeHypervisor) Delete(context.Context, drivers.Call, drivers.Found) error {
	return h.begin("delete")
}

// onHypervisor runs a test with a leader, in simulated time.
func onHypervisor(t *testing.T, test func(w *fixture, h *fakeHypervisor)) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		h := &fakeHypervisor{fakeDriver: w.fake, events: make(chan drivers.Event)}
		w.serves = h
		_, stop := w.lead(&leader{})
		defer stop()
		test(w, h)
	})
}

func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// ready provisions the host until it is READY.
func (w *fixture) ready() string {
	id := w.provision()
	pass(time.Second)
	w.enroll(id)
	w.finish()
	pass(time.Second)
	return id
}

// addHost makes a new host the fixture's, and creates its platform if necessary.
func (w *fixture) addHost(name, platform string) {
	w.do(func(tx *state.Tx) error {
		if _, err := lookup.ByName[model.PlatformRow](tx, w.org, platform); err != nil {
			if _, err := orchestrate.CreatePlatform(tx, w.org, model.Platform{
				Name:   platform,
				Driver: model.Driver{ClassName: class},
			}); err != nil {
				return err
			}
		}

		h, err := orchestrate.CreateHost(tx, w.org, lookup.All[model.EnvironmentRow](tx, w.org)[0].ID,
			model.Host{Name: name, Platform: &platform})
		if err == nil {
			w.host = h.ID
		}

		return err
	})
}

func (w *fixture) addSetting(key, value string) {
	w.do(func(tx *state.Tx) error {
		_, err := orchestrate.CreateSetting(tx, lookup.OwnerOfOrganizationID(w.org),
			model.Setting{Key: key, Value: []byte(value)}, delivery.Trigger{})
		return err
	})
}

func (w *fixture) power(do model.MachineAction) {
	w.t.Helper()
	w.do(func(tx *state.Tx) error { return machines.Power(tx, w.org, w.host, do, w.driver) })
	pass(time.Second)
}

// timeline returns the steps with their results.
func (w *fixture) timeline() string {
	var steps []string
	if t, ok := state.Get[model.MachineTimeline](w.db.Local(), w.host); ok {
		for _, e := range t.Entries {
			steps = append(steps, e.Step+" "+string(e.Result))
		}
	}

	return strings.Join(steps, ", ")
}

// want checks the states of host and instance, and a part of the instance's strings.
func (w *fixture) want(host model.HostState, machine model.MachineState, part string) {
	w.t.Helper()
	if i := w.machine(); w.state() != host || i.State != machine || !strings.Contains(i.Waiting+i.Error+i.Reason, part) {
		w.t.Fatalf("got %s, %+v\nwant %s, %s, %q\ntimeline: %s", w.state(), i, host, machine, part, w.timeline())
	}
}

func TestLongCopyShowsProgressWithFewCommits(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		h.prepare = func(ctx context.Context, c drivers.Call, _ drivers.Spec) (drivers.Machine, error) {
			for second := range 300 {
				c.Report(drivers.StepImage, fmt.Sprintf("copying: %d", second))
				time.Sleep(time.Second)
			}

			return drivers.Machine{}, ctx.Err()
		}

		id := w.provision()
		before := w.db.Local().Index()
		pass(200 * time.Second)
		w.want(model.HostProvisioning, model.MachineStarting, "copying: 19")
		err := w.db.Update(w.t.Context(), func(tx *state.Tx) error {
			return machines.Provision(tx, w.org, w.host, w.driver)
		})
		if model.CodeOf(err) != model.Conflict || !strings.Contains(err.Error(), "at step image") {
			w.t.Errorf("a second request: %v", err)
		}

		pass(time.Hour) // waiting for the agent commits nothing
		if n := w.db.Local().Index() - before; n > 300/5+3 {
			w.t.Errorf("%d commits", n)
		}

		w.enroll(id)
		pass(time.Second)
		if got := w.timeline(); got != "check done, image done, start done, enroll done, clean up done" {
			w.t.Error(got)
		}
	})
}

func TestHungPlatformUsesOnlyItsOwnShare(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		var hanging atomic.Int32
		h.prepare = func(ctx context.Context, _ drivers.Call, s drivers.Spec) (drivers.Machine, error) {
			if s.Host != "other" {
				hanging.Add(1)
				<-ctx.Done()
			}

			return drivers.Machine{}, ctx.Err()
		}

		first := w.host
		for n := range 20 {
			w.provision()
			synctest.Wait()
			w.addHost(fmt.Sprint("h", n), "P")
		}

		w.addHost("other", "Q")
		w.ready()
		w.want(model.HostReady, model.MachineRunning, "")
		if n := hanging.Load(); n != 4 {
			w.t.Errorf("%d calls hang", n)
		}

		pass(2 * time.Minute)
		w.host = first
		w.want(model.HostProvisioning, model.MachineStarting, "did not answer within 2m0s")
	})
}

func TestStateFollowsThePlatformAlsoWhenEventsAreMissed(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		id := w.ready()
		h.set(func() { h.machines[id] = drivers.Paused })
		h.events <- drivers.Event{Key: id}
		pass(time.Second)
		w.want(model.HostReady, model.MachinePaused, "its disk is full")
		h.set(func() { h.machines[id] = drivers.Stopped })
		pass(5 * time.Minute)
		w.want(model.HostReady, model.MachineStopped, "")
		h.events <- drivers.Event{}
		h.set(func() { delete(h.machines, id) })
		pass(4 * time.Second)
		w.want(model.HostError, model.MachineError, "deleted on the platform")
		w.do(func(tx *state.Tx) error { return state.Put(tx, &model.Presence{AgentID: "agent-" + id}) })
		if w.ready() == id || h.count("destroy") != 0 {
			w.t.Errorf("the deleted machine was not replaced; %d were destroyed", h.count("destroy"))
		}

		w.want(model.HostReady, model.MachineRunning, "")
	})
}

func TestFailedCleanUpDisturbsNeitherHostNorPower(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		h.cleanErr = errors.New("the pool is busy")
		w.ready()
		if i := w.machine(); w.state() != model.HostReady || i.Error+i.Waiting != "" {
			w.t.Errorf("%s, %+v", w.state(), i)
		}

		h.set(func() { h.cleanErr = nil })
		w.power(model.ActionReboot)
		if got := w.timeline(); !strings.HasSuffix(got, "clean up canceled, clean up warning, reboot done, clean up done") {
			w.t.Error(got)
		}
	})
}

func TestPowerOffReplacesAnIgnoredShutdown(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, _ *fakeHypervisor) {
		w.ready()
		w.power(model.ActionStop)
		w.power(model.ActionOff)
		w.want(model.HostReady, model.MachineStopped, "")
	})
}

func TestCorrectedSettingResumesOnlyRecentPowerActions(t *testing.T) {
	t.Parallel()
	for after, want := range map[time.Duration]model.MachineState{
		time.Minute:   model.MachineStopped,
		2 * time.Hour: model.MachineRunning,
	} {
		onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
			w.ready()
			h.set(func() { h.err = drivers.Final(errors.New("password: it is wrong")) })
			w.power(model.ActionOff)
			h.set(func() { h.err = nil })
			pass(after)
			w.want(model.HostReady, model.MachineRunning, "password: it is wrong")
			w.addSetting("password", `"right"`)
			pass(time.Second)
			w.want(model.HostReady, want, "")
		})
	}
}

func TestTimeLimitNamesAddressesAndKeepsMachineAndConsole(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		id := w.provision()
		pass(time.Second)
		h.set(func() { h.err = drivers.Final(errors.New("no status")) })
		pass(89 * time.Minute)
		w.want(model.HostProvisioning, model.MachineStarting, "no status")
		h.set(func() { h.err = nil })
		pass(2 * time.Minute)
		w.want(model.HostError, model.MachineError, "has to reach amqps://192.0.2.9:5671")
		if work, _ := state.Get[model.MachineWork](w.db.Local(), id); work.Console != "Kernel panic\n" ||
			h.count("destroy") > 0 {
			w.t.Errorf("%+v", work)
		}

		w.addSetting("provision.timeout", `"3"`)
		w.provision()
		pass(4 * time.Minute)
		w.want(model.HostError, model.MachineError, "within 3m0s")
	})
}

func TestInstallerReportsReachTheJob(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		h.prepare = func(ctx context.Context, c drivers.Call, s drivers.Spec) (drivers.Machine, error) {
			m, err := h.fakeDriver.Create(ctx, c, s)
			if s.Installer != drivers.InstallerDone {
				m.State = drivers.Preparing
				m.Step = drivers.StepInstall
				m.Progress = "installing"
			}

			return m, err
		}

		id := w.provision()
		report := func(what, log string) {
			pass(time.Minute)
			w.want(model.HostProvisioning, model.MachineStarting, "installing")
			w.do(func(tx *state.Tx) error { return machines.RecordInstallerReport(tx, id, what, log) })
			synctest.Wait()
		}

		report("failed", strings.Repeat("<", 1<<20)) // grows sixfold as JSON
		w.want(model.HostError, model.MachineError, "the installer has failed")
		w.provision()
		report("done", "")
		w.want(model.HostProvisioning, model.MachineStarting, "is to enroll")
	})
}

func TestFailedCheckListsAllFindingsAndLeavesNothingToDestroy(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		h.findings = []drivers.Finding{
			{Setting: "pool", Problem: "full: empty it"},
			{Problem: "slow", Temporary: true},
		}

		w.provision()
		pass(time.Second)
		w.want(model.HostError, model.MachineError, "pool: full: empty it; slow")
		w.do(func(tx *state.Tx) error { return machines.Destroy(tx, w.org, w.host) })
		pass(time.Second)
		if got := w.timeline(); got != "check failed, destroy done, removed note" ||
			h.count("create")+h.count("destroy") > 0 {
			w.t.Errorf("%s; calls %v", got, h.calls)
		}
	})
}

func TestTimelineOutlivesItsHostFor30Days(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, _ *fakeHypervisor) {
		w.ready()
		w.do(func(tx *state.Tx) error {
			return errors.Join(machines.Destroy(tx, w.org, w.host), orchestrate.DeleteHost(tx, w.org, w.host))
		})
		for _, days := range []time.Duration{29, 2} {
			pass(days * 24 * time.Hour)
			_, _, err := machines.DeleteOldTimelines(w.t.Context(), w.db)
			if kept := strings.HasSuffix(w.timeline(), "removed note"); err != nil || kept != (days == 29) {
				w.t.Errorf("after %d more days: %q, %v", days, w.timeline(), err)
			}
		}
	})
}

func TestSecondMachineWithTheSameMachineIDIsWarned(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, _ *fakeHypervisor) {
		for _, name := range []string{"original", "clone"} {
			w.addHost(name, "P")
			w.ready()
			if strings.Contains(w.timeline(), "enroll warning") != (name == "clone") {
				w.t.Errorf("%s: %s", name, w.timeline())
			}
		}
	})
}

func TestOnlyOwnUnusedObjectsAreOrphans(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		us := drivers.Owner{Cluster: "here", Organization: w.org}
		p, _ := lookup.ByName[model.PlatformRow](w.db.Local(), w.org, "P")
		id := w.ready()
		for _, c := range []struct {
			found           drivers.Found
			deletes, adopts bool
		}{
			{drivers.Found{ID: "orphan", Kind: drivers.KindMachine, Owner: us}, true, true},
			{drivers.Found{ID: "of a host", Kind: drivers.KindMachine, Owner: us, Key: id}, false, false},
			{drivers.Found{ID: "of a person", Kind: drivers.KindMachine}, false, false},
			{drivers.Found{
				ID:    "of a neighbor",
				Kind:  drivers.KindMachine,
				Owner: drivers.Owner{Cluster: "here", Organization: "B"},
			}, false, false},
			{drivers.Found{
				ID:    "of the backup's cluster",
				Kind:  drivers.KindMachine,
				Owner: drivers.Owner{Cluster: "there", Organization: w.org},
			}, false, true},
			{drivers.Found{ID: "unused image", Kind: drivers.KindImage, Owner: us}, true, false},
			{drivers.Found{ID: "used image", Kind: drivers.KindImage, Owner: us, Overlays: 1}, false, false},
		} {
			h.set(func() { h.objects = []drivers.Found{c.found} })
			deleteErr := w.queries().DeleteOrphan(w.t.Context(), w.db.Local(), p, c.found.ID, false)
			if calls := h.count("delete"); (w.queries().DeleteOrphan(w.t.Context(), w.db.Local(), p, c.found.ID, true) == nil) !=
				c.deletes || h.count("delete") != calls {
				w.t.Errorf("%s: the dry run differs, or deletes", c.found.ID)
			}

			_, adoptErr := w.queries().Orphan(w.t.Context(), w.db.Local(), p, w.host, c.found.ID)
			if (deleteErr == nil) != c.deletes || (adoptErr == nil) != c.adopts {
				w.t.Errorf("%s: delete: %v; adopt: %v", c.found.ID, deleteErr, adoptErr)
			}
		}
	})
}

func TestOnlyPlatformsWithoutConnectionAreSimulated(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		w.ready()
		q := w.queries()
		q.Drivers.Any = newFakeDriver()
		i, _ := state.Get[model.MachineRow](w.db.Local(), w.host)
		without, _, _ := q.CallFor(w.db.Local(), i)
		w.addSetting("url", `"qemu:///system"`)
		with, _, _ := q.CallFor(w.db.Local(), i)
		if without != q.Drivers.Any || with != drivers.Driver(h) {
			w.t.Errorf("without the setting %T, with it %T", without, with)
		}
	})
}

func TestMachinePausedBeforeItsEnrollmentIsResumed(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		id := w.provision()
		pass(time.Second)
		for range 2 {
			h.set(func() { h.machines[id] = drivers.Paused })
			pass(time.Minute)
			w.want(model.HostProvisioning, model.MachineStarting, "its disk is full (muster machine resume HOST)")
			w.power(model.ActionResume)
			pass(time.Minute)
			w.want(model.HostProvisioning, model.MachineStarting, "its agent is to enroll")
		}

		w.enroll(id)
		w.finish()
		pass(time.Second)
		w.want(model.HostReady, model.MachineRunning, "")
	})
}

func TestRepeatedDestructionStillDeletesTheHost(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		w.ready()
		destroy := func(tx *state.Tx) error { return machines.Destroy(tx, w.org, w.host) }
		h.set(func() { h.err = errors.New("it is busy") })
		w.do(destroy)
		w.do(func(tx *state.Tx) error { return orchestrate.DeleteHost(tx, w.org, w.host) })
		pass(time.Second)

		w.do(destroy)
		h.set(func() { h.err = nil })
		pass(time.Minute)
		if _, remains := state.Get[model.HostRow](w.db.Local(), w.host); remains || len(h.machines) > 0 {
			w.t.Errorf("the host remains: %t, and the machines are %v", remains, h.machines)
		}
	})
}

func TestPlatformLeavesTheMachineOfAnObservedHostAlone(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		id := w.ready()
		h.set(func() { h.err = drivers.Final(errors.New("it is protected")) })
		w.do(func(tx *state.Tx) error { return machines.Destroy(tx, w.org, w.host) })
		pass(time.Minute)
		w.do(func(tx *state.Tx) error { return agents.SetMode(tx, w.host, model.ModeObserved) })

		tx := state.DryRun(w.db.Local(), "")
		for name, err := range map[string]error{
			"retry":   coretest.Err(machines.RetryMachine(tx, w.org, id)),
			"image":   machines.CreateImage(tx, w.org, w.host, model.Image{}, w.driver),
			"destroy": machines.Destroy(tx, w.org, w.host),
		} {
			if err == nil || !strings.Contains(err.Error(), "is observed") {
				w.t.Errorf("%s: %v", name, err)
			}
		}
	})
}

func TestHostKeepsItsMachineAndAgentUntilThePlatformDestroysIt(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		id := w.ready()
		destroy := func(tx *state.Tx) error { return machines.Destroy(tx, w.org, w.host) }
		h.set(func() { h.err = drivers.Final(errors.New("it is protected")) })
		w.do(func(tx *state.Tx) error { return errors.Join(destroy(tx), orchestrate.DeleteHost(tx, w.org, w.host)) })
		pass(time.Minute)
		w.want(model.HostReady, model.MachineRunning, "it is protected")
		if !state.Any[model.Agent](w.db.Local(), model.AgentOfHost(w.host)) {
			w.t.Error("the agent was revoked")
		}

		err := machines.Provision(state.DryRun(w.db.Local(), ""), w.org, w.host, w.driver)
		if model.CodeOf(err) != model.Conflict {
			w.t.Errorf("a second machine: %v", err)
		}

		// Neither a new setting nor a retry destroys the machine once someone has locked it.
		h.set(func() { h.err = nil })
		w.addSetting("any", `"value"`)
		pass(time.Minute)
		w.do(func(tx *state.Tx) error {
			return errors.Join(instances.LockMachine(tx, w.org, w.host, true), coretest.Err(machines.RetryMachine(tx, w.org, id)))
		})
		pass(time.Minute)
		w.want(model.HostReady, model.MachineRunning, "locked")

		w.do(func(tx *state.Tx) error {
			return errors.Join(instances.LockMachine(tx, w.org, w.host, false), destroy(tx))
		})
		pass(time.Minute)
		if len(h.machines) > 0 || w.state() != model.HostDefined {
			w.t.Errorf("the machines are %v, and the host is %s", h.machines, w.state())
		}
	})
}
