package model

import (
	"encoding/json"
	"strings"
	"testing"
)

// layersOf returns an ordinary value, the additions of two roles with one priority, and a host's addition.
func layersOf(values ...string) (layers []Layer) {
	ranks := []int{0, 1, 1, 2}
	for i, value := range values {
		layers = append(layers, Layer{Rank: ranks[i], Add: i > 0, Value: []byte(value)})
	}

	return layers
}

func TestCombineKeepsOrderAndReplacesWholeEntries(t *testing.T) {
	for want, values := range map[string][]string{
		`[1,1,2,3,3,4]`:                     {`[1, 1]`, `[2, 1]`, `[3, 2, 3]`, `[4]`},
		`[{"b":1,"a":2}]`:                   {`[{"b":1,"a":2}]`, `[{"a":2, "b":1}]`},
		`[{"name":"a","y":2},{"name":"b"}]`: {`[{"name":"a","x":1}]`, `[{"name":"b"}]`, `[{"name":"a","y":2}]`},
		`["a",{"name":"a"}]`:                {`["a"]`, `[{"name":"a"}]`},
		`{"z":{"y":2},"":3}`:                {`{"z":{"x":1}}`, `{"":1}`, `{"":1}`, `{"":3,"z":{"y":2}}`},
		`[{"$setting":"a"},1.10]`:           {`[]`, `[{"$setting":"a"}]`, `[{"$setting":"a"},1.10]`},
	} {
		if got, conflict := Combine("k", layersOf(values...)); conflict != nil || string(got.Value) != want {
			t.Errorf("%s: got %s and %v, want %s", values, got.Value, conflict, want)
		}
	}
}

func TestRolesDisagreeEvenIfOneRepeatsALowerEntry(t *testing.T) {
	_, conflict := Combine("k", layersOf(`{"a":1}`, `{"a":1}`, `{"a":2}`))
	if conflict == nil || conflict.Layer != 2 || !strings.Contains(conflict.Reason, `different items named "a"`) {
		t.Errorf("got %v", conflict)
	}
}

func FuzzCombine(f *testing.F) {
	f.Add(`[{"name":1},2]`, `[{"name":"1","a":{"$setting":"b"}}]`)
	f.Add(`{}`, `{"\u0024setting":"a"}`)
	f.Add(`{"a":1,"a":2}`, `{"a":3}`)
	f.Fuzz(func(t *testing.T, base, addition string) {
		doc := Setting{Key: "k", Value: []byte(addition), Add: new(true)}
		once, conflict := Combine("k", layersOf(base, addition))
		if doc.Validate() != nil || conflict != nil {
			return
		}

		if !json.Valid(once.Value) || CollectionKind(once.Value) != CollectionKind(doc.Value) {
			t.Fatalf("the result is %s", once.Value)
		}

		twice, conflict := Combine("k", layersOf(base, addition, addition))
		if conflict != nil || string(twice.Value) != string(once.Value) {
			t.Fatalf("repeating the addition turns %s into %s: %v", once.Value, twice.Value, conflict)
		}
	})
}
