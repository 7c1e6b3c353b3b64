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
