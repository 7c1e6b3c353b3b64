//go:build lab

package dispatch_test

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/dispatch"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/bus/rabbitauth"
	"github.com/muster-hq/muster/dispatch/bus/rabbittest"
	"github.com/muster-hq/muster/fsm/model"
)

func TestBlockedAndStoppedRabbitMQIsReported(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	b := rabbittest.Start(t, rabbitauth.Handler(bus.NewPolicy(keys{r.db}, bus.PolicyOptions{}), nil))
	r.stopDispatch()
	r.brokers = func() []dispatch.Hub {
		return []dispatch.Hub{{
			Name:   "broker",
			Title:  "the broker",
			Remedy: "start it",
			Config: bus.Config{
				URLs:       []string{b.URL},
				MinBackoff: 10 * time.Millisecond,
				MaxBackoff: 50 * time.Millisecond,
			},
		}}
	}

	w := r.withWarnings()
	b.Ctl(t, "set_vm_memory_high_watermark", "0")
	p := r.waitForFault(w, model.BrokerBlocked, 1)
	if !strings.Contains(p.Detail, "memory") {
		t.Errorf("blocked with the reason %q", p.Detail)
	}

	if text := agents.BrokerProblems(r.db.Local())[0]; !strings.Contains(text,
		"the broker has accepted no messages since 2") || !strings.Contains(text, "free memory") {
		t.Errorf("an administrator reads %q", text)
	}

	b.Ctl(t, "set_vm_memory_high_watermark", "0.6")
	r.waitForBrokers()
	b.Ctl(t, "stop_app")
	r.waitForFault(w, model.BrokerUnreachable, 2)
	b.Ctl(t, "start_app")
	r.waitForBrokers()
}
