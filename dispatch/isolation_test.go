package dispatch_test

import (
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// enrollForeigner returns an agent of a new organization.
func (r *rig) enrollForeigner() *FakeAgent {
	other := &rig{t: r.t, ctx: r.ctx, db: r.db, addr: r.addr, dial: r.dial}
	r.update(func(tx *state.Tx) error {
		org, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "evil"}, "", false)
		if err != nil {
			return err
		}

		env, err := orchestrate.CreateEnvironment(tx, org.ID, model.Environment{Name: "prod"})
		if err != nil {
			return err
		}

		other.org = org.ID
		other.env = env.ID
		return nil
	})

	other.keys = wire.OrganizationKeys(other.orgKeys().Public)
	a := other.newAgent()
	a.enroll(other.newToken(1), "web1")
	return a
}

func TestOtherOrganizationCannotSpeakForAHostOrMakeItFail(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		victim := r.newAgent()
		victim.enroll(r.newToken(1), "web1")
		session, deliveries := victim.connect()
		change := r.queueChange(victim, 1)
		order, _ := victim.nextOrder(deliveries)
		beat := wire.Presence{Agent: victim.id, Version: "1", Started: time.Now()}

		// The attacker knows the victim's ID, its order and its organization's public keys.
		attacker := r.enrollForeigner()
		forger := wire.Agent{ID: victim.id, Key: attacker.key, Organization: r.keys}
		result, err := forger.Seal(wire.KindResult, oneStep(order.ID, 1, wire.StepResult{Status: wire.StatusOK}))
		if err != nil {
			t.Fatal(err)
		}

		complaint, err := forger.Sign(wire.KindPresence, wire.Presence{Agent: victim.id, Version: "1", Dropping: true})
		if err != nil {
			t.Fatal(err)
		}

		own, _ := attacker.connect()
		attack := func(topic bus.Topic, message []byte) {
			if err := own.Publish(r.ctx, bus.ExchangeAgents, bus.RoutingKey(attacker.id, topic), true, message); err != nil {
				t.Fatal(err)
			}

			time.Sleep(r.heartbeat)
		}

		attack(bus.TopicReply, result)
		for _, message := range unreadableMessages(victim.id) {
			attack(bus.TopicReply, []byte(message))
		}

		victim.send(session, wire.KindPresence, bus.TopicPresence, beat)
		attack(bus.TopicPresence, complaint)
		if problem := agents.Problem(r.db.Local(), r.hostOf(victim)); problem != "" || r.getChange(change).Done {
			t.Errorf("the host has the problem %q, and its change is done: %t", problem, r.getChange(change).Done)
		}

		victim.send(session, wire.KindResult, bus.TopicReply, oneStep(order.ID, 1, wire.StepResult{Status: wire.StatusOK}))
		victim.waitForReceipt(deliveries, 1)
	})
}

// A broker sees each request, and could otherwise bring a retired or stolen host back for as long as its token lasts.
func TestRecordedEnrollmentExpires(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		token := r.newToken(0)
		r.newAgent().enroll(token, "first")
		session := r.newAgent().dial(bus.EnrollUser(token.ID), token.PrivateKey())
		for age, want := range map[time.Duration]bool{5 * time.Hour: true, 7 * time.Hour: false, -7 * time.Hour: false} {
			a := r.newAgent()
			request, err := wire.SignEnroll(token, a.key, wire.Enroll{
				Name:       a.id,
				SealingKey: a.sealingKey(),
				ReplyTo:    bus.EnrollReplyQueue(token.ID, a.id),
				At:         time.Now().Add(-age),
			})
			if err != nil {
				t.Fatal(err)
			}

			if err := session.Publish(r.ctx, bus.ExchangeEnroll, bus.KeyEnroll, true, request); err != nil {
				t.Fatal(err)
			}

			time.Sleep(time.Second)
			if _, got := state.Get[model.Agent](r.db.Local(), a.id); got != want {
				t.Errorf("a request with the age %s has enrolled its agent: %t", age, got)
			}
		}
	})
}
