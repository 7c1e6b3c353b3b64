package health

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/atomicfile"
)

const (
	// Interval is the time between two calls of Monitor.Probe for a resource.
	Interval = 30 * time.Second
	// maxFailures is how many probes in a row must fail. One crash fails at most two, because of crashPeriod.
	maxFailures = 3
	crashPeriod = 2 * Interval
)

// Monitor judges the services of a machine, after each change and between changes. It is safe for concurrent use, but
// there is only one change at a time.
type Monitor struct {
	manager Manager
	file    string

	mu       sync.Mutex
	record   record
	failures map[string]int   // probes that have failed in a row, by resource
	passed   map[string]int64 // Unit.Started of the last run that has passed its check, by unit
	stable   map[string]int64 // Unit.Started of the last run that has stayed up after a crash, by unit
}

// record is what a Monitor must still know after the agent or the machine has restarted.
type record struct {
	// Before has the units from before a change, and is nil once that change has been judged. It is never modified.
	Before map[string]Unit `json:"before"`
	Boot   string          `json:"boot"` // in which Before was read
	// Broken has the units that have failed a change, and passed none since. To a retry, they would otherwise look like
	// units that were broken all along.
	Broken map[string]breakage `json:"broken"`
	// Irreversible says, by owner, why the rest of a change that has stopped halfway must not be rolled back either.
	Irreversible map[string]string `json:"irreversible"`
	// Failing has the first output of the probes that keep failing, by resource.
	Failing map[string]string `json:"failing"`
}

type breakage struct {
	Owner      string `json:"owner"`
	WasRunning bool   `json:"wasRunning,omitempty"`
	HadProcess bool   `json:"hadProcess,omitempty"`
	ByReboot   bool   `json:"byReboot,omitempty"`
}

// Open returns a Monitor that keeps its record in a file. If the file is damaged, it returns both an error and a
// Monitor that works.
func Open(manager Manager, file string) (*Monitor, error) {
	m := &Monitor{
		manager: manager,
		file:    file,
		record: record{
			Broken:       map[string]breakage{},
			Irreversible: map[string]string{},
			Failing:      map[string]string{},
		},
		failures: map[string]int{},
		passed:   map[string]int64{},
		stable:   map[string]int64{},
	}

	return m, atomicfile.ReadJSON(file, &m.record)
}

// Save writes the record to disk. Call it after Begin, End and SetIrreversible, and when Probe reports a change.
func (m *Monitor) Save() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return atomicfile.WriteJSON(m.file, m.record)
}

// load returns a copy of the record, of which Irreversible and Failing must not be used.
func (m *Monitor) load() record {
	m.mu.Lock()
	defer m.mu.Unlock()

	r := m.record
	r.Broken = maps.Clone(r.Broken)
	return r
}

// listUnits returns the declared units, and all others that the service manager can list.
func (m *Monitor) listUnits(ctx context.Context, declared Services) ([]Unit, error) {
	return m.manager.Units(ctx, slices.AppendSeq([]string{"*.service", "*.socket", "*.mount"}, maps.Keys(declared)))
}

// HasBegun reports whether a change has yet to be judged.
func (m *Monitor) HasBegun() bool { return m.load().Before != nil }

