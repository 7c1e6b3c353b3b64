package revisions

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A value with one of these words breaks the machine that receives it.
const (
	bad   = "bad"   // the handler that reloads the application fails
	sick  = "sick"  // the health check fails
	crash = "crash" // like bad, but the machine rolls the order back

	interrupted = "interrupted" // the agent is killed while it runs the handler with this name
)

// obstacle makes a machine fail whatever values it receives.
type obstacle struct {
	unwritable    string // path of a file that can't be written, or ""
	undeletable   string // path of a file that can't be deleted, or ""
	brokenCommand string // name of a command that fails, or ""
}

// dataState is the state of what an application's _install handler creates, and its _uninstall handler drops.
type dataState string

const (
	dataIntact  dataState = "intact"
	dataLeaving dataState = "left over from a removal"
	dataDropped dataState = "dropped"
)

// machine is a simulated machine with its agent. The host and the agent have the machine's name.
type machine struct {
	obstacle

	name      string
	env       string
	hostID    string
	isOffline bool
	// waitsForRole is set if the oracle has last seen a change of the host wait for a role.
	waitsForRole bool

	files    map[string]string // contents by path
	handMade map[string]string // contents of the files that Muster did not write, by path
	packages map[string]bool
	commands map[string]string            // attributes by resource
	services map[string]string            // attributes by name
	loaded   map[string]map[string]string // by running service, the machine's files when it last started
	due      map[string]bool              // handlers and restarts that were notified and have not succeeded yet
	drifted  map[string]bool              // paths of the files whose last alert has reported drift
	// handled has, by application, its file at the time when its _install handler or the handler on-v last succeeded. An
	// application has no entry until the former has.
	handled map[string]string
	// data has no entry for an application whose _install handler has last run in an order that failed. A rollback doesn't
	// restore it.
	data      map[string]dataState
	alerts    uint64
	hasFailed bool // an order or a check has failed, and the machine has not recovered

	// crashed returns the application that doesn't work with a machine's files, or "". If it is nil, an application
	// crashes when it receives the word crash.
	crashed func(*machine) string

	schema     string       // the variable SCHEMA of the command migrate, as it was last applied
	migratedIn map[int]bool // the orders in which migrate has succeeded, by the value of orders
	interrupts bool         // the agent is killed while it runs the command migrate

	orders int      // number of orders that it has received
	events []string // what the orders did, such as "write /etc/web T1 v1 w1" or "run reload-web"
	failed []step   // the steps of the last order that failed, or were skipped or undone

	concurrency int // how many hosts may work at the same time, according to its last order
}

func newMachine(env, name string) *machine {
	return &machine{
		name:       name,
		env:        env,
		files:      map[string]string{},
		packages:   map[string]bool{},
		commands:   map[string]string{},
		services:   map[string]string{},
		loaded:     map[string]map[string]string{},
		due:        map[string]bool{},
		drifted:    map[string]bool{},
		handled:    map[string]string{},
		data:       map[string]dataState{},
		migratedIn: map[int]bool{},
	}
}

// clone returns a separate machine in the same state, without its events.
func (m *machine) clone() *machine {
	copied := *m
	copied.files = maps.Clone(m.files)
	copied.handMade = maps.Clone(m.handMade)
	copied.packages = maps.Clone(m.packages)
	copied.commands = maps.Clone(m.commands)
	copied.services = maps.Clone(m.services)
	copied.loaded = maps.Clone(m.loaded)
	copied.handled = maps.Clone(m.handled)
	copied.data = maps.Clone(m.data)
	copied.due = maps.Clone(m.due)
	copied.drifted = maps.Clone(m.drifted)
	copied.migratedIn = maps.Clone(m.migratedIn)
	copied.events = nil
	return &copied
}

func (m *machine) path() string { return org + "/environments/" + m.env + "/hosts/" + m.name }

// step is a task of an order, with the content of its file.
type step struct {
	model.Task
	content    string
	isObserved bool // the order tells the agent to change nothing
}

// enroll adds a machine whose enrollment token has the specified labels.
func (c *cluster) enroll(env, name string, labels model.Labels) *machine {
	c.t.Helper()
	return c.enrollWithFacts(env, name, labels, nil)
}

