package jsonsize

import (
	"encoding/json"
	"testing"
)

func TestValuesAreCountedOnlyOutsideStrings(t *testing.T) {
	for doc, want := range map[string]int{`[1,2,3]`: 3, `[{},{}]`: 18, `["{,[\",{"]`: 1, `["\\",{}]`: 10, `"\`: 0} {
		if got := Values([]byte(doc)); got != want {
			t.Errorf("%s has %d values, want %d", doc, got, want)
		}
	}
}

func TestEscapedSizeMatchesTheEncoder(t *testing.T) {
	const text = "é <a href=\"\\\">&\x01\r\n\t"
	encoded, _ := json.Marshal(text)
	if got := Escaped(text); got != len(encoded)-len(`""`) {
		t.Errorf("got %d bytes for %s", got, encoded)
	}
}

func TestEncodedCountsSharedDataEachTimeAndSkipsHiddenFields(t *testing.T) {
	data := make(json.RawMessage, 999)
	item := &struct {
		Shown      json.RawMessage
		Hidden     json.RawMessage `json:"-"`
		unexported json.RawMessage
	}{data, data, data}

	value := map[string][]any{"<": {item, item, item}}
	for limit, want := range map[int]int{10_000: 3006, 1500: 2006} {
		if got := Encoded(value, limit); got != want {
			t.Errorf("got %d with the limit %d, want %d", got, limit, want)
		}
	}
}
