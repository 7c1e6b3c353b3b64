package agent

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/muster-hq/muster/agent/agenttest"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
)

func TestKeysAreUsedOnTheirMachineOnly(t *testing.T) {
	t.Parallel()
	o := agenttest.Start(t)
	s, _ := enrollForDiagnosis(t, o, o.URL, bus.ProxyNone)
	root := t.TempDir()
	for _, c := range []struct {
		name, machine    string
		token            wire.EnrollToken
		refused, newKeys bool
	}{
		{name: "no machine-id yet", machine: "uninitialized\n"},
		{name: "first machine-id", machine: "a\n"},
		{name: "copy without a token", machine: "b\n", refused: true},
		{name: "copy without a machine-id", refused: true},
		{name: "copy with the used token", machine: "b\n", token: o.Token, refused: true},
		{
			name:    "token of another organization",
			machine: "b\n",
			token:   wire.EnrollToken{ID: "new", OrgID: "other"},
			refused: true,
		},
		{name: "original with a new token", machine: "a", token: wire.EnrollToken{ID: "new", OrgID: o.Token.OrgID}},
		{
			name:    "copy with a new token",
			machine: "b\n",
			token:   wire.EnrollToken{ID: "new", OrgID: o.Token.OrgID},
			newKeys: true,
		},
		{name: "copy before the enrollment", machine: "c\n", newKeys: true},
	} {
		etc := filepath.Join(root, "etc")
		if err := errors.Join(os.MkdirAll(etc, 0o755),
			os.WriteFile(filepath.Join(etc, "machine-id"), []byte(c.machine), 0o644)); err != nil {
			t.Fatal(err)
		}

		before := s.AgentID()
		err := s.BindToMachine(root, c.token)
		if (err != nil) != c.refused || (s.AgentID() != before) != c.newKeys || (s.Identity == nil) != c.newKeys {
			t.Errorf("%s: %v; agent %s, before %s; identity %v", c.name, err, s.AgentID(), before, s.Identity)
		}
	}
}
