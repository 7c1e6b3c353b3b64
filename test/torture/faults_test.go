//go:build load

package torture

import (
	"context"
	"net/http"
	"time"

	"github.com/muster-hq/muster/api/client"
)

// kill ends nodes with SIGKILL. The returned function starts them again.
func (l *lab) kill(nodes ...int) (end func() int) {
	for _, i := range nodes {
		l.node(i).Kill()
	}

	return func() int {
		for _, i := range nodes {
			l.must(l.node(i).Start())
		}

		return 1
	}
}

// pause stops nodes with SIGSTOP. The returned function continues them.
func (l *lab) pause(nodes ...int) (end func() int) {
	for _, i := range nodes {
		l.must(l.node(i).Pause())
	}

	return func() int {
		for _, i := range nodes {
			l.must(l.node(i).Resume())
		}

		return 1
	}
}

// bothWays returns the pairs in both directions.
func bothWays(pairs ...[2]int) (out [][2]int) {
	for _, p := range pairs {
		out = append(out, p, [2]int{p[1], p[0]})
	}

	return out
}

// dropRepeatedly drops packets as dropPackets does for 300 ms, stops for 250 ms, and so on.
func (l *lab) dropRepeatedly(pairs ...[2]int) (end func() int) {
	stop := make(chan struct{})
	dropped := make(chan int)
	go func() {
		lost := 0
		for {
			heal := l.dropPackets(pairs...)
			stopped := false
			select {
			case <-stop:
				stopped = true
			case <-time.After(300 * time.Millisecond):
			}

			lost += heal()
			if !stopped {
				select {
				case <-stop:
					stopped = true
				case <-time.After(250 * time.Millisecond):
				}
			}

			if stopped {
				dropped <- lost
				return
			}
		}
	}()

	return func() int {
		close(stop)
		return <-dropped
	}
}

// slowDisk limits the writes per second to the disks of nodes.
func (l *lab) slowDisk(writes int, nodes ...int) (end func() int) {
	for _, i := range nodes {
		l.must(l.disks[i].limitWrites(writes))
	}

	return func() int {
		for _, i := range nodes {
			l.must(l.disks[i].limitWrites(0))
		}

		return 1
	}
}

// fillDisk fills the disk of node i. The returned function frees the space and starts the node again if it has
// stopped.
func (l *lab) fillDisk(c *clients, i int) (end func() int) {
	l.must(l.disks[i].fill())
	c.largeValues.Store(true)
	return func() int {
		c.largeValues.Store(false)
		l.must(l.disks[i].free())

		// A node that cannot write stops. It continues if it found free pages in its database file.
		stopped := false
		l.waitFor("the node to stop, or to be ready again", func(ctx context.Context) (bool, error) {
			stopped = !l.node(i).Running()
			if stopped {
				return true, nil
			}

			return l.answersReady(ctx, i), nil
		})

		if stopped {
			l.t.Logf("%s stopped because its disk was full", l.node(i).Name)
			l.must(l.node(i).Start())
		}

		return 1
	}
}

// limitRate limits the bandwidth of what a node sends, which also delays it.
func (l *lab) limitRate(i int) (end func() int) {
	l.must(run(l.hosts[i].Command("tc", "qdisc", "add", "dev", "eth0", "root", "tbf", "rate",
		"2mbit", "burst", "16kb", "latency", "300ms"), ""))
	return func() int {
		l.must(run(l.hosts[i].Command("tc", "qdisc", "del", "dev", "eth0", "root"), ""))
		return 1
	}
}

// unplug disconnects a node from the other nodes and from clients.
func (l *lab) unplug(i int) (end func() int) {
	link := func(state string) { l.must(run(l.net.Command("ip", "link", "set", l.hosts[i].Port, state), "")) }
	link("down")
	return func() int {
		link("up")
		return 1
	}
}

func faults() []fault {
	return []fault{
		{"kill -9 of the leader", func(l *lab, _ *clients) func() int {
			x, _, _ := l.leader()
			return l.kill(x)
		}},
		{"kill -9 of a follower", func(l *lab, _ *clients) func() int {
			_, a, _ := l.leader()
			return l.kill(a)
		}},
		{"kill -9 of the majority", func(l *lab, _ *clients) func() int {
			x, a, _ := l.leader()
			return l.kill(x, a)
		}},
		{"SIGSTOP of the leader", func(l *lab, _ *clients) func() int {
			x, _, _ := l.leader()
			return l.pause(x)
		}},
		{"SIGSTOP of the majority", func(l *lab, _ *clients) func() int {
			x, a, _ := l.leader()
			return l.pause(a, x)
		}},
		{"the leader is cut off from the followers", func(l *lab, _ *clients) func() int {
			x, a, b := l.leader()
			return l.dropPackets(bothWays([2]int{x, a}, [2]int{x, b})...)
		}},
		{"the leader is unplugged", func(l *lab, _ *clients) func() int {
			x, _, _ := l.leader()
			return l.unplug(x)
		}},
		{"leader and one follower cannot connect", func(l *lab, _ *clients) func() int {
			x, a, _ := l.leader()
			return l.dropPackets(bothWays([2]int{x, a})...)
		}},
		{"the followers cannot connect", func(l *lab, _ *clients) func() int {
			_, a, b := l.leader()
			end := l.dropPackets(bothWays([2]int{a, b})...)

			// While there is a leader the followers may have nothing to tell each other. This attempt shows that they
			// could not.
			_ = l.hosts[a].Command("timeout", "1", "bash", "-c", ": </dev/tcp/"+l.hosts[b].Address+"/9").Run()
			return end
		}},
		{"messages from the leader are lost", func(l *lab, _ *clients) func() int {
			x, a, b := l.leader()
			return l.dropPackets([2]int{x, a}, [2]int{x, b})
		}},
		{"messages to the leader are lost", func(l *lab, _ *clients) func() int {
			x, a, b := l.leader()
			return l.dropPackets([2]int{a, x}, [2]int{b, x})
		}},
		{"the leader is cut off repeatedly", func(l *lab, _ *clients) func() int {
			x, a, b := l.leader()
			return l.dropRepeatedly(bothWays([2]int{x, a}, [2]int{x, b})...)
		}},
		{"20% of the packets are lost", func(l *lab, _ *clients) func() int { return l.dropShare(20, 0, 1, 2) }},
		{"the leader's network is slow", func(l *lab, _ *clients) func() int {
			x, _, _ := l.leader()
			return l.limitRate(x)
		}},
		{"the leader's disk is slow", func(l *lab, _ *clients) func() int {
			x, _, _ := l.leader()
			return l.slowDisk(8, x)
		}},
		{"a follower's disk is slow", func(l *lab, _ *clients) func() int {
			_, a, _ := l.leader()
			return l.slowDisk(8, a)
		}},
		{"the leader's disk is full", func(l *lab, c *clients) func() int {
			x, _, _ := l.leader()
			return l.fillDisk(c, x)
		}},
		{"a follower's disk is full", func(l *lab, c *clients) func() int {
			_, a, _ := l.leader()
			return l.fillDisk(c, a)
		}},
	}
}

// answersReady reports whether node i answers a linearizable read, and has not failed: it may still read while it
// stops.
func (l *lab) answersReady(ctx context.Context, i int) bool {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	c, err := l.site.Client(i)
	if err == nil {
		_, err = client.List[map[string]any](ctx, c, client.Op{Name: "users.list"})
	}

	if err != nil {
		return false
	}

	resp, err := l.http.Get("http://" + l.node(i).HTTP + "/readyz")
	return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
}
