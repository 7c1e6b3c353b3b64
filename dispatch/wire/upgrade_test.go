package wire_test

import (
	"path/filepath"
	"testing"

	"github.com/muster-hq/muster/dispatch/wire"
)

func FuzzParseUpgrade(f *testing.F) {
	f.Add([]byte(`{"version":"1","architecture":"amd64","trial":1,"digest":"` + wire.Digest(nil) + `"}`))
	f.Add([]byte(`{"digest":"../keys.json"}`))
	f.Fuzz(func(t *testing.T, args []byte) {
		if u, err := wire.ParseUpgrade(args); err == nil && filepath.Base(u.Digest) != u.Digest {
			t.Errorf("the digest %q is not the name of a file", u.Digest)
		}
	})
}
