package model_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func TestSearchForOverlapsCountsTheLengthOfPatterns(t *testing.T) {
	var writer model.Application
	for i := range 100 {
		writer.Files = append(writer.Files, model.File{Path: fmt.Sprint("/opt/", strings.Repeat("a", 200), i)})
	}

	writer.Files = append(writer.Files, model.File{Path: "/opt/z"})
	for length, isFound := range map[int]bool{10: true, 50_000: false} {
		holder, err := model.Decode[model.Application]([]byte(`{"resources": [{"collection": "archives", "name": "a",
			"attributes": {"path": "/opt", "source": "/a.tar", "exclude": ["a*", "*` + strings.Repeat("b", length) + `"]}}]}`))
		if err != nil {
			t.Fatal(err)
		}

		if got := holder.Footprint().Overlap(writer.Footprint()); (got != nil) != isFound {
			t.Errorf("with a pattern of %d bytes, got %v", length, got)
		}
	}
}
