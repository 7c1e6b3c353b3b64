package cluster

import (
	"testing"
	"testing/synctest"
	"time"
)

// The leader's clock is an hour behind the cluster's time. Time then runs slower by a tenth until the clock has
// caught up, and never goes back.
func TestClockRunsSlowerWhenAhead(t *testing.T) {
	for name, often := range map[string]bool{"read occasionally": false, "set again by each read": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := &clock{wall: func() (time.Time, bool) { return time.Now(), true }}
				stamped := time.Now().Add(time.Hour)
				c.set(stamped.UnixNano())
				latest := stamped
				pass := func(d time.Duration) time.Time {
					for end := time.Now().Add(d); time.Now().Before(end); {
						<-time.After(time.Minute)
						now := c.now(true, stamped)
						if now.Before(latest) || now.Before(time.Now()) {
							t.Fatalf("after %s comes %s, by the clock it is %s", latest, now, time.Now())
						}

						latest = now
						if often {
							c.set(now.UnixNano())
						}
					}

					return latest
				}

				if at := pass(100 * time.Minute); at.Sub(stamped) != 90*time.Minute {
					t.Errorf("in 100 minutes %s have passed", at.Sub(stamped))
				}

				if at := pass(9 * time.Hour); !at.Equal(time.Now()) {
					t.Errorf("after ten hours it is %s, by the clock %s", at, time.Now())
				}

				if at := pass(time.Hour); !at.Equal(time.Now()) {
					t.Errorf("later it is %s, by the clock %s", at, time.Now())
				}
			})
		})
	}
}

// A follower's own clock has no influence, even if it is changed.
func TestFollowersUseLeaderTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, skew := range []time.Duration{-5 * time.Hour, 0, 5 * time.Hour} {
			c := &clock{wall: func() (time.Time, bool) { return time.Now().Add(skew), true }}
			leaderTime := time.Now().Add(-time.Minute)
			c.set(leaderTime.UnixNano())
			<-time.After(time.Hour)
			if at := c.now(false, time.Time{}); !at.Equal(leaderTime.Add(time.Hour)) {
				t.Errorf("with a clock that is %s off, the time an hour after %s is %s", skew, leaderTime, at)
			}
		}
	})
}
