package dispatch_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestAgentFollowsTheBusToNewAddressesAlsoAfterRestart(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		// The hub is reachable at a new address, and at its first one until that is removed.
		var isRemoved atomic.Bool
		var fallbacks atomic.Int64
		dial := r.dial
		r.stopDispatch()
		r.dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			switch {
			case strings.HasPrefix(addr, "new:"):
				fallbacks.Add(1)
				return dial(ctx, network, r.addr)
			case addr == r.trusted, addr == r.addr && !isRemoved.Load():
				return dial(ctx, network, addr)
			}

			return nil, errors.New("connection refused")
		}

		restartHub := func() {
			r.hub.Load().Close()
			r.startHub()
			time.Sleep(time.Minute)
		}

		r.addresses.Store(&[]string{"amqp://" + r.addr})
		r.startDispatch()
		m := r.newMachine()
		time.Sleep(time.Minute)
		r.addresses.Store(&[]string{"invalid", "amqp://down", "amqp://new"})
		time.Sleep(time.Minute)
		isRemoved.Store(true)
		restartHub()
		m.waitDone(m.queue("connected"))

		m.stop()
		m.start()
		m.waitDone(m.queue("restarted"))

		m.stop()
		isRemoved.Store(false)
		fallbacks.Store(0)
		m.start()
		time.Sleep(time.Minute)
		r.hub.Load().Disconnect("agent." + m.id)
		m.checkNewChangeRuns()
		if fallbacks.Load() > 0 {
			t.Error("the agent has bypassed its configured address, which works")
		}
	})
}
