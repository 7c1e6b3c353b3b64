package e2e

import (
	"encoding/pem"
	"log/slog"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/poll"
)

// The agent first pins a CA that the bus does not have. Then its cluster is rebuilt without a snapshot.
func TestNewTokenReplacesPinnedCA(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: starts an agent in its own process")
	}

	t.Parallel()
	d := newDisaster(t)
	n := d.nodes[0]
	do := func(args ...string) string {
		return n.do(n.passwordFile(), append(args, "--org", "acme", "--env", "Prod")...)
	}
	build := func() {
		n.start().waitLogin(n.passwordFile())
		n.do(n.passwordFile(), "org", "create", "acme")
		n.do(n.passwordFile(), "env", "create", "Prod", "--org", "acme")
	}

	state := filepath.Join(d.dir, "web1", "state")
	id := func() string {
		if id, _ := agent.ReadIdentity(state); id != nil {
			return id.Agent
		}

		return ""
	}

	build()
	d.write("token", do("token", "create", "--token-only"))
	kill := d.startAgent("web1", n)
	first := id()
	pinned := mustRead(t, filepath.Join(state, "ca.pem"))
	kill()

	wrong, err := wire.ParseEnrollToken(do("token", "create", "--take-over", "--token-only"))
	must(t, err)
	wrong.CA = strings.Repeat("0", 64)
	s, err := agent.OpenState(state)
	must(t, err)
	err = agent.FollowToken(t.Context(), s, agent.EnrollOptions{
		Log:   slog.New(slog.DiscardHandler),
		URLs:  []string{"amqps://" + n.bus},
		Token: wrong,
	})

	must(t, s.Close())
	if err != nil || mustRead(t, filepath.Join(state, "ca.pem")) != pinned {
		t.Fatalf("a token whose CA the bus does not have changed the pin: %v", err)
	}

	if list := do("token", "list", "-o", "json"); strings.Count(list, `"takeOver": true`) != 1 {
		t.Errorf("the tokens are %s", list)
	}

	other := httptest.NewTLSServer(nil)
	other.Close()
	d.write("web1/state/ca.pem", string(pem.EncodeToMemory(&pem.Block{
		Type:  "CERTIFICATE",
		Bytes: other.Certificate().Raw,
	})))

	d.write("token", do("token", "create", "--token-only"))
	d.startAgent("web1", n)
	poll.Until(t, "the CA of the new token", func() bool { return mustRead(t, filepath.Join(state, "ca.pem")) == pinned })
	if id() != first {
		t.Error("an agent that the cluster knows has lost its identity")
	}

	n.stop()
	must(t, os.RemoveAll(n.data))
	build()
	do("host", "create", "db")
	d.write("token", do("token", "create", "--host", "db", "--token-only")) // while the agent runs
	poll.Until(t, "a new enrollment", func() bool { return id() != first && id() != "" })
	if list := do("token", "list", "-o", "json"); !strings.Contains(list, `"host": "db"`) ||
		!strings.Contains(list, `"used": 1`) {
		t.Errorf("the tokens are %s", list)
	}
}