// enrollWithFacts is like enroll, for a machine that reports facts as it enrolls.
func (c *cluster) enrollWithFacts(env, name string, labels model.Labels, facts object) *machine {
	c.t.Helper()
	m := newMachine(env, name)
	envID := get[struct{ UUID string }](c, org+"/environments/"+env).UUID
	request := coretest.Enrollment(name, name, name)
	request.Facts = map[string]string{"ip.eth0": fmt.Sprintf("192.0.2.%d", 10+len(c.machines))}
	if facts != nil {
		request.Report = enrollment.ReportFacts(model.ToJSON(facts))
	}

	c.update(func(tx *state.Tx) error {
		token, err := enrollment.CreateEnrollToken(tx, envID, name, coretest.KeyOf(name), 1, time.Time{}, c.user)
		if err != nil {
			return err
		}

		if _, err := enrollment.SetTokenDefaults(tx, token.OrgID, name, labels, nil); err != nil {
			return err
		}

		return enrollment.SetTokenHosts(tx, token.OrgID, name, "", true)
	})

	c.update(func(tx *state.Tx) error {
		agent, err := enrollment.Enroll(tx, request)
		if err == nil {
			m.hostID = agent.HostID
		}

		return err
	})

	c.machines = append(c.machines, m)
	return m
}

// machine returns the machine with a name, or nil.
func (c *cluster) machine(name string) *machine {
	for _, m := range c.machines {
		if m.name == name {
			return m
		}
	}

	return nil
}

func (c *cluster) setOffline(m *machine, isOffline bool) {
	m.isOffline = isOffline
	c.update(func(tx *state.Tx) error {
		return agents.RecordPresence(tx, []agents.Transition{{AgentID: m.name, Up: !isOffline, Version: "1", Journal: "J"}})
	})
}

// tamper overwrites an application's file on a machine, and reports the drift.
func (c *cluster) tamper(m *machine, app, content string) {
	m.files[fileOf(app)] = content
	c.alert(m, app, false)
}

func (c *cluster) alert(m *machine, app string, isCompliant bool) {
	m.alerts++
	m.drifted[fileOf(app)] = !isCompliant
	observation := agents.Observation{
		Origin:    model.Origin{Application: app, Type: "files", Name: "conf"},
		Type:      "files",
		Resource:  fileOf(app),
		Sequence:  m.alerts,
		Compliant: isCompliant,
		Expected:  model.ToJSON(object{"content": "sha256:" + state.Digest(nil)}),
		Observed:  model.ToJSON(object{"content": "sha256:" + state.Digest([]byte(m.files[fileOf(app)]))}),
	}

	c.update(func(tx *state.Tx) error { return agents.RecordAlert(tx, m.name, observation, coretest.AlertLimits) })
}

// dispatch creates the next order of a machine if one may be sent, as the dispatcher does.
func (c *cluster) dispatch(m *machine) {
	view := c.db.Local()
	if agent, ok := state.Get[model.Agent](view, m.name); !ok || !agents.MaySend(view, agent) {
		return
	}

	c.update(func(tx *state.Tx) error {
		_, _, err := delivery.NextOrder(tx, m.hostID, model.NewID(), 1, 30*24*time.Hour)
		return err
	})

	c.afterAgent()
}

// openOrder returns the ID and the steps of the order that a machine has yet to run. The ID is "" if there is none.
func (c *cluster) openOrder(m *machine) (id string, steps []step) {
	view := c.db.Local()
	order, ok := state.Find[model.Order](view, model.OpenOrderOf(m.hostID))
	if !ok {
		return "", nil
	}

	change, ok := agents.EditChange(state.DryRun(view, ""), order.ChangeID)
	if !ok {
		c.fatalf("the open order of %s has no change", m.name)
	}

	for _, task := range change.Tasks {
		content, ok := state.Content(view, order.OrgID, task.Content)
		if !ok && task.Content != "" {
			c.fatalf("the order of %s refers to missing content for %s", m.name, task.Resource)
		}

		steps = append(steps, step{task, string(content), change.Mode() == model.ModeObserved})
	}

	return order.ID, steps
}

// work lets the agent of a machine run its open commands and one order.
func (c *cluster) work(m *machine) {
	if m.isOffline {
		return
	}

	c.runExecutions(m)
	c.dispatch(m)
	id, steps := c.openOrder(m)
	if id == "" {
		return
	}

	m.concurrency = c.concurrencyOf(id)
	before := len(m.events)
	outcomes := m.run(steps)
	for _, event := range m.events[before:] {
		c.timeline = append(c.timeline, m.name+": "+event)
	}

	// Like the real agent, report the drift that the order has ended before the result, which is judged by it.
	for i, s := range steps {
		if m.drifted[s.Resource] && s.Verb == "apply" && !s.isObserved && outcomes[i].OK {
			c.alert(m, s.Origin.Application, true)
		}
	}

	c.update(func(tx *state.Tx) error { return agents.RecordResult(tx, m.name, id, outcomes) })
	c.afterAgent()
}

