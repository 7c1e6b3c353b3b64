package wire

import (
	"testing"
	"time"
)

func TestDigestOfHeartbeatIgnoresOnlyItsAge(t *testing.T) {
	t.Parallel()
	peek := func(p Presence) (string, time.Duration) {
		return PeekHeartbeat(mustSign(t, KindPresence, testKey(1), p))
	}
	first, _ := peek(Presence{Version: `"age":1`, Age: time.Second})
	if digest, age := peek(Presence{Version: `"age":1`, Age: time.Hour}); digest != first ||
		first == "" || age != time.Hour {
		t.Errorf("a repeat has the digest %q and the age %s; the first had %q", digest, age, first)
	}

	for _, p := range []Presence{
		{Version: `"age":2`, Age: time.Second}, {Version: `"age":1`, Age: time.Second, Stopping: true},
		{Version: `"age":1`, Age: time.Second, Problem: "x"},
	} {
		if digest, _ := peek(p); digest == first {
			t.Errorf("%+v counts as a repeat", p)
		}
	}

	if digest, _ := PeekHeartbeat(mustSign(t, KindLogin, testKey(1), Login{})); digest != "" {
		t.Error("a login counts as a heartbeat")
	}
}

func FuzzPeekHeartbeat(f *testing.F) {
	f.Add([]byte(`{"agent":"a","age":12,"keys":{}}`))
	f.Add([]byte(`"age":99999999999999999999`))
	f.Fuzz(func(t *testing.T, body []byte) {
		PeekHeartbeat(body)
		data, err := envelope{Version: Version, Kind: KindPresence, Body: body}.encode()
		if digest, age := PeekHeartbeat(data); err == nil && (digest == "" || age < 0) {
			t.Errorf("digest %q, age %s", digest, age)
		}
	})
}
