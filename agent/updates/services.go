package updates

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/sleep"
)

// The limits of the check after a turn.
const (
	// steadyTime is how long a service must have run after a start, because it may start and then exit.
	steadyTime = 5 * time.Second
	// steadyTimeAfterCrash applies instead if systemd has restarted the service by itself.
	steadyTimeAfterCrash = 30 * time.Second
	// maxCrashes is how often a service may exit during the check, for example while it waits for its database.
	maxCrashes    = 5
	settleTimeout = 5 * time.Minute
	settlePoll    = 500 * time.Millisecond
	maxNamedUnits = 10
)

// services remembers which services must work after a host's turn, which is one order that patches or reboots. It is
// safe for concurrent use.
type services struct {
	runner apt.Runner
	file   string // keeps record; "" for none

	mu     sync.Mutex
	record turnRecord
}

// turnRecord outlives the reboot in a turn. If the turn fails, it also outlives the turn: to the next one, a broken
// service would otherwise look like one that never ran.
type turnRecord struct {
	Order string `json:"order,omitempty"`
	Boot  string `json:"boot,omitempty"` // id of the boot in which the turn began
	// Units has the invocation of each unit that ran before the turn. It is "" for a unit left by an earlier turn.
	Units    map[string]string `json:"units,omitempty"`
	Broken   []string          `json:"broken,omitempty"`   // the units that failed the last check
	Rebooted bool              `json:"rebooted,omitempty"` // they broke in a turn with a reboot
}

// openServices reads the record that belongs to the file of a Machine.
func openServices(r apt.Runner, machineFile string) *services {
	s := &services{runner: r}
	if machineFile == "" {
		return s
	}

	s.file = strings.TrimSuffix(machineFile, ".json") + "-services.json"
	if data, err := os.ReadFile(s.file); err == nil && json.Unmarshal(data, &s.record) != nil {
		s.record = turnRecord{}
	}

	return s
}

// load returns the record, whose map and slice must not be modified.
func (s *services) load() turnRecord {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.record
}

func (s *services) store(record turnRecord) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.file != "" {
		if err := atomicfile.WriteJSON(s.file, record); err != nil {
			return fmt.Errorf("record the running services: %w", err)
		}
	}

	s.record = record
	return nil
}

func (s *services) hasBegun(order string) bool { return s.load().Order == order }

// begin records the units that work now, in addition to the ones that no turn has verified yet. agent is the agent's
// own unit, which obviously works whenever it checks.
func (s *services) begin(ctx context.Context, order, agent string) error {
	units, err := showUnits(ctx, s.runner, []string{"*.service", "*.socket", "*.mount"})
	if err != nil {
		return err
	}

	record := s.load()
	unverified := record.Units
	record.Order = order
	record.Boot = sys.BootID()
	record.Units = map[string]string{}
	for _, u := range units {
		isUp := u.state == "active" || u.state == "reloading"
		if isUp && !u.hasJustCrashed() && u.isWorthChecking() && u.name != agent {
			record.Units[u.name] = u.invocation
		}
	}

	for name := range unverified {
		record.Units[name] = ""
	}

	return s.store(record)
}

// verify waits until the recorded units have settled, and returns an error that names the broken ones. Only these stay
// in the record.
func (s *services) verify(ctx context.Context) error {
	record := s.load()
	problems, err := s.settle(ctx, record.Units)
	if err != nil {
		return err
	}

	next := turnRecord{Order: record.Order, Boot: record.Boot, Units: map[string]string{}}
	var descriptions []string
	for _, name := range slices.Sorted(maps.Keys(problems)) {
		next.Units[name] = ""
		next.Broken = append(next.Broken, name)
		next.Rebooted = record.Rebooted || record.Boot != sys.BootID()
		descriptions = append(descriptions, name+" "+problems[name])
	}

	if err := s.store(next); err != nil || len(problems) == 0 {
		return err
	}

	if more := len(descriptions) - maxNamedUnits; more > 0 {
		descriptions = append(descriptions[:maxNamedUnits], fmt.Sprintf("and %d more", more))
	}

	return fmt.Errorf("%s, but ran before the patch or reboot: see journalctl -u %s on the host, and repair the unit, "+
		"or give it up with systemctl disable and systemctl reset-failed", strings.Join(descriptions, ", "), next.Broken[0])
}

// settle watches units until each one has either run steadily or is out of order, and returns the problems by name.
// before has the invocations that need no watching, because the turn hasn't touched them.
func (s *services) settle(ctx context.Context, before map[string]string) (map[string]string, error) {
	deadline := time.Now().Add(settleTimeout)
	names := slices.Sorted(maps.Keys(before))
	watched := map[string]*observation{}
	for {
		units, err := showUnits(ctx, s.runner, names)
		if err != nil {
			return nil, err
		}

		problems := map[string]string{}
		isLate := time.Now().After(deadline)
		settled := true
		for _, u := range units {
			if watched[u.name] == nil {
				watched[u.name] = &observation{untouched: before[u.name], firstRestarts: u.restarts}
			}

			problem, isFinal := watched[u.name].judge(u, isLate)
			settled = settled && isFinal
			if problem != "" {
				problems[u.name] = problem
			}
		}

		if settled {
			return problems, nil
		}

		if !sleep.For(ctx, settlePoll) {
			return nil, ctx.Err()
		}
	}
}

// observation is what settle has seen of one unit.
type observation struct {
	untouched     string // the invocation from before the turn, or ""
	firstRestarts int
	invocation    string    // the last one that was active
	since         time.Time // when it was first seen
}

// judge returns the problem of a unit, or "". isFinal is false if waiting may change the verdict. isLate says that the
// time for waiting is over.
func (o *observation) judge(u unit, isLate bool) (problem string, isFinal bool) {
	crashes := u.restarts - o.firstRestarts
	if u.state != "active" {
		problem = u.problem()
		return problem, !u.isBusy() || isLate || (problem != "" && crashes >= maxCrashes)
	}

	if o.since.IsZero() || u.invocation != o.invocation {
		o.invocation = u.invocation
		o.since = time.Now()
	}

	required := steadyTime
	if u.restarts > 0 {
		required = steadyTimeAfterCrash
	}

	isUntouched := o.untouched != "" && u.invocation == o.untouched
	switch {
	case !u.isBusy() && (isUntouched || time.Since(o.since) >= required):
		return "", true
	case crashes >= maxCrashes || (isLate && crashes > 0):
		return "keeps restarting", true
	}

	return "", isLate
}

// stillBroken returns the units that failed the last check and don't work now, and whether a reboot broke them.
func (s *services) stillBroken(ctx context.Context) (names []string, byReboot bool) {
	record := s.load()
	units, err := showUnits(ctx, s.runner, record.Broken)
	if err != nil {
		return record.Broken, record.Rebooted
	}

	for _, u := range units {
		if u.problem() != "" || u.hasJustCrashed() {
			names = append(names, u.name)
		}
	}

	return names, record.Rebooted
}
