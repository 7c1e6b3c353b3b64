//go:build lab

package e2e

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"os"
	"regexp"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/poll"
)

// tapBroker binds a queue to all messages to and from an agent, as an administrator of RabbitMQ can. The returned
// function checks that none of them has shown one of the secrets, and that the agent refuses a clear order.
func (r *killRig) tapBroker(url, agentID string) (check func(secrets ...string)) {
	t := r.t
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	conn, err := amqp.Dial(url)
	must(err)
	ch, err := conn.Channel()
	must(err)
	q, err := ch.QueueDeclare("", false, true, true, false, nil)
	must(err)
	must(ch.QueueBind(q.Name, agentID, bus.ExchangeOrders, false, nil))
	must(ch.QueueBind(q.Name, "#", "muster.agents.shared", false, nil))
	return func(secrets ...string) {
		defer conn.Close()

		kinds := map[wire.Kind]bool{}
		poll.Until(t, "a heartbeat in the tap", func() bool {
			for m, ok, err := ch.Get(q.Name, true); ok; m, ok, err = ch.Get(q.Name, true) {
				must(err)
				kind, _ := wire.PeekKind(m.Body)
				text := decodeAll(string(m.Body))
				kinds[kind] = kind != wire.KindPresence || strings.Contains(text, `"journal"`) // decodeAll reads what is clear
				for _, secret := range secrets {
					if strings.Contains(text, secret) {
						t.Errorf("the broker reads %q in a message of the kind %s", secret, kind)
					}
				}
			}

			return kinds[wire.KindPresence]
		})

		for _, kind := range []wire.Kind{
			wire.KindOrder, wire.KindResult, wire.KindQuery, wire.KindAnswer, wire.KindCollect, wire.KindDocument,
		} {
			if !kinds[kind] {
				t.Errorf("the tap has no message of the kind %s", kind)
			}
		}

		_, key, _ := ed25519.GenerateKey(rand.Reader)
		clear, err := wire.Sign(wire.KindPresence, key, wire.Order{Agent: agentID})
		must(err)
		clear = []byte(strings.Replace(string(clear), string(wire.KindPresence), string(wire.KindOrder), 1))
		must(ch.PublishWithContext(r.ctx, bus.ExchangeOrders, agentID, false, false, amqp.Publishing{Body: clear}))
		poll.Until(t, "the agent to refuse the clear order", func() bool {
			log, _ := os.ReadFile(r.agent.Log)
			return strings.Contains(string(log), "it was sent in the clear")
		})
	}
}

// decodeAll returns text, followed by all that its base64 strings decode to, at any depth.
func decodeAll(text string) string {
	all := text
	for _, m := range regexp.MustCompile(`"([A-Za-z0-9+/]{8,}=*)"`).FindAllStringSubmatch(text, -1) {
		if raw, err := base64.StdEncoding.DecodeString(m[1]); err == nil {
			all += decodeAll(string(raw))
		}
	}

	return all
}
