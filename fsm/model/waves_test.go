package model

import "testing"

// FuzzWaves checks that an accepted batch has at least one host, and at most all.
func FuzzWaves(f *testing.F) {
	for _, batch := range []string{"", "all", "1", "10%", "10 %", "100%", "0", "-1", "%", "99999999999999999999"} {
		f.Add(batch, uint16(7))
	}

	f.Fuzz(func(t *testing.T, batch string, more uint16) {
		w := Waves{Batch: batch}
		hosts := int(more) + 1
		if size := w.Size(hosts); w.Validate() == nil && (size < 1 || size > hosts) {
			t.Errorf("a batch of %q has %d of %d hosts", batch, size, hosts)
		}
	})
}
