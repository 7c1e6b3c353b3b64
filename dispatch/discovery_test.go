package dispatch_test

import (
	"context"
	"crypto/ed25519"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/poll"
)

// startDiscovery turns discovery on with rules, and returns its token.
func (r *rig) startDiscovery(networks ...string) wire.EnrollToken {
	token := wire.DiscoveryToken("acme/prod")
	token.Key = r.keys.Signing
	r.update(func(tx *state.Tx) error {
		env, _ := state.Get[model.EnvironmentRow](tx, r.env)
		return errors.Join(enrollment.StartDiscovery(tx, env, "acme/prod", token.ID,
			token.PrivateKey().Public().(ed25519.PublicKey)),
			enrollment.SetAutoAccept(tx, r.env, networks))
	})

	return token
}

// candidate is a real agent without a token.
type candidate struct {
	r      *rig
	code   string
	state  *agent.State
	status atomic.Value
	done   chan error
}

func (r *rig) discover(name, trust string) *candidate {
	st, err := agent.OpenState(r.t.TempDir())
	if err != nil {
		r.t.Fatal(err)
	}

	c := &candidate{r: r, state: st, code: agent.ReadCode(st.Dir), done: make(chan error, 1)}
	c.status.Store("")
	ctx, cancel := context.WithCancel(r.ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		c.done <- agent.Discover(ctx, st,
			agent.EnrollOptions{Log: slog.New(slog.DiscardHandler), URLs: []string{"amqp://" + r.addr}, Name: name},
			agent.Discovery{
				Name:     "acme/prod",
				Trust:    trust,
				Interval: 200 * time.Millisecond,
				Waiting:  func(status string, _ bool) { c.status.Store(status) },
			})
	})

	r.t.Cleanup(func() {
		cancel()
		wg.Wait()
		st.Close()
	})

	return c
}

// hears waits until the response to a new request contains a string.
func (c *candidate) hears(text string) *candidate {
	c.r.t.Helper()
	c.status.Store("")
	poll.Until(c.r.t, "the status "+text, func() bool { return strings.Contains(c.status.Load().(string), text) })
	return c
}

// listed waits until the machine is on the waiting list.
func (c *candidate) listed() enrollment.Candidate {
	c.r.t.Helper()
	var found []enrollment.Candidate
	poll.Until(c.r.t, "the pending machine", func() bool {
		found = c.r.dispatcher.Pending(c.r.org, c.r.env, []string{c.code})
		return len(found) == 1
	})

	return found[0]
}

func (c *candidate) becomes(host string) {
	c.r.t.Helper()
	poll.Until(c.r.t, "the enrollment as "+host, func() bool { return len(c.done) > 0 })
	if err := <-c.done; err != nil || c.state.Identity.Host != host || c.state.Identity.OrgID != c.r.org {
		c.r.t.Fatalf("the machine is %+v: %v", c.state.Identity, err)
	}
}

func (r *rig) accept(c enrollment.Candidate, host string) {
	r.t.Helper()
	r.update(func(tx *state.Tx) error {
		_, err := enrollment.AcceptMachine(tx, c, host, false)
		return err
	})
}

func TestPendingMachineOutlastsLeaderAndRotationUntilItIsAccepted(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	c := r.discover("web1", r.startDiscovery("192.0.2.0/24").Trust())
	if got := c.hears("muster agent accept " + c.code).listed(); got.Name != "web1" ||
		got.Address.String() != "127.0.0.1" {
		t.Errorf("the list has %+v", got)
	}

	r.update(func(tx *state.Tx) error { return agents.RotateKeys(tx, r.org) })
	r.newTerm()
	listed := c.listed()
	r.update(func(tx *state.Tx) error { // the machine must get its Welcome although discovery ends before it asks again
		_, err := enrollment.AcceptMachine(tx, listed, "", false)
		return errors.Join(err, enrollment.StopDiscovery(tx, r.env))
	})

	c.becomes("web1")
	r.discover("late", agent.TrustFirstUse).hears("discovery is off")
}

