package redact

import (
	"reflect"
	"slices"
	"testing"
)

func TestTagsAreFoundInNestedAndEmbeddedStructs(t *testing.T) {
	t.Parallel()
	type login struct {
		User string `json:"user"`
		PIN  string `json:"pin,omitempty" secret:"true"`
	}

	type row struct {
		login
		Document login  `json:"document"`
		Raw      []byte `secret:"member"`
	}

	want := []string{"pin", "document.pin", "Raw.member"}
	if got := Fields(reflect.TypeOf(row{login: login{}})); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
