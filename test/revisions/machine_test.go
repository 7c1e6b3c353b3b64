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
	bad  = "bad"  // the handler that reloads the application fails
	sick = "sick" // the health check fails

	interrupted = "interrupted" // the agent is killed while it runs the handler with this name
)

// machine is a simulated machine with its agent. The host and the agent have the machine's name.
type machine struct {
	name      string
	env       string
	hostID    string
	isOffline bool
	// waitsForRole is set if the oracle has last seen a change of the host wait for a role.
	waitsForRole bool

	files    map[string]string // contents by path
	handMade map[string]string // contents of the files that Muster did not write, by path
	packages map[string]bool
	commands map[string]string // attributes by resource
	due      map[string]bool   // handlers that were notified and have not succeeded yet
	drifted  map[string]bool   // paths of the files whose last alert has reported drift
	// handled has, by application, its file at the time when its _install handler or the handler on-v last succeeded. An
	// application has no entry until the former has.
	handled    map[string]string
	alerts     uint64
	unwritable string // path of a file that can't be written, or ""
	hasFailed  bool   // an order or a check has failed, and the machine has not recovered

	schema     string       // the variable SCHEMA of the command migrate, as it was last applied
	migratedIn map[int]bool // the orders in which migrate has succeeded, by the value of orders
	interrupts bool         // the agent is killed while it runs the command migrate

	orders int      // number of orders that it has received
	events []string // what the orders did, such as "write /etc/web T1 v1 w1" or "run reload-web"
	failed []step   // the steps of the last order that failed or were skipped

	concurrency int // how many hosts may work at the same time, according to its last order
}

// clone returns a separate machine in the same state, without its events.
func (m *machine) clone() *machine {
	copied := *m
	copied.files = maps.Clone(m.files)
	copied.handMade = maps.Clone(m.handMade)
	copied.packages = maps.Clone(m.packages)
	copied.commands = maps.Clone(m.commands)
	copied.handled = maps.Clone(m.handled)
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
	m := &machine{name: name, env: env, files: map[string]string{}, packages: map[string]bool{}, due: map[string]bool{}}
	m.commands = map[string]string{}
	m.drifted = map[string]bool{}
	m.handled = map[string]string{}
	m.migratedIn = map[int]bool{}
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

// run runs the steps of an order. Like the real agent, it skips all steps after one that fails.
func (m *machine) run(steps []step) (outcomes []agents.StepOutcome) {
	m.orders++
	m.failed = nil
	for i, s := range steps {
		if len(m.failed) > 0 {
			m.failed = append(m.failed, s)
			outcomes = append(outcomes, agents.StepOutcome{Step: i, Skipped: true})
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
		for _, handler := range s.Notifies {
			m.due[handler] = m.due[handler] || changed
		}

		outcomes = append(outcomes, agents.StepOutcome{Step: i, OK: true, Changed: changed})
	}

	m.hasFailed = m.hasFailed && (len(m.failed) > 0 || m.has(bad) || m.has(sick))
	return outcomes
}

func (m *machine) runStep(s step) error {
	switch {
	case s.Fail != "":
		return errors.New(s.Fail)
	case s.isObserved:
	case s.Verb == "apply" && s.Resource == m.unwritable:
		return errors.New("a directory is in its place")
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

// runHandler runs a command or a script. Either fails if it is bad, and a script also if it is missing. The command
// reload-APP fails if the application's file is bad.
func (m *machine) runHandler(s step) error {
	if s.IfNotified && !m.due[s.Handles] {
		return nil
	}

	name, _, _ := strings.Cut(s.Resource, "#")
	m.events = append(m.events, "run "+name)
	if name == interrupted {
		return errKilled
	}

	if strings.Contains(name+m.commands[s.Resource], bad) {
		return fmt.Errorf("%s failed", name)
	}

	input := name
	if app, ok := strings.CutPrefix(name, "reload-"); ok {
		input = fileOf(app)
	}

	content, exists := m.files[input]
	if strings.Contains(content, bad) || (!exists && strings.HasPrefix(name, "/")) {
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
