package output

import (
	"strings"
	"testing"
)

func TestCSVQuotesCellsAndDisarmsFormulas(t *testing.T) {
	var out strings.Builder
	items := Documents([]map[string]any{{"a": "x,\"y\"\nz", "b": -1}, {"a": "=cmd();=1;a", "b": "e\x1b[2J"}})
	err := Printer{W: &out, Format: CSV}.PrintList(items, Columns("A", "a", "B", "b"))
	if want := "A,B\n\"x,\"\"y\"\"\nz\",-1\n'=cmd();'=1;a,e [2J\n"; err != nil || out.String() != want {
		t.Errorf("%q, %v", out.String(), err)
	}
}
