package cluster

import (
	"bytes"
	"encoding/json"
	"testing"
)

// checkRoundTrip encodes the result of a decoder and decodes it again.
func checkRoundTrip[T any](t *testing.T, decode func([]byte) (T, error), text []byte) {
	t.Helper()
	v, err := decode(text)
	if err != nil {
		return
	}

	b, err := json.Marshal(v)
	if err != nil {
		t.Skip("not valid UTF-8")
	}

	w, err := decode(b)
	if err != nil {
		t.Fatalf("%s reads as %+v, which does not read: %v", text, v, err)
	}

	if c, err := json.Marshal(w); err != nil || !bytes.Equal(b, c) {
		t.Errorf("%s reads as %+v, and that as %+v, %v", text, v, w, err)
	}
}

// FuzzDataDir tests the decoders for files of a data directory and for JSON from other nodes.
func FuzzDataDir(f *testing.F) {
	f.Add([]byte(`{"node":"n1","instance":"x","clusterId":"c","mode":"join","peers":[{"name":"n2","cluster":"a:1"}]}`))
	f.Add([]byte(`{"name":"n1","clusterAddr":"a:1","schema":2,"certExpires":"2026-01-01T00:00:00Z","gossipKeys":["a"]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		checkRoundTrip(t, decodeRecord, text)
		checkRoundTrip(t, decodeInfo, text)
		checkRoundTrip(t, decodeMarks, text)
		checkRoundTrip(t, decodeComparisonRequest, text)
		checkRoundTrip(t, decodeComparison, text)
	})
}
