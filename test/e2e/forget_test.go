package e2e

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/site"
)

// TestForgottenMachineReturnsWithNewToken replaces the token of a running agent after its host was forgotten.
func TestForgottenMachineReturnsWithNewToken(t *testing.T) {
	t.Parallel()
	r := startSite(t, site.Config{Nodes: 1})
	token := r.enrollToken(0)
	a, err := r.site.StartAgent(site.AgentConfig{Host: "web1", TokenFile: token, Root: filepath.Join(r.dir, "root")})
	if err != nil {
		t.Fatal(err)
	}

	r.waitState("web1", model.HostReady)
	r.muster("machine", "forget", "web1", "--org", r.site.Org, "--env", r.site.Env, "--detach")
	err = poll.Wait(r.ctx, "the agent to say what to do", limit, func(context.Context) (bool, error) {
		return strings.Contains(a.Tail(), "configure the agent with a new enrollment token"), nil
	})
	if err != nil {
		t.Fatal(err)
	}

	r.waitState("web1", model.HostDefined) // the used token does not bring it back
	if err := os.Rename(r.enrollToken(1), token); err != nil {
		t.Fatal(err)
	}

	r.waitState("web1", model.HostReady)
}