// runExecutions runs the commands and health checks that wait for a machine. They fail if the machine is sick.
func (c *cluster) runExecutions(m *machine) {
	for _, e := range state.List[model.ExecutionRow](c.db.Local(), model.OpenExecutions) {
		if e.AgentID != m.name || agents.IsHalted(c.db.Local(), e) {
			continue
		}

		outcome := agents.ExecutionOutcome{AgentID: m.name, ID: e.ID}
		if m.has(sick) {
			m.hasFailed = true
			outcome.Failure = "exit status 1"
		}

		c.update(func(tx *state.Tx) error { return coretest.Err(agents.ClaimExecution(tx, m.name, e.ID, "claim")) })
		c.update(func(tx *state.Tx) error { return agents.RecordOutcomes(tx, []agents.ExecutionOutcome{outcome}, 1<<20) })
		m.events = append(m.events, "execute")
		c.afterAgent()
	}
}

// has reports whether a file of the machine contains a word.
func (m *machine) has(word string) bool {
	for _, content := range m.files {
		if strings.Contains(content, word) {
			return true
		}
	}

	return false
}

// run runs the steps of an order, and rolls them back if they crash an application.
func (m *machine) run(steps []step) []agents.StepOutcome {
	m.orders++
	before := m.clone()
	outcomes := m.runSteps(steps)
	crashed := m.findCrash(before, steps)
	m.updateData(steps, outcomes, crashed != "")
	if crashed != "" {
		m.rollBack(before, steps)
		return undoneOutcomes(steps, outcomes, crashed)
	}

	m.forgetCommands(steps[:len(steps)-len(m.failed)])
	m.hasFailed = m.hasFailed && (len(m.failed) > 0 || m.has(bad) || m.has(crash) || m.has(sick))
	return outcomes
}

// runSteps runs steps. Like the real agent, it skips all steps after one that fails.
func (m *machine) runSteps(steps []step) (outcomes []agents.StepOutcome) {
	m.failed = nil
	changedApps := map[string]bool{}
	for i, s := range steps {
		// The restart is due even if this step is skipped.
		stopsOutdated := s.Verb == "apply" && s.stopsService() && changedApps[s.Origin.Application]
		if stopsOutdated || slices.ContainsFunc(s.Restart, func(cause int) bool { return outcomes[cause].Changed }) {
			m.due[restartKey(s.Resource)] = true
		}

		if len(m.failed) > 0 {
			m.failed = append(m.failed, s)
			outcomes = append(outcomes, agents.StepOutcome{Step: i, Skipped: true})
			continue
		}

		if m.isAbandoned(s, steps) {
			outcomes = append(outcomes, agents.StepOutcome{Step: i, OK: true})
			continue
		}

		eventsBefore := len(m.events)
		if err := m.runStep(s); err != nil {
			m.hasFailed = true
			m.failed = append(m.failed, s)
			isKilled := errors.Is(err, errKilled)
			outcomes = append(outcomes, agents.StepOutcome{Step: i, Error: err.Error(), Interrupted: isKilled})
			continue
		}

		changed := len(m.events) > eventsBefore
		changedApps[s.Origin.Application] = changedApps[s.Origin.Application] || changed
		for _, handler := range s.Notifies {
			m.due[handler] = m.due[handler] || changed
		}

		outcomes = append(outcomes, agents.StepOutcome{Step: i, OK: true, Changed: changed})
	}

	return outcomes
}

// runs reports whether a step runs the command whose name is a prefix and the name of its application.
func (s step) runs(prefix string) bool {
	return s.Verb == "act" && s.Origin.Name == prefix+s.Origin.Application
}

// uninstalls reports whether a step is part of the removal of an application that never drops a file or a package.
func (s step) uninstalls() bool {
	return s.runs("uninstall-") || (s.Verb == "release" && s.Type != "commands")
}

// updateData records what an order has done to the data of its applications.
func (m *machine) updateData(steps []step, outcomes []agents.StepOutcome, isUndone bool) {
	for i, s := range steps {
		app := s.Origin.Application
		hasRun := outcomes[i].Changed
		switch {
		case s.runs("uninstall-") && hasRun:
			m.data[app] = dataDropped
		// The report of a rollback doesn't say which steps were skipped.
		case s.uninstalls() && m.data[app] == dataIntact && (isUndone || !outcomes[i].Skipped):
			m.data[app] = dataLeaving
		case s.runs("install-") && hasRun && (isUndone || len(m.failed) > 0):
			delete(m.data, app)
		case s.runs("install-") && hasRun:
			m.data[app] = dataIntact
		}
	}
}

