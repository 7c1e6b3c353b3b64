//go:build lab

package bus_test

import (
	"testing"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/bus/rabbitauth"
	"github.com/muster-hq/muster/dispatch/bus/rabbittest"
)

func newRabbitBroker(t testing.TB) *broker {
	t.Helper()
	b := &broker{rabbit: true, keys: newKeys()}
	b.policy = bus.NewPolicy(b.keys, bus.PolicyOptions{})
	r := rabbittest.Start(t, rabbitauth.Handler(b.policy, nil))
	b.agentURL = r.AgentURL
	b.trustedURL = r.URL
	b.disconnect = func(t *testing.T, user string) {
		r.Ctl(t, "close_all_user_connections", user, "revoked")
	}
	return b
}

func TestRabbitMQ(t *testing.T) {
	suite(t, newRabbitBroker(t))
}
