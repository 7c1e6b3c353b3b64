package sitedir

import (
	"maps"
	"testing"
)

func FuzzLockSurvivesEncoding(f *testing.F) {
	f.Add("nginx: {digest: 0123456789012345, muster: 0.1}\nacme: {digest: 12e4567890123456}\n")
	f.Add("# empty\n")
	f.Add("nginx: {digest: a, source: b}\n")
	f.Fuzz(func(t *testing.T, text string) {
		lock, err := parseLock([]byte(text))
		if err != nil {
			return
		}

		if again, err := parseLock(lock.Encode()); err != nil || !maps.Equal(again, lock) {
			t.Errorf("%v was read back as %v: %v", lock, again, err)
		}
	})
}
