package model_test

import (
	"reflect"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/selector"
)

func TestQuotedValuesAreLiteral(t *testing.T) {
	for _, value := range []string{"", "a b", `"\`, "a,b", "*", "a<b", "it's", "(é)", "=", "or"} {
		want := selector.And{selector.Term{Key: "name", Operator: selector.Equal, Values: []selector.Value{{Text: value}}}}
		if got, err := selector.Parse(model.Term("name", value)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q is parsed as %v, %v", value, got, err)
		}
	}
}
