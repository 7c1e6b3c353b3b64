// Package health decides whether a machine's services work. Every change ends with its one rule: whatever the change
// has started, restarted or reloaded must stay up, and must pass its health check. See DESIGN.md.
package health

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/internal/sleep"
)

const (
	// MinUptime is how long a service must run after a start or a reload. It is also Nomad's min_healthy_time.
	MinUptime = 10 * time.Second
	// minUptimeAfterCrash applies instead if the service manager has had to restart the service.
	minUptimeAfterCrash = 30 * time.Second
	// maxExits is how often a service may exit while others are starting too, because it may need one of them.
	maxExits = 4
	// defaultTimeout is the time to start for a unit that no application declares.
	defaultTimeout = 5 * time.Minute
	checkTimeout   = 30 * time.Second
	pollInterval   = time.Second
)

// Manager is a machine's service manager.
type Manager interface {
	// Units returns the units with some names. A name with * selects the matching units, if the manager can list them.
	Units(ctx context.Context, names []string) ([]Unit, error)
	// Log returns the last lines that a unit has printed after a time.
	Log(ctx context.Context, unit string, since time.Time) []string
	// Errors returns the first lines that one run of a unit has logged as errors after a time.
	Errors(ctx context.Context, invocation string, since time.Time) []string
	// HasOnlyExited reports whether a unit is known to have exited after a time, although nobody has asked the manager
	// to stop, restart or reload it.
	HasOnlyExited(ctx context.Context, unit string, since time.Time) bool
}

// Declarer is a resource type whose resources run services.
type Declarer interface {
	// Services returns the services of a resource by the primary names of their units. want is the desired state, and
	// may be nil.
	Services(ctx context.Context, id string, want json.RawMessage) Services
}

// Services holds what is expected of units, by their primary names.
type Services map[string]Service

// Service is what is expected of a unit. The zero value suits a unit that no application declares.
type Service struct {
	MustRun bool
	// IsExempt is set for a unit that is meant to be stopped, or that is no longer managed.
	IsExempt bool
	// Check is the health check, or nil. Its error has the output.
	Check func(ctx context.Context) error
	// Timeout is how long the unit may take to start and to pass Check.
	Timeout time.Duration
	// Log replaces Manager.Log, unless it is nil.
	Log func(ctx context.Context, since time.Time) []string
}

// Problem says why a unit doesn't work.
type Problem struct {
	Unit   string
	Reason string // such as "keeps restarting"; it quotes no program
	Output string // the end of the unit's log, and the output of its check; it may contain secrets

	isStarting bool
}

// IsStarting reports whether the unit may still be working on its start, such as on a migration.
func (p Problem) IsStarting() bool { return p.isStarting }

// Wait watches all services together until each has either stayed up and passed its check, or has a problem. It returns
// the problems by the names of their units, or an error if ctx ends or the service manager doesn't respond.
func (m *Monitor) Wait(ctx context.Context, services Services) ([]Problem, error) {
	return m.wait(ctx, services, observation{monitor: m, mustStayUp: true, mayExit: len(services) > 1})
}

// WaitUntilReady is like Wait, but is satisfied as soon as the services run and pass their checks. hasPeers says that
// other services are starting too.
func (m *Monitor) WaitUntilReady(ctx context.Context, services Services, hasPeers bool) ([]Problem, error) {
	return m.wait(ctx, services, observation{monitor: m, mayExit: hasPeers})
}

func (m *Monitor) wait(ctx context.Context, services Services, rule observation) ([]Problem, error) {
	names := slices.Sorted(maps.Keys(services))
	watched := map[string]*observation{}
	for {
		units, err := m.manager.Units(ctx, names)
		if err != nil {
			return nil, err
		}

		isSettled := true
		for _, u := range units {
			if watched[u.Name] == nil {
				watched[u.Name] = rule.begin(services[u.Name], u)
			}

			isFinal := watched[u.Name].judge(ctx, u)
			isSettled = isSettled && isFinal
		}

		if isSettled {
			return m.listProblems(ctx, units, watched), ctx.Err()
		}

		if !sleep.For(ctx, pollInterval) {
			return nil, ctx.Err()
		}
	}
}

// listProblems returns the problems of the watched units, with their logs.
func (m *Monitor) listProblems(ctx context.Context, units []Unit, watched map[string]*observation) (all []Problem) {
	for _, u := range units {
		o := watched[u.Name]
		if o.problem == "" {
			continue
		}

		var lines []string
		if o.Log != nil {
			lines = o.Log(ctx, o.logStart)
		} else {
			lines = m.manager.Log(ctx, u.Name, o.logStart)
		}

		if len(lines) > 0 {
			lines = slices.Insert(lines, 0, "the end of the log of "+u.Name+":")
		}

		// Summaries show only the last line, and the cause may be in the log or in the check's output.
		output := strings.Join(lines, "\n")
		if o.checkErr != nil {
			output = strings.TrimPrefix(output+" | "+o.checkErr.Error(), " | ")
		}

		all = append(all, Problem{Unit: u.Name, Reason: o.problem, Output: output, isStarting: o.isStarting})
	}

	return all
}

