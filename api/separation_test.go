package api_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestSeparateReturnsTokenOfHost(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	separate := client.Op{Name: "host.machine.separate", Params: host()}
	if err := s.user("rita", "readonly", "acme").Call(t.Context(), separate, nil); model.CodeOf(err) != model.Forbidden {
		t.Errorf("a reader separates a machine: %v", err)
	}

	var first, second spec.EnrollToken
	s.call(s.admin, separate, &first)
	s.call(s.admin, separate, &second) // the first token was lost
	if _, ok := state.Get[model.EnrollToken](s.db.Local(), first.ID); ok {
		t.Error("the first token is still valid")
	}

	token, ok := state.Get[model.EnrollToken](s.db.Local(), second.ID)
	if !ok || second.Token == "" || token.Uses != 1 || token.MachineID == "" {
		t.Errorf("answer %+v, token %+v", second, token)
	}

	var instance json.RawMessage
	s.call(s.admin, client.Op{Name: "host.instance.show", Params: host()}, &instance)
	if !strings.Contains(string(instance), "muster agent separate") {
		t.Errorf("the instance does not say what it waits for: %s", instance)
	}

	if n := len(state.Keys[model.Agent](s.db.Local(), model.AllAgents)); n != 0 {
		t.Errorf("%d agents keep their keys", n)
	}
}
