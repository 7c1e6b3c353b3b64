package wire_test

import (
	"encoding/json"
	"testing"

	"github.com/muster-hq/muster/dispatch/wire"
)

func FuzzDecodeKnown(f *testing.F) {
	f.Add([]byte(`[{"verb":"apply","appId":"a","triggers":["b"],"notes":{"c":1}}]`))
	f.Add([]byte(`[{"later":1,"verb":"act","risky":{"later":2}}]`))
	f.Fuzz(func(t *testing.T, data []byte) {
		var steps []wire.Step
		if _, err := wire.DecodeKnown(data, &steps); err != nil {
			return
		}

		encoded, err := json.Marshal(steps)
		if err != nil {
			t.Fatal(err)
		}

		if unknown, err := wire.DecodeKnown(encoded, new([]wire.Step)); unknown != "" || err != nil {
			t.Errorf("its own steps have the unknown field %s: %v", unknown, err)
		}
	})
}