// observation is what a wait has seen of one unit.
type observation struct {
	Service
	monitor             *Monitor
	mustStayUp, mayExit bool

	start      time.Time // of the wait
	logStart   time.Time // earlier lines of the log are from before the change
	firstExits int       // before the wait, when a later step of the change may still have been missing
	run        int64     // Unit.Started of the run that was last seen up
	upSince    time.Time // zero while it is down
	hasPassed  bool      // its check has passed in this run
	checkErr   error
	problem    string // it is final
	isStarting bool   // the problem is that the unit has not finished starting
}

// begin returns a copy of o that observes a unit from now on.
func (o observation) begin(s Service, u Unit) *observation {
	o.Service = s
	o.Timeout = cmp.Or(s.Timeout, defaultTimeout)
	o.start = time.Now()
	o.firstExits = u.exits()

	// If the unit has crashed already, the cause is in an earlier run.
	o.logStart = o.start.Add(-u.Uptime - pollInterval)
	if o.firstExits > 0 {
		o.logStart = o.logStart.Add(-MinUptime)
	}

	return &o
}

// judge takes another look at the unit, and reports whether it is pointless to wait any longer.
func (o *observation) judge(ctx context.Context, u Unit) (isFinal bool) {
	if o.problem != "" || o.IsExempt || u.isAgent {
		return true
	}

	// The job of a timer may take hours.
	if u.isScheduled() && u.isBusy() {
		return true
	}

	o.checkErr = nil
	if o.hasCrashedTooOften(u) {
		o.problem = keepsRestarting
		return true
	}

	// A condition may keep a service from starting, but a change must not take a service down that way.
	if u.isSkipped && o.MustRun && !u.IsJob() && o.monitor.WasRunning(u.Name) {
		o.problem = "has stopped, because a condition of its unit is no longer met"
		return true
	}

	if o.hasLostDaemon(u) {
		o.problem = "has no process anymore"
		return true
	}

	if problem := u.problem(o.MustRun); problem != "" || u.isBusy() {
		o.upSince = time.Time{}

		// The time that the unit's own step has waited for the start counts too.
		isLate := time.Since(o.start) > o.Timeout || (u.State == "activating" && u.Age > o.Timeout)

		// A unit in a crash loop is often starting, but must not be taken for one that is migrating its data.
		if u.Restarts > 0 {
			isLate = u.Age > o.Timeout
		}

		if !u.isBusy() || isLate {
			o.problem = cmp.Or(problem, "has not finished reloading or stopping")
			o.isStarting = u.isStarting()
		}

		return o.problem != ""
	}

	return o.hasStayedUp(u) && o.judgeCheck(ctx, u)
}

// hasLostDaemon reports whether a unit is still active although its daemon is gone, as the unit of an init script is.
// If the unit has a check, that decides, because the new version may need no daemon.
func (o *observation) hasLostDaemon(u Unit) bool {
	isExpected := (o.MustRun || u.startsAtBoot) && o.Check == nil
	return isExpected && u.hasExited() && o.monitor.hadProcess(u.Name)
}

func (o *observation) hasCrashedTooOften(u Unit) bool {
	allowed := 0
	patience := MinUptime // the delay before a restart may be long, and the service is down meanwhile
	if o.mayExit {
		allowed = maxExits
		patience = minUptimeAfterCrash
	}

	return u.exits()-o.firstExits > allowed || (u.awaitsRestart() && time.Since(o.start) > patience)
}

// hasStayedUp reports whether a unit without a problem has run for long enough. Only a process can crash, so a socket,
// a timer or a finished job needs no time.
func (o *observation) hasStayedUp(u Unit) bool {
	if o.upSince.IsZero() || u.Started != o.run {
		o.run = u.Started
		o.upSince = time.Now().Add(-u.Age)
		o.hasPassed = false
	}

	if !o.mustStayUp || !u.hasProcess() {
		return true
	}

	// Something other than the service manager may restart the unit again and again.
	if time.Since(o.start) > o.Timeout+2*minUptimeAfterCrash && time.Since(o.upSince) < MinUptime {
		o.problem = keepsRestarting
	}

	if time.Since(o.upSince) < MinUptime || !u.works() {
		return false
	}

	o.monitor.noteStable(u)
	return true
}

// judgeCheck is judge for a unit that only has to pass its health check.
func (o *observation) judgeCheck(ctx context.Context, u Unit) (isFinal bool) {
	if o.hasPassed {
		return true
	}

	isLastAttempt := time.Since(o.start) >= o.Timeout
	_, o.checkErr = o.monitor.check(ctx, o.Service, u)
	o.hasPassed = o.checkErr == nil
	if !o.hasPassed && isLastAttempt {
		o.problem = fmt.Sprintf("was not healthy within %.0f seconds", o.Timeout.Seconds())
	}

	return o.hasPassed || isLastAttempt
}
