// Package coretest provides fixtures for testing the packages in core: a store without Raft, and helpers that
// create objects and simulate agents. It imports those packages, so only their external tests can use it.
package coretest

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// World is a store with the organization Demo and its environment Default.
type World struct {
	T   *testing.T
	DB  *statetest.DB
	Org string
	Env string
}

// New returns a World without hosts.
func New(t *testing.T) *World {
	t.Helper()
	w := &World{T: t, DB: statetest.New(t, orchestrate.Tables()...)}
	w.Do(func(tx *state.Tx) error {
		o, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "Demo"}, "", true)
		if err != nil {
			return err
		}

		e, err := lookup.ByName[model.EnvironmentRow](tx, o.ID, "Default")
		if err != nil {
			return err
		}

		w.Org = o.ID
		w.Env = e.ID
		return nil
	})

	return w
}

// Try runs a transaction and returns its error.
func (w *World) Try(fn func(tx *state.Tx) error) error {
	w.T.Helper()
	return w.DB.Update(w.T.Context(), fn)
}

// Do runs a transaction that must succeed.
func (w *World) Do(fn func(tx *state.Tx) error) {
	w.T.Helper()
	w.Must(w.Try(fn))
}

// Refused runs a transaction that must fail with a code and a message, and change nothing.
func (w *World) Refused(code model.Code, text string, fn func(tx *state.Tx) error) {
	w.T.Helper()
	before := w.DB.Local().Index()
	w.ExpectError(w.Try(fn), code, text)
	if after := w.DB.Local().Index(); after != before {
		w.T.Errorf("a refused request changed the state")
	}
}

// App creates an application from its JSON document and returns its id.
func (w *World) App(doc string) string {
	w.T.Helper()
	var id string
	w.Do(func(tx *state.Tx) error {
		app, err := model.Decode[model.Application]([]byte(doc))
		if err != nil {
			return err
		}

		a, err := orchestrate.CreateApplication(tx, w.Org, app)
		if err == nil {
			id = a.ID
		}

		return err
	})

	return id
}

// Content stores the template of a file of an application.
func (w *World) Content(appID, file, text string) {
	w.T.Helper()
	w.Do(func(tx *state.Tx) error { return orchestrate.PutFileContent(tx, w.Org, appID, file, []byte(text)) })
}

// Host creates a provisioned host with applications, and ends the changes that install them.
func (w *World) Host(name string, apps ...string) string {
	w.T.Helper()
	var id string
	w.Do(func(tx *state.Tx) error {
		if _, err := orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{Name: name, Applications: apps}); err != nil {
			return err
		}

		h, err := orchestrate.AdoptHost(tx, w.Org, w.Env, name)
		if err == nil {
			id = h.ID
		}

		return err
	})

	w.Finish(id)
	return id
}

// Open returns the open changes of a host.
func (w *World) Open(hostID string) []*model.Change {
	w.T.Helper()
	var out []*model.Change
	view := w.DB.Local()
	cs, err := delivery.Changes(view, w.Org, hostID, delivery.ChangeFilter{}, resolve.SeeAll)
	if err != nil {
		w.T.Fatal(err)
	}

	for _, c := range cs {
		row, _ := state.Get[model.Change](view, c.UUID)
		out = append(out, lookup.WithTasks(view, row))
	}

	return out
}

// Finish ends all open changes of a host. The tasks with the given numbers fail, and the others succeed.
func (w *World) Finish(hostID string, failing ...int) {
	w.T.Helper()
	open := w.Open(hostID)
	w.Do(func(tx *state.Tx) error {
		for _, c := range open {
			e, _ := agents.EditChange(tx, c.ID)
			for i := range e.Tasks {
				e.Tasks[i].Outcome = model.OutcomeOK
			}

			for _, i := range failing {
				e.Tasks[i].Outcome = model.OutcomeError
				e.Tasks[i].Error = "failed"
			}

			e.Done = true
			if err := agents.PutChange(tx, e); err != nil {
				return err
			}
		}

		return nil
	})
}

// Steps returns the open changes of a host in short: one line per change, its tasks joined by commas.
func (w *World) Steps(hostID string) string {
	w.T.Helper()
	var lines []string
	for _, c := range w.Open(hostID) {
		lines = append(lines, TaskLine(w.T, c.Tasks))
	}

	return strings.Join(lines, "\n")
}