func TestRejectedMachineIsNeitherListedNorAcceptedByRule(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	c := r.discover("web1", r.startDiscovery().Trust())
	c.listed()
	r.update(func(tx *state.Tx) error { return enrollment.RejectMachines(tx, r.env, []string{c.code}) })
	r.startDiscovery("127.0.0.0/8")
	r.newTerm()
	c.hears("rejected")
	if len(r.dispatcher.Pending(r.org, r.env, nil)) > 0 {
		t.Error("a rejected machine is listed")
	}

	r.update(func(tx *state.Tx) error { return enrollment.UndoRejections(tx, r.env, []string{c.code}) })
	c.becomes("web1")
}

func TestMachineThatTrustsAnotherKeyIsNotListed(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	other := r.startDiscovery("127.0.0.0/8")
	other.Key = other.PrivateKey().Public().(ed25519.PublicKey)
	r.discover("web1", other.Trust()).hears("another key")
	if len(r.dispatcher.Pending(r.org, r.env, nil)) > 0 {
		t.Error("the machine is listed")
	}

	r.discover("web1", agent.TrustFirstUse).becomes("web1")
}

func TestMachineThatClaimsExistingNameIsShownAndNoRuleAcceptsIt(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.update(func(tx *state.Tx) error {
		_, err := orchestrate.CreateHost(tx, r.org, r.env, model.Host{Name: "db1"})
		return err
	})

	trust := r.startDiscovery().Trust()
	impostor := r.discover("db1", trust)
	twin := r.discover("twin", trust)
	otherTwin := r.discover("twin", trust)
	twin.listed()
	otherTwin.listed()
	r.startDiscovery("127.0.0.0/8")
	r.discover("web1", trust).becomes("web1")
	for _, c := range []*candidate{impostor, twin, otherTwin, r.discover("web1", trust)} {
		if listed := c.hears("Waiting").hears("Waiting").listed(); listed.DuplicateReason(r.db.Local()) == "" {
			t.Errorf("%s is not marked", listed.Name)
		}
	}

	r.accept(impostor.listed(), "db1")
	impostor.becomes("db1")
}

func TestFloodOfPendingKeysCommitsNothingAndTokensStillEnroll(t *testing.T) {
	t.Parallel()
	floodWithPendingKeys(t, 200)
}

func floodWithPendingKeys(t *testing.T, keys int) {
	unpaced := limits.Default() // like RabbitMQ, which does not slow down a sender
	unpaced.MessagesPerSecond = 1e6
	unpaced.BytesPerSecond = 1 << 30
	r := newRigWithLimits(t, unpaced)
	discovery := r.startDiscovery("192.0.2.0/24")
	token := r.newToken(1)
	r.discover("first", discovery.Trust()).listed()
	before := r.db.Local().Index()
	s := r.newAgent().dial(bus.EnrollUser(discovery.ID), discovery.PrivateKey())
	sealing := r.newAgent().sealingKey()
	flood := func(n int) {
		for range n {
			a := r.newAgent()
			body, err := wire.SignEnroll(discovery, a.key, wire.Enroll{
				Name:       a.id,
				SealingKey: sealing,
				ReplyTo:    bus.EnrollReplyQueue(discovery.ID, a.id),
				At:         time.Now(),
			})
			if err == nil {
				err = s.Publish(r.ctx, bus.ExchangeEnroll, bus.KeyEnroll, false, body)
			}

			if err != nil {
				t.Error(err)
				return
			}
		}
	}

	flood(keys * 9 / 10)
	poll.Until(t, "the places of one address", func() bool { return len(r.dispatcher.Pending(r.org, r.env, nil)) == 50 })
	if n := r.db.Local().Index() - before; n != 0 {
		t.Errorf("the flood has caused %d commits", n)
	}

	var wg sync.WaitGroup
	wg.Go(func() { flood(keys / 10) })
	if w, refusal := r.newAgent().enroll(token, "web1"); w.Host != "web1" {
		t.Errorf("a machine with a token: %q", refusal)
	}

	wg.Wait()
	if hosts := state.Keys[model.HostRow](r.db.Local(), model.ObjectsOf(r.env)); len(hosts) != 1 {
		t.Errorf("there are %d hosts", len(hosts))
	}
}
