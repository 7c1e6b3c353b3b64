package enrollment_test

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestEnrollment(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{Name: "planned", Applications: []string{"web"}})
		return err
	})

	w.Token("two", 2, time.Time{})
	h := w.Enroll("a1", "planned")
	if n := len(w.Open(h)); n != 1 {
		t.Errorf("%d changes for the planned host's application, want 1", n)
	}

	a, ok := state.Find[model.Agent](w.DB.Local(), model.AgentOfHost(h))
	if !ok || a.ID != "a1" || a.OrgID != w.Org || a.EnvID != w.Env {
		t.Errorf("agent %+v", a)
	}

	w.Do(func(tx *state.Tx) error {
		_, err := enrollment.Enroll(tx, coretest.Enrollment("two", "a2", "h2"))
		return err
	})

	w.WritesNothing("the same enrollment asked again", func() {
		w.Do(func(tx *state.Tx) error {
			_, err := enrollment.Enroll(tx, coretest.Enrollment("two", "a2", "h2"))
			return err
		})
	})

	w.Do(func(tx *state.Tx) error {
		_, err := enrollment.Enroll(tx, coretest.Enrollment("two", "a3", "h3"))
		return err
	})

	now := time.Now()
	w.Token("old", 0, now.Add(time.Hour))
	w.DB.SetClock(func() time.Time { return now.Add(time.Hour + time.Second) })
	impostor := coretest.Enrollment("any", "a2", "h9")
	impostor.PublicKey = coretest.KeyOf("another")
	for _, c := range []struct {
		name string
		e    enrollment.Enrollment
		code model.Code
		text string
	}{
		{"used up", coretest.Enrollment("two", "a4", "h4"), model.Forbidden, "valid for 2 enrollments and is used up"},
		{"expired", coretest.Enrollment("old", "a4", "h4"), model.Forbidden, "expired at"},
		{"unknown token", coretest.Enrollment("none", "a4", "h4"), model.NotFound, "ask for a new one"},
		{"a name with a machine", coretest.Enrollment("any", "a4", "planned"), model.Conflict, "another name"},
		{"an agent with another token", coretest.Enrollment("any", "a2", "h2"), model.Conflict, "enrolled already"},
		{"an agent's id with another key", impostor, model.Conflict, "enrolled already"},
		{"no name", coretest.Enrollment("any", "a4", ""), model.Invalid, "--name"},
		{"a path for a name", coretest.Enrollment("any", "a4", "../h"), model.Invalid, "--name"},
		{"a long name", coretest.Enrollment("any", "a4", strings.Repeat("h", 300)), model.Invalid, "--name"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w.Refused(c.code, c.text, func(tx *state.Tx) error {
				_, err := enrollment.Enroll(tx, c.e)
				return err
			})
		})
	}
}

func TestEnrollTokens(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	past := time.Now().Add(-time.Minute)
	make := func(env string, uses int, expires time.Time) func(tx *state.Tx) error {
		return func(tx *state.Tx) error {
			_, err := enrollment.CreateEnrollToken(tx, env, "t", coretest.KeyOf("t"), uses, expires, "alice")
			return err
		}
	}

	w.Refused(model.NotFound, "environment not found", make("nowhere", 0, time.Time{}))
	w.Refused(model.Invalid, "uses is -1", make(w.Env, -1, time.Time{}))
	w.Refused(model.Invalid, "which is in the past", make(w.Env, 0, past))
	w.Token("t", 3, time.Time{})
	if token, ok := state.Get[model.EnrollToken](w.DB.Local(), "t"); !ok || token.Uses != 3 || token.Creator != "alice" {
		t.Errorf("token %+v", token)
	}

	if key, err := enrollment.TokenKey(w.DB.Local(), "t"); err != nil || !key.Equal(coretest.KeyOf("t")) {
		t.Errorf("key %v %v", key, err)
	}

	if _, err := enrollment.TokenKey(w.DB.Local(), "none"); model.CodeOf(err) != model.NotFound {
		t.Errorf("an unknown token: %v", err)
	}

	if _, err := enrollment.AgentKey(w.DB.Local(), "none"); model.CodeOf(err) != model.NotFound {
		t.Errorf("an unknown agent: %v", err)
	}

	if _, err := agents.KeysOf(w.DB.Local(), "none"); model.CodeOf(err) != model.NotFound {
		t.Errorf("an unknown organization: %v", err)
	}
}

func TestMovedHostTakesItsAgentAlong(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Enroll("a1", "h1")
	var other string
	w.Do(func(tx *state.Tx) error {
		e, err := orchestrate.CreateEnvironment(tx, w.Org, model.Environment{Name: "Other"})
		if err != nil {
			return err
		}

		other = e.ID
		_, err = orchestrate.UpdateHost(tx, w.Org, h, []byte(`{"environment":"Other"}`))
		return err
	})

	if a, ok := state.Find[model.Agent](w.DB.Local(), model.AgentOfHost(h)); !ok || a.EnvID != other {
		t.Errorf("the agent is %+v", a)
	}
}