// Begin notes the state of all units and runs their checks, before a change does anything that may affect one.
func (m *Monitor) Begin(ctx context.Context, declared Services) error {
	units, err := m.listUnits(ctx, declared)
	if err != nil {
		return err
	}

	// The checks run together, so that several slow ones delay the change only once.
	var checks sync.WaitGroup
	for i, u := range units {
		if service := declared[u.Name]; service.MustRun && service.Check != nil && u.works() {
			checks.Go(func() {
				_, failed := m.check(ctx, service, u)
				units[i].IsHealthy = failed == nil
			})
		}
	}

	checks.Wait()

	before := map[string]Unit{}
	for _, u := range units {
		before[u.Name] = u
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	m.record.Boot = sys.BootID()
	m.record.Before = before
	return nil
}

// Bystanders returns the declared services that passed their checks before the change, apart from the judged ones. They
// may need something that the change has touched.
func (m *Monitor) Bystanders(declared, judged Services) Services {
	bystanders := Services{}
	for name, u := range m.load().Before {
		if _, isJudged := judged[name]; u.IsHealthy && !isJudged && declared[name].MustRun {
			bystanders[name] = declared[name]
		}
	}

	return bystanders
}

// Worked reports whether a unit ran, or waited for its socket, before the change.
func (m *Monitor) Worked(unit string) bool {
	u := m.load().Before[unit]
	return u.works() || (u.State == "inactive" && u.HasTrigger)
}

// WasRunning reports whether a unit ran before the change, or before an earlier attempt that has broken it.
func (m *Monitor) WasRunning(unit string) bool {
	r := m.load()
	return r.Before[unit].works() || r.Broken[unit].WasRunning
}

// hadProcess is like WasRunning, but is false for a unit that was active without a process.
func (m *Monitor) hadProcess(unit string) bool {
	r := m.load()
	return r.Before[unit].hasProcess() || r.Broken[unit].HadProcess
}

// Touched returns the units that were started, restarted or reloaded since Begin, by whatever means. A unit that is not
// declared counts only if it worked before, and only with isPatch if it was just stopped or has crashed by itself.
func (m *Monitor) Touched(ctx context.Context, declared Services, isPatch bool) (Services, error) {
	touched := Services{}
	before := m.load().Before
	if before == nil {
		return touched, nil
	}

	now := time.Now()
	units, err := m.listUnits(ctx, declared)
	for _, u := range units {
		old := before[u.Name]
		service := declared[u.Name]
		wasUnsettled := old.State == "activating" || old.hasCrashedWithin(minUptimeAfterCrash)
		if u.Changed == old.Changed || wasUnsettled || service.IsExempt || old.IsFleeting {
			continue
		}

		mayRecycle := old.Uptime < MinUptime && u.exits() > old.Restarts // it has never been seen to stay up
		worked := old.works() && !mayRecycle
		isExpected := service.MustRun && !isPatch
		if isExpected || (worked && (isPatch || m.wasRestarted(ctx, old, u, now))) {
			touched[u.Name] = service
		}
	}

	return touched, err
}

// wasRestarted reports whether somebody has restarted or reloaded a unit whose state has changed from old to u.
// now is the time at which u was read.
func (m *Monitor) wasRestarted(ctx context.Context, old, u Unit, now time.Time) bool {
	// A script or a playbook may have stopped the unit on purpose.
	if (!u.isUp() || u.hasExited()) && u.Started == old.Started {
		return false
	}

	// The state is the same whether or not a requested restart came before the automatic ones.
	return u.exits() <= old.Restarts || !m.manager.HasOnlyExited(ctx, u.Name, now.Add(-u.elapsedSince(old)))
}

// LoggedErrors returns, by unit, the errors that the present runs of some services have logged since Begin. They may
// contain secrets.
func (m *Monitor) LoggedErrors(ctx context.Context, services Services) map[string][]string {
	logged := map[string][]string{}
	now := time.Now()
	units, _ := m.manager.Units(ctx, slices.Sorted(maps.Keys(services))) // Wait returns the error
	for _, u := range units {
		// A container, which has its own Log, sends all of its standard error with the priority of an error.
		if services[u.Name].Log != nil || u.Invocation == "" {
			continue
		}

		// The uptime would be too short, because the program can log before systemd has noted its start.
		period := u.elapsedSince(m.load().Before[u.Name])
		if lines := m.manager.Errors(ctx, u.Invocation, now.Add(-period)); len(lines) > 0 {
			logged[u.Name] = lines
		}
	}

	return logged
}

// BrokenBy returns the units that a change of one of the owners has left broken. An owner is what End has received.
func (m *Monitor) BrokenBy(owners map[string]bool) (units []string) {
	for name, b := range m.load().Broken {
		if owners[b.Owner] {
			units = append(units, name)
		}
	}

	return units
}

// Down returns the units of those services that must run, but have failed or stopped.
func (m *Monitor) Down(ctx context.Context, services Services) (down []string) {
	units, _ := m.manager.Units(ctx, slices.Sorted(maps.Keys(services))) // Wait returns the error
	for _, u := range units {
		if services[u.Name].MustRun && u.problem(true) != "" && !u.isBusy() {
			down = append(down, u.Name)
		}
	}

	return down
}

// End records the problems that a change has left among the judged services. The next change of the same owner, such as
// an application, has to judge them again.
func (m *Monitor) End(owner string, judged Services, problems []Problem) {
	m.mu.Lock()
	defer m.mu.Unlock()

	old := maps.Clone(m.record.Broken)
	for name := range judged {
		delete(m.record.Broken, name)
	}

	hasRebooted := m.record.Before != nil && m.record.Boot != sys.BootID()
	for _, p := range problems {
		m.record.Broken[p.Unit] = breakage{
			Owner:      owner,
			WasRunning: m.record.Before[p.Unit].works() || old[p.Unit].WasRunning,
			HadProcess: m.record.Before[p.Unit].hasProcess() || old[p.Unit].HadProcess,
			ByReboot:   hasRebooted || old[p.Unit].ByReboot,
		}
	}

	m.record.Before = nil
}

// IrreversibleReason returns what SetIrreversible has stored for one of the owners, or "".
func (m *Monitor) IrreversibleReason(owners map[string]bool) string {
	m.mu.Lock()
	defer m.mu.Unlock()

	for owner, reason := range m.record.Irreversible {
		if owners[owner] {
			return reason
		}
	}

	return ""
}

// SetIrreversible stores why the next change of some owners must not be rolled back. "" allows that again.
func (m *Monitor) SetIrreversible(owners map[string]bool, reason string) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for owner := range owners {
		m.record.Irreversible[owner] = reason
	}

	maps.DeleteFunc(m.record.Irreversible, func(_, reason string) bool { return reason == "" })
}

