package cli

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestAcceptedHostSaysWhyItsAgentIsNotConnectedYet(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 0)
	site.Do(func(tx *state.Tx) error {
		env, _ := state.Get[model.EnvironmentRow](tx, site.Env)
		return enrollment.StartDiscovery(tx, env, "acme/Dev", "public", coretest.KeyOf("public"))
	})

	candidate := enrollment.Candidate{Code: "C", EnvID: site.Env, Name: "new", AgentID: "a", PublicKey: coretest.KeyOf("a")}
	site.Do(func(tx *state.Tx) error { return coretest.Err(enrollment.AcceptMachine(tx, candidate, "", false)) })
	expectPrinted(e.shell, "host list", "accepted; its agent may take a minute to connect")

	for _, isUp := range []bool{true, false} {
		site.Do(func(tx *state.Tx) error {
			return agents.RecordPresence(tx, []agents.Transition{{AgentID: "a", Up: isUp}})
		})
		if got := e.ok("host list"); strings.Contains(got, "accepted") {
			t.Errorf("after the agent has connected:\n%s", got)
		}
	}
}
