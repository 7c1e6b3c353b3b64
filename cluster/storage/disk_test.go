package storage

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyConsecutiveLongWritesSaturateTheDisk(t *testing.T) {
	const (
		quick = 100 * time.Millisecond
		long  = time.Second
		idle  = 0 // stands for a minute without writes
	)

	for name, test := range map[string]struct {
		writes []time.Duration
		want   bool
	}{
		"three long writes":      {[]time.Duration{long, long, long}, true},
		"two long writes":        {[]time.Duration{long, long}, false},
		"one very long write":    {[]time.Duration{time.Minute}, false},
		"a quick write between":  {[]time.Duration{long, long, quick, long}, false},
		"a quick write after":    {[]time.Duration{long, long, long, quick}, false},
		"an idle minute between": {[]time.Duration{long, long, idle, long}, false},
		"an idle minute after":   {[]time.Duration{long, long, long, idle}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			monitor := &DiskMonitor{slow: 3 * time.Second, begin: time.Now().Add(-time.Hour)}
			for _, duration := range test.writes {
				if duration == idle {
					<-time.After(time.Minute)
					continue
				}

				_ = monitor.time(func() error {
					<-time.After(duration)
					return nil
				})
			}

			if got := monitor.Saturated(); got != test.want {
				t.Errorf("%s: Saturated() = %t, want %t", name, got, test.want)
			}
		})
	}
}
