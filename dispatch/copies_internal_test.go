package dispatch

import (
	"testing"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
)

// arrival is a heartbeat: the connection that sent it, its age then, and when it arrived, in seconds.
type arrival struct{ connection, age, at int }

// every returns the heartbeats of a connection that was opened at a time and lasts until another, each with a delay.
func every(connection, opened, until, delay int) (all []arrival) {
	for at := opened; at <= until; at += 10 {
		all = append(all, arrival{connection, at - opened, at + delay})
	}

	return all
}

func TestCopiesAreToldFromRestarts(t *testing.T) {
	t.Parallel()
	const interval = 10 * time.Second
	begin := time.Now()
	for name, c := range map[string]struct {
		heartbeats    []arrival
		copied, maybe bool
	}{
		"one connection": {every(1, 0, 300, 0), false, false},
		"a restart":      {append(every(1, 0, 100, 0), every(2, 101, 300, 0)...), false, false},
		"many restarts": {
			append(append(every(1, 0, 20, 0), every(2, 21, 30, 0)...), every(3, 32, 90, 0)...),
			false,
			false,
		},
		"a copy that starts later":     {append(every(1, 0, 300, 0), every(2, 253, 300, 0)...), true, true},
		"a copy that has just started": {append(every(1, 0, 300, 0), every(2, 283, 300, 0)...), false, true},
		"a copy that has stopped":      {append(every(1, 0, 300, 0), every(2, 153, 250, 0)...), false, false},
		"a hub that returns with old ones": {
			append(every(2, 101, 300, 0), arrival{1, 60, 290}, arrival{1, 70, 290}, arrival{1, 80, 291}, arrival{1, 90, 291}),
			false,
			false,
		},
		"a heartbeat that is repeated": {
			append(every(2, 101, 300, 0), arrival{1, 90, 270}, arrival{1, 90, 280}, arrival{1, 90, 299}),
			false,
			false,
		},
		"three copies": {
			append(append(every(1, 0, 300, 0), every(2, 203, 300, 0)...), every(3, 207, 300, 0)...),
			true,
			true,
		},
		"the other hub was slow, by seconds": {append(every(1, 0, 100, 4), every(2, 101, 110, 0)...), false, false},
	} {
		t.Run(name, func(t *testing.T) {
			var all []connection
			for at := range 301 {
				for _, h := range c.heartbeats {
					if h.at == at {
						hb := wire.Presence{Connected: begin.Add(time.Duration(h.connection)), Age: time.Duration(h.age) * time.Second}
						all = addHeartbeat(all, hb, interval, begin.Add(time.Duration(at)*time.Second))
					}
				}
			}

			copied := isCopied(all, interval)
			maybe := mayBeCopied(all, interval)
			if copied != c.copied || maybe != c.maybe {
				t.Errorf("copied is %v, want %v; possibly copied is %v, want %v", copied, c.copied, maybe, c.maybe)
			}
		})
	}
}
