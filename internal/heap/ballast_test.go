package heap

import (
	"os"
	"runtime"
	"testing"
)

func TestBallastSizeIsBounded(t *testing.T) {
	for memory, want := range map[uint64]uint64{0: 32 << 20, 1 << 30: 32 << 20, 4 << 30: 128 << 20, 16 << 30: 256 << 20, 1 << 40: 256 << 20} {
		if got := ballastSize(memory); got != want {
			t.Errorf("%d MiB of memory get a ballast of %d MiB, want %d", memory>>20, got>>20, want>>20)
		}
	}
}

func TestBallastDelaysNextCollection(t *testing.T) {
	next := func() uint64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return m.NextGC
	}
	for _, name := range []string{"GOGC", "GOMEMLIMIT"} { // the test may have inherited them
		if old, ok := os.LookupEnv(name); ok {
			t.Setenv(name, old) // restores it after the test
			if err := os.Unsetenv(name); err != nil {
				t.Fatal(err)
			}
		}
	}
	before := next()
	release := Ballast()
	if with := next(); with < before+minBallast {
		t.Errorf("the next collection comes at %d MiB, and at %d without ballast", with>>20, before>>20)
	}
	release()
	if after := next(); after >= before+minBallast {
		t.Errorf("once released the next collection comes at %d MiB, before at %d", after>>20, before>>20)
	}
	t.Setenv("GOGC", "100")
	release = Ballast()
	if with := next(); with >= before+minBallast {
		t.Errorf("with GOGC set the next collection comes at %d MiB, before at %d", with>>20, before>>20)
	}
	release()
}
