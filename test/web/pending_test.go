//go:build lab

package web

import (
	"context"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/internal/poll"
)

// askToJoin turns discovery on in Production, and starts a machine without a token. code waits until it is pending.
func askToJoin(t *testing.T, m *machineSet, name string) (code func() string) {
	settings := decodeAs[spec.Discovery](t, m.Do("PUT", "{O}/environments/Production/discovery", `{"enabled": true}`))
	st, err := agent.OpenState(t.TempDir())
	must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		wg.Wait()
		st.Close()
	})

	wg.Go(func() {
		o := agent.EnrollOptions{
			Log:  slog.New(slog.DiscardHandler),
			URLs: regexp.MustCompile(`amqps://[\w.:]+`).FindAllString(settings.Line, -1),
			Name: name,
		}

		_ = agent.Discover(ctx, st, o, agent.Discovery{Name: settings.Discover, Trust: settings.Trust}) // the test ends it
	})

	return func() string {
		poll.Until(t, name+" is pending", func() bool {
			code := agent.ReadCode(st.Dir)
			return code != "" && strings.Contains(m.Do("GET", "{O}/discovered/", ""), code)
		})

		return agent.ReadCode(st.Dir)
	}
}

func TestPendingMachineIsAcceptedInTheBrowser(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Pending"))
	code := askToJoin(t, m, "found1")()

	p := m.Open("{O}/hosts")
	p.Click("1 pending machine")
	p.See(code)
	p.See("It has no secret")
	inspect(p, "pending")
	p.Click("Accept")
	submit(p)
	m.WaitFor("{O}/hosts/?q=found1", `"name":"found1"`)
	p.See("A machine without a token waits here")
}

func TestPendingMachinesAreAcceptedInBulkAndRejectedInTheBrowser(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "PendingBulk"))
	var codes []string
	for _, name := range []string{"found1", "found2", "twin", "twin"} {
		codes = append(codes, askToJoin(t, m, name)())
	}

	p := m.Open("{O}/hosts/pending")
	p.See(codes...)
	p.Click("Select " + codes[0])
	p.Click("Select all 4")
	p.See("Accept machines with duplicate names one at a time")
	p.Click("Accept 2")
	p.See("Accept 2 machines in Production", "found1 ("+codes[0]+")")
	submit(p)
	m.WaitFor("{O}/hosts/", `"name":"found1"`)
	m.WaitFor("{O}/hosts/", `"name":"found2"`)

	p.Click("Reject 2")
	p.See("Reject 2 machines in Production")
	submit(p)
	p.See("A machine without a token waits here")
	wantAbsent(t, "the hosts", m.Do("GET", "{O}/hosts/", ""), "twin")

	p.Click("Undo")
	p.Fill("Code", codes[2])
	submit(p)
	if got := decodeAs[spec.Discovery](t, m.Do("GET", "{O}/environments/Production/discovery", "")).
		Rejected; !slices.Equal(got, codes[3:]) {
		t.Errorf("the rejected machines are %v, want %v", got, codes[3:])
	}
}

func TestRuleOfDiscoveryIsSetInTheBrowser(t *testing.T) {
	t.Parallel()

	// A rule never accepts a machine behind a load balancer.
	m := startMachines(lab.DevOrganization(t, "PendingRule"))
	m.Do("PUT", "{O}/environments/Production/discovery", `{"enabled": true}`)
	p := m.Open("{O}/hosts/pending")
	p.Allow("400")
	p.Click("Edit networks")
	p.Fill("Networks", "everywhere")
	p.See(`"everywhere"`)
	p.Fill("Networks", "127.0.0.0/8")
	submit(p)
	p.See("127.0.0.0/8")
	askToJoin(t, m, "found1")
	m.WaitFor("{O}/hosts/", `"name":"found1"`)

	p.Click("Turn off")
	p.See("This also deletes the rules")
	submit(p)
	p.Gone("127.0.0.0/8")
	m.WaitFor("{O}/environments/Production/discovery", `"autoAccept":[]`)
}
