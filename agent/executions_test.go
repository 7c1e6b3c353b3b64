package agent

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/allow"
)

func TestSignedCommandsAreRefusedWithoutPermission(t *testing.T) {
	t.Parallel()
	for want, c := range map[string]struct {
		access Access
		kind   string
	}{
		"does not allow commands": {Access{Allow: allow.List{allow.Patch, allow.Sessions}}, wire.ExecuteCommand},
		"only as deploy":          {Access{Users: []string{"deploy"}}, wire.ExecuteCommand},
		"does not know this kind": {Access{}, "future"},
	} {
		s := newTestAgent(t)
		a, err := Open(Options{State: s.dir, Identity: s.id, Key: s.key, Access: c.access})
		if err != nil {
			t.Fatal(err)
		}

		t.Cleanup(func() { _ = a.Close() })
		offer := wire.Execution{ID: "A1", Kind: c.kind, Payload: json.RawMessage(`{"argv": ["id"]}`)}
		if err := a.Deliver(s.sign(wire.KindExecution, s.org, offer)); err != nil {
			t.Fatal(err)
		}

		if got, _ := (<-a.executions.Messages()).Body.(wire.ExecutionResult); !strings.Contains(got.Failure, want) {
			t.Errorf("got %+v, want a refusal with %q", got, want)
		}
	}
}
