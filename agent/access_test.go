package agent

import (
	"encoding/json"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/allow"
)

func TestSignedOrdersAndQueriesAreRefusedWithoutPermission(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.access.Allow = allow.List{allow.Patch, allow.Sessions}
	s.files.values["/etc/shadow"] = "secret"
	s.files.hook = func(call, id string) error {
		t.Errorf("the agent called %s for %s", call, id)
		return nil
	}

	s.start()
	upgrade := wire.Step{Verb: wire.VerbUpgrade, Args: json.RawMessage(`{"digest":"` + strings.Repeat("a", 64) + `"}`)}
	withContent := wire.Step{Type: "files", Resource: "/b", Verb: wire.VerbApply, Content: strings.Repeat("b", 64)}
	for i, step := range []wire.Step{
		apply("files", "/a", "1"),
		act("files", "/run", "run"),
		{Type: "files", Resource: "/a", Verb: wire.VerbRelease},
		upgrade,
		withContent,
	} {
		o := s.order(i+1, step)
		s.send(o)
		if r := s.outcome(o.ID)[0]; r.Status != wire.StatusError || !strings.Contains(r.Error, "does not allow changes") {
			t.Errorf("%s: %+v", step.Verb, r)
		}
	}

	for i, question := range []wire.Question{
		{Subject: wire.SubjectFile, Name: "/etc/shadow", Limit: 10},
		{Subject: wire.SubjectSensor, Type: "files", Name: "/etc/shadow"}, {Subject: wire.SubjectPreview},
	} {
		q, key := s.newQuery(strconv.Itoa(i), question)
		s.sendQuery(q)
		if a := s.waitForAnswer(q, key); a.Code != wire.RefusedForbidden || !strings.Contains(a.Text, "does not allow") {
			t.Errorf("%s: %+v", question.Subject, a)
		}
	}
}

func TestDriftIsCorrectedOnlyWhileChangesAreAllowed(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		s.access.Allow = allow.List{allow.Patch}
		s.restart()
		s.files.set("/a", "edited")
		s.expectWork(time.Hour)
		s.access.Allow = nil
		s.restart()
		s.expectWork(time.Hour, "/a=1")
	})
}

func TestUnknownMessagesAndOtherAccountsAreRefused(t *testing.T) {
	t.Parallel()
	for _, m := range []any{wire.Welcome{}, wire.Step{Verb: "dance"}, wire.Question{Subject: "future"}} {
		if (Access{}).check(m) == nil {
			t.Errorf("%+v is allowed", m)
		}
	}

	c := Access{Users: []string{"deploy"}}
	if err := c.checkAs(allow.Commands, "root"); err == nil || c.checkAs(allow.Commands, "deploy") != nil {
		t.Errorf("root: %v", err)
	}
}
