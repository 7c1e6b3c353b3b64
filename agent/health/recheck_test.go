package health

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestRecheckFailsOnlyAServiceThatKeepsFailing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		phases    []phase
		healthy   int // the second from which its check passes
		seconds   float64
		isFailing bool
	}{
		"healthy":       {[]phase{{0, running}}, 0, 0, false},
		"reconnects":    {[]phase{{0, running}}, 20, 21, false},
		"crashes once":  {[]phase{{0, running + " NRestarts=1"}}, 0, 60, false},
		"is restarted":  {[]phase{{0, failed}, {8, running}}, 0, 9, false},
		"keeps failing": {[]phase{{0, running}}, 100, 78, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			m := play(t, filepath.Join(t.TempDir(), "health"), c.phases...)
			services := Services{web: {MustRun: true, Check: passesAfter(c.healthy)}}
			err := m.Recheck(t.Context(), "web", services)
			if err != nil || time.Since(start).Seconds() != c.seconds || (m.Failure("web") != "") != c.isFailing {
				t.Errorf("%s: after %s, the failure is %q: %v", name, time.Since(start), m.Failure("web"), err)
			}

			if err := m.Recheck(t.Context(), "web", services); err != nil || m.Failure("web") != "" {
				t.Errorf("%s: after its recovery, the failure is %q: %v", name, m.Failure("web"), err)
			}
		})
	}
}