// TaskLine summarizes tasks in one line, for comparison with an expected string. Each task appears as "VERB TYPE
// RESOURCE", followed by any action and flags. The test fails unless the tasks are pending and numbered from 0.
func TaskLine(t *testing.T, tasks []model.Task) string {
	t.Helper()
	var parts []string
	for i, task := range tasks {
		if task.OrderNum != i || task.Status() != model.TaskPending {
			t.Errorf("task %d has number %d and status %s", i, task.OrderNum, task.Status())
		}

		s := task.Verb + " " + task.Type + " " + task.Resource
		if task.Action != "" {
			s += " " + task.Action
		}

		if len(task.Restart) > 0 {
			s += fmt.Sprint(" restart", task.Restart)
		}

		if task.IfNotified {
			s += " if notified"
		}

		if task.Fail != "" {
			s += " FAIL"
		}

		parts = append(parts, s)
	}

	return strings.Join(parts, ", ")
}

// Owner returns the owner of settings that is the given object of the organization.
func (w *World) Owner(level model.Level, id string) model.Owner {
	return model.Owner{Level: level, OrgID: w.Org, ID: id}
}

// Context returns the owner of the settings of an application on a host.
func (w *World) Context(hostID, app string) model.Owner {
	w.T.Helper()
	c, _, err := lookup.InstallationByName(w.DB.Local(), w.Org, hostID, app)
	if err != nil {
		w.T.Fatal(err)
	}

	return lookup.OwnerOf(c)
}

// Set creates or replaces a setting with handlers.
func (w *World) Set(o model.Owner, s model.Setting) {
	w.T.Helper()
	w.Do(func(tx *state.Tx) error {
		return orchestrate.BulkSettings(tx, o, []model.Setting{s}, true, delivery.Trigger{Handlers: true})
	})
}

// Value converts a string to a JSON value.
func Value(text string) json.RawMessage { return json.RawMessage(text) }

// Rendered returns the content of a file on a host, or the error of rendering it.
func (w *World) Rendered(hostID, app, file string) string {
	w.T.Helper()
	text, err := plan.RenderHostFile(w.DB.Local(), w.Org, hostID, app, file, resolve.SeeAll)
	if err != nil {
		return "error: " + err.Error()
	}

	return string(text)
}

// Must stops the test after an error.
func (w *World) Must(err error) {
	w.T.Helper()
	if err != nil {
		w.T.Fatal(err)
	}
}

// Err returns the error of a function with two results.
func Err[T any](_ T, err error) error { return err }

// ExpectError checks that an error has a code and contains a message.
func (w *World) ExpectError(err error, code model.Code, message string) {
	w.T.Helper()
	if err == nil || model.CodeOf(err) != code || !strings.Contains(err.Error(), message) {
		w.T.Errorf("got %v (%s), want %s with %q", err, model.CodeOf(err), code, message)
	}
}

// ExpectJSON checks that the JSON encoding of a document contains each of the parts.
func (w *World) ExpectJSON(doc any, parts ...string) {
	w.T.Helper()
	got := string(model.ToJSON(doc))
	for _, part := range parts {
		if !strings.Contains(got, part) {
			w.T.Errorf("%s is not in %s", part, got)
		}
	}
}

// DryRun runs a write that must succeed in a transaction that is not committed, and returns its plan.
func (w *World) DryRun(write Write) model.Plan {
	w.T.Helper()
	tx := state.DryRun(w.DB.Local(), Actor)
	w.Must(tx.Try(write))
	p, err := orchestrate.DryRun(w.T.Context(), tx, func(*model.HostRow) bool { return true }, resolve.SeeAll)
	w.Must(err)
	return p
}

// Actor is the user that As runs a Write as.
const Actor = "admin"

// As wraps a Write so that it runs as Actor.
func As(write Write) Write {
	return func(tx *state.Tx) error {
		tx.SetActor(Actor)
		return write(tx)
	}
}

// Advance moves the clock of the store forward.
func (w *World) Advance(d time.Duration) {
	at := w.DB.Now().Add(d)
	since := time.Now()
	w.DB.SetClock(func() time.Time { return at.Add(time.Since(since)) })
}

// PlanAll runs all deferred plans.
func (w *World) PlanAll() {
	w.T.Helper()
	planner := delivery.NewPlanner(w.DB)
	for more := true; more; {
		var err error
		if _, more, err = planner.Step(w.T.Context()); err != nil {
			w.T.Fatal(err)
		}
	}
}
