//go:build lab

package web

import (
	"context"
	"log/slog"
	"regexp"
	"sync"
	"testing"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/api/spec"
)

func TestPendingMachineIsAcceptedInTheBrowser(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Pending"))
	settings := decodeAs[spec.Discovery](t, m.Do("PUT", "{O}/environments/Production/discovery", `{"enabled": true}`))
	st, err := agent.OpenState(t.TempDir())
	must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	t.Cleanup(func() { cancel(); wg.Wait(); st.Close() })
	wg.Go(func() {
		o := agent.EnrolOptions{Log: slog.New(slog.DiscardHandler), URLs: regexp.MustCompile(`amqps://[\w.:]+`).FindAllString(settings.Line, -1), Name: "found1"}
		_ = agent.Discover(ctx, st, o, agent.Discovery{Name: settings.Discover, Trust: settings.Trust}) // the test ends it
	})
	m.WaitFor("{O}/discovered/", "found1")

	p := m.Open("{O}/hosts")
	p.Click("1 pending machine")
	p.See(agent.ReadCode(st.Dir))
	p.See("It has no secret")
	inspect(p, "pending")
	p.Click("Accept")
	submit(p)
	m.WaitFor("{O}/hosts/?q=found1", `"name":"found1"`)
	p.See("A machine without a token waits here")
}