// isAbandoned reports whether a step runs a command that the machine doesn't have, and that its order releases. The
// real agent ignores such a step.
func (m *machine) isAbandoned(s step, steps []step) bool {
	_, isStored := m.commands[s.Resource]
	releases := func(other step) bool { return other.Verb == "release" && other.Resource == s.Resource }
	return s.Type == "commands" && s.Verb == "act" && !isStored && slices.ContainsFunc(steps, releases)
}

// forgetCommands deletes the commands that some steps have released. They can still run until the end of that order.
func (m *machine) forgetCommands(succeeded []step) {
	isReleased := map[string]bool{}
	for _, s := range succeeded {
		if s.Type == "commands" && s.Verb != "act" {
			isReleased[s.Resource] = s.Verb != "apply"
		}
	}

	maps.DeleteFunc(m.commands, func(name, _ string) bool { return isReleased[name] })
}

// findCrash returns the application that the steps of an order have crashed, or "". Like the real agent, it
// ignores an application that didn't work before, and an order with a migration, since neither is rolled back.
func (m *machine) findCrash(before *machine, steps []step) string {
	if slices.ContainsFunc(steps, func(s step) bool { return s.Once }) {
		return ""
	}

	if m.crashed != nil && m.crashed(before) == "" {
		return m.crashed(m)
	}

	for _, s := range steps {
		if strings.Contains(m.files[s.Resource], crash) && !strings.Contains(before.files[s.Resource], crash) {
			return s.Origin.Application
		}
	}

	return ""
}

// rollBack returns a machine to its state before an order.
func (m *machine) rollBack(before *machine, steps []step) {
	m.files = before.files
	m.packages = before.packages
	m.commands = before.commands
	m.services = before.services
	m.loaded = before.loaded
	m.due = before.due
	m.handled = before.handled
	m.events = append(m.events, "roll back")
	m.failed = steps
	m.hasFailed = true
}

// undoneOutcomes returns the outcomes of an order that was rolled back. The last step of the crashed application
// carries the report. before has the outcomes up to the rollback.
func undoneOutcomes(steps []step, before []agents.StepOutcome, app string) (outcomes []agents.StepOutcome) {
	reporter := len(steps) - 1
	for i, s := range steps {
		outcomes = append(outcomes, agents.StepOutcome{Step: i, Undone: true})
		outcomes[i].Remarks.Ran = s.Verb == "act" && before[i].Changed
		if s.Origin.Application == app {
			reporter = i
		}
	}

	outcomes[reporter].Error = "undone: the service has failed; the old version is running again"
	outcomes[reporter].Remarks.UndoReport = true
	return outcomes
}

func (m *machine) runStep(s step) error {
	switch {
	case s.Fail != "":
		return errors.New(s.Fail)
	case s.isObserved:
	case s.Verb == "apply" && s.Resource == m.unwritable:
		return errors.New("a directory is in its place")
	case s.Verb == "release" && s.Resource == m.undeletable:
		return errors.New("the file is immutable")
	case s.Type == "services":
		m.updateService(s)
	case s.isMigration():
		return m.migrate(s)
	case s.Verb == "act":
		return m.runHandler(s)
	case s.Type == "files":
		m.updateFile(s)
	case s.Type == "packages":
		m.updatePackage(s)
	case s.Type == "commands" && s.Verb == "apply":
		m.commands[s.Resource] = string(s.Want)
	}

	return nil
}

var errKilled = errors.New("the agent was killed")

func (s step) isMigration() bool { return strings.HasPrefix(s.Resource, "migrate#") }

// schema returns the variable SCHEMA of a step that applies the command migrate.
func (s step) schema() string {
	var want struct{ Environment map[string]string }
	_ = json.Unmarshal(s.Want, &want) // a step that runs the command has no attributes
	return want.Environment["SCHEMA"]
}

// migrate stores or runs the command migrate, which fails if its schema is bad.
func (m *machine) migrate(s step) error {
	if s.Verb != "act" {
		m.schema = s.schema()
		return nil
	}

	m.events = append(m.events, "migrate "+m.schema)
	switch {
	case m.interrupts:
		return errKilled
	case strings.Contains(m.schema, bad):
		return errors.New("the migration failed")
	}

	m.migratedIn[m.orders] = true
	return nil
}

func (m *machine) updateFile(s step) {
	old, exists := m.files[s.Resource]
	switch {
	case s.Verb == "apply" && (!exists || old != s.content):
		m.files[s.Resource] = s.content
		m.events = append(m.events, "write "+s.Resource+" "+s.content)
	case s.Verb == "release" && exists:
		delete(m.files, s.Resource)
		delete(m.handled, s.Origin.Application)
		m.events = append(m.events, "delete "+s.Resource)
	}
}

