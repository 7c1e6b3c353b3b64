package serve

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/host/enrollment"
)

func TestPagesOfLargePendingMachinesFitMessagesBetweenNodes(t *testing.T) {
	t.Parallel()
	var all, got []enrollment.Candidate
	for i := range 60 {
		all = append(all, enrollment.Candidate{
			Code:  fmt.Sprint(i),
			Facts: map[string]string{"escaped": strings.Repeat("<", 4000)},
		})
	}

	for q := (pendingQuestion{}); ; q.After = got[len(got)-1].Code {
		var page pendingPage[enrollment.Candidate]
		data, err := q.page(slices.Clone(all))
		if err != nil || len(data) > 1<<20 || json.Unmarshal(data, &page) != nil {
			t.Fatalf("a page of %d bytes: %v", len(data), err)
		}

		got = append(got, page.Machines...)
		if !page.More {
			break
		}
	}

	if len(got) != len(all) {
		t.Errorf("the pages have %d of %d machines", len(got), len(all))
	}
}