// StillBroken returns the units that an owner's change has broken and that don't run now, and whether a reboot has
// broken one of them.
func (m *Monitor) StillBroken(ctx context.Context, owner string) (names []string, byReboot bool) {
	names = slices.Sorted(slices.Values(m.BrokenBy(map[string]bool{owner: true})))
	units, _ := m.manager.Units(ctx, names) // after an error, all of them count
	for _, u := range units {
		if u.problem(false) == "" && !u.hasCrashedWithin(minUptimeAfterCrash) {
			names = slices.DeleteFunc(names, func(name string) bool { return name == u.Name })
		}
	}

	return names, slices.ContainsFunc(names, func(name string) bool { return m.load().Broken[name].ByReboot })
}

// Failure says why the services of a resource are unhealthy, or returns "". The text stays the same until they recover,
// even if the check's output varies.
func (m *Monitor) Failure(resource string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.record.Failing[resource]
}

// Probe looks for crashes of a resource's services and runs their checks. It reports whether Failure has changed.
func (m *Monitor) Probe(ctx context.Context, resource string, services Services) (hasChanged bool) {
	failure, isStarting, err := m.findFailure(ctx, services)
	if err != nil || ctx.Err() != nil { // the resource's drift check reports a service manager that doesn't respond
		return false
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	_, wasFailing := m.record.Failing[resource]
	if failure == "" {
		delete(m.failures, resource)
		delete(m.record.Failing, resource)
		return wasFailing
	}

	m.failures[resource]++
	if wasFailing || isStarting || m.failures[resource] < maxFailures {
		return false
	}

	m.record.Failing[resource] = failure
	return true
}

// findFailure describes the first unhealthy service, or returns "". A service that is down is ordinary drift, and
// is ignored here.
func (m *Monitor) findFailure(ctx context.Context, services Services) (failure string, isStarting bool, err error) {
	// An init script doesn't count crashes, so it is not worth running without a check.
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(services)), func(name string) bool {
		return !services[name].MustRun || (services[name].Check == nil && !strings.HasSuffix(name, ".service"))
	})

	units, err := m.manager.Units(ctx, names)
	for _, u := range units {
		switch service := services[u.Name]; {
		case u.hasCrashedWithin(crashPeriod) && !m.isStable(u):
			return u.Name + " " + keepsRestarting, false, nil
		case u.problem(true) == "":
			if isStarting, failed := m.check(ctx, service, u); failed != nil {
				return failed.Error(), isStarting, nil //nolint:nilerr // it is the result
			}
		}
	}

	return "", false, err
}

// noteStable records that a unit's present run has passed a wait, so that its earlier crashes no longer count.
func (m *Monitor) noteStable(u Unit) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stable[u.Name] = u.Started
}

func (m *Monitor) isStable(u Unit) bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	started, ok := m.stable[u.Name]
	return ok && started == u.Started && u.isUp()
}

// check runs the health check of a unit that has one, unless a condition keeps the unit from running. isStarting says
// that the unit has yet to pass for the first time, and still has time for that.
func (m *Monitor) check(ctx context.Context, s Service, u Unit) (isStarting bool, err error) {
	if s.Check == nil || u.isSkipped {
		return false, nil
	}

	limit := min(max(s.Timeout, MinUptime), checkTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("the health check took longer than %s", limit))
	defer cancel()
	err = s.Check(ctx)

	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil {
		m.passed[u.Name] = u.Started
	}

	return m.passed[u.Name] != u.Started && u.Uptime < s.Timeout, err
}