func (m *machine) updatePackage(s step) {
	switch {
	case s.Verb == "apply" && !m.packages[s.Resource]:
		m.packages[s.Resource] = true
		m.events = append(m.events, "install "+s.Resource)
	case s.Verb == "release" && s.Purge:
		delete(m.packages, s.Resource)
		m.events = append(m.events, "purge "+s.Resource)
	case s.Verb == "release" && m.packages[s.Resource]:
		delete(m.packages, s.Resource)
		m.events = append(m.events, "remove "+s.Resource)
	}
}

func restartKey(service string) string { return "restart " + service }

// stopsService reports whether a step leaves its service stopped.
func (s step) stopsService() bool {
	return s.Verb == "release" || strings.Contains(string(s.Want), `"running":false`)
}

// updateService applies, releases or restarts a service.
func (m *machine) updateService(s step) {
	if s.Verb == "forget" || (s.IfNotified && !m.due[s.Handles]) {
		return
	}

	_, isRunning := m.loaded[s.Resource]
	switch {
	case !isRunning && (s.stopsService() || strings.HasPrefix(s.Action, "try-")):
	case s.stopsService():
		delete(m.loaded, s.Resource)
		m.events = append(m.events, "stop "+s.Resource)
	case !isRunning:
		m.loaded[s.Resource] = maps.Clone(m.files)
		m.events = append(m.events, "start "+s.Resource)
	case s.Verb == "act" || m.due[restartKey(s.Resource)]:
		m.loaded[s.Resource] = maps.Clone(m.files)
		m.events = append(m.events, "restart "+s.Resource)
	}

	switch s.Verb {
	case "act":
		delete(m.due, s.Handles)
		return
	case "apply":
		m.services[s.Resource] = string(s.Want)
	case "release":
		delete(m.services, s.Resource)
	}

	delete(m.due, restartKey(s.Resource))
}

// runHandler runs a command or a script. Either fails if it is bad, broken or missing. The command reload-APP also
// fails if the application's file is bad.
func (m *machine) runHandler(s step) error {
	if s.IfNotified && !m.due[s.Handles] {
		return nil
	}

	name, _, _ := strings.Cut(s.Resource, "#")
	if _, isStored := m.commands[s.Resource]; s.Type == "commands" && !isStored {
		return fmt.Errorf("the command %s was never applied", name)
	}

	m.events = append(m.events, "run "+name)
	if name == interrupted {
		return errKilled
	}

	if name == m.brokenCommand || strings.Contains(name+m.commands[s.Resource], bad) {
		return fmt.Errorf("%s failed", name)
	}

	input := name
	if app, ok := strings.CutPrefix(name, "reload-"); ok {
		input = fileOf(app)
	}

	content, exists := m.files[input]
	if breaksOrder(content) || (!exists && strings.HasPrefix(name, "/")) {
		return fmt.Errorf("%s failed", name)
	}

	app := s.Origin.Application
	if _, isInstalled := m.handled[app]; name == "install-"+app || (isInstalled && name == "on-v-"+app) {
		m.handled[app] = m.files[fileOf(app)]
	}

	delete(m.due, s.Handles)
	return nil
}

// machineReader answers the server's questions about machines.
type machineReader struct{ server *server }

func (r machineReader) ReadFile(_ context.Context, hostID, path string, _ int64) (api.FilePart, error) {
	i := slices.IndexFunc(r.server.current.machines, func(m *machine) bool { return m.hostID == hostID })
	m := r.server.current.machines[i]
	content := cmp.Or(m.handMade[path], m.files[path])
	return api.FilePart{Data: []byte(content), Size: int64(len(content)), End: true}, nil
}

func (machineReader) Sensor(context.Context, string, string, string) (json.RawMessage, error) {
	return nil, errors.ErrUnsupported
}

func (r machineReader) Preview(_ context.Context, hostID string, tasks []model.Task) ([]api.Prediction, error) {
	at := slices.IndexFunc(r.server.current.machines, func(m *machine) bool { return m.hostID == hostID })
	predictions := make([]api.Prediction, len(tasks))
	for i, task := range tasks {
		if task.Once {
			predictions[i].Effect = "unchanged" // an agent only stores such a command
		}

		if content, ok := r.server.current.machines[at].handMade[task.Resource]; ok {
			predictions[i] = api.Prediction{Effect: "unchanged", Digest: state.Digest([]byte(content)), Foreign: true}
		}
	}

	return predictions, nil
}
