package coretest

import (
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// KeyOf derives a key from a name.
func KeyOf(name string) ed25519.PublicKey {
	seed := sha256.Sum256([]byte(name))
	return ed25519.NewKeyFromSeed(seed[:]).Public().(ed25519.PublicKey)
}

// Token creates an enrollment token.
func (w *World) Token(id string, uses int, expires time.Time) {
	w.T.Helper()
	w.Do(func(tx *state.Tx) error {
		_, err := enrollment.CreateEnrollToken(tx, w.Env, id, KeyOf(id), uses, expires, "alice")
		return err
	})
}

// Enrollment returns the request with which an agent enrolls under a host name.
func Enrollment(token, agent, name string) enrollment.Enrollment {
	return enrollment.Enrollment{
		TokenID:    token,
		AgentID:    agent,
		PublicKey:  KeyOf(agent),
		SealingKey: make([]byte, 32),
		Name:       name,
	}
}

// Enroll enrolls an agent under a host name and returns the host's id.
func (w *World) Enroll(agent, name string) string {
	w.T.Helper()
	var host string
	if _, err := enrollment.TokenKey(w.DB.Local(), "any"); err != nil {
		w.Token("any", 0, time.Time{})
		w.Do(func(tx *state.Tx) error { return enrollment.SetTokenHosts(tx, w.Org, "any", "", true) })
	}

	w.Do(func(tx *state.Tx) error {
		a, err := enrollment.Enroll(tx, Enrollment("any", agent, name))
		if err == nil {
			host = a.HostID
		}

		return err
	})

	return host
}

// Draft queues a change of n tasks.
func (w *World) Draft(hostID string, n int) *model.Change {
	w.T.Helper()
	var c *model.Change
	w.Do(func(tx *state.Tx) error {
		d := plan.Draft{Description: "a change"}
		for i := range n {
			d.Tasks = append(d.Tasks, model.Task{
				OrderNum:    i,
				Description: "step",
				Type:        "files",
				Resource:    "/x",
				Verb:        "apply",
			})
		}

		var err error
		c, err = delivery.QueueChange(tx, hostID, d)
		return err
	})

	return c
}

// Order creates the next order of a host. It returns nil if there is none.
func (w *World) Order(hostID, id string) *model.Order {
	w.T.Helper()
	var o *model.Order
	w.Do(func(tx *state.Tx) error {
		var err error
		o, _, err = delivery.NextOrder(tx, hostID, id, 3, time.Hour)
		return err
	})

	return o
}

// Reply records the result of an order.
func (w *World) Reply(agent, order string, outs ...agents.StepOutcome) {
	w.T.Helper()
	w.Do(func(tx *state.Tx) error { return agents.RecordResult(tx, agent, order, outs) })
}

// Row returns the current row of a change, with its tasks.
func (w *World) Row(c *model.Change) *model.Change {
	w.T.Helper()
	row, ok := state.Get[model.Change](w.DB.Local(), c.ID)
	if !ok {
		w.T.Fatalf("change %d is gone", c.OrderNum)
	}

	return lookup.WithTasks(w.DB.Local(), row)
}

// AlertLimits are limits that no test reaches by accident.
var AlertLimits = agents.DriftLimits{Errors: 1000, Bytes: 1 << 20}

// Alert records an alert about the file conf of WebApp.
func (w *World) Alert(agent string, seq uint64, at time.Time, compliant bool, observed string) {
	w.T.Helper()
	o := agents.Observation{
		Origin:    model.Origin{Application: "web", Type: "files", Name: "conf"},
		Type:      "files",
		Resource:  "/conf",
		Sequence:  seq,
		Compliant: compliant,
		Expected:  Value(`{"mode":"644"}`),
		Observed:  Value(observed),
		At:        at,
	}

	w.Do(func(tx *state.Tx) error { return agents.RecordAlert(tx, agent, o, AlertLimits) })
}

// Change returns the only open change of a host.
func (w *World) Change(hostID string) *model.Change {
	w.T.Helper()
	open := w.Open(hostID)
	if len(open) != 1 {
		w.T.Fatalf("%d open changes, want 1:\n%s", len(open), w.Steps(hostID))
	}

	return open[0]
}

// TakeResources finishes the open changes of a host, and returns their resources; "-" marks those that are removed.
func (w *World) TakeResources(hostID string) string {
	var all []string
	for _, c := range w.Open(hostID) {
		for _, t := range c.Tasks {
			if t.ReleasesResource() {
				t.Resource = "-" + t.Resource
			}

			if len(t.Restart) > 0 {
				t.Resource += fmt.Sprint(t.Restart)
			}

			all = append(all, t.Resource)
		}
	}

	w.Finish(hostID)
	return strings.Join(all, " ")
}

// Connected records whether the agent is connected.
func (w *World) Connected(agent string, up bool) {
	w.T.Helper()
	w.Do(func(tx *state.Tx) error {
		return agents.RecordPresence(tx, []agents.Transition{{AgentID: agent, Up: up, Version: "1", Journal: "J"}})
	})
}
