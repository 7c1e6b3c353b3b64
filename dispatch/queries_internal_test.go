package dispatch

import (
	"fmt"
	"testing"

	"github.com/muster-hq/muster/dispatch/wire"
)

// TestUnansweredQueriesOfOneOrganizationBlockNoOther asks the agents of one organization as many questions as it may,
// without an answer.
func TestUnansweredQueriesOfOneOrganizationBlockNoOther(t *testing.T) {
	t.Parallel()
	s := newPendingQueries(100)
	ask := func(org string, i int) (done func(), err error) {
		return s.add(&pendingQuery{orgID: org, query: wire.Query{ID: fmt.Sprint(org, i), Agent: fmt.Sprint(org, i)}})
	}
	var ends []func()
	for i := range 100 {
		if done, err := ask("busy", i); err == nil {
			ends = append(ends, done)
		}
	}

	if n := len(ends); n == 0 || n == 100 {
		t.Errorf("one organization has %d of 100 places", n)
	}

	if _, err := ask("quiet", 0); err != nil {
		t.Errorf("another organization: %v", err)
	}

	for _, done := range ends {
		done()
	}

	if _, err := ask("busy", 0); err != nil {
		t.Errorf("after all responses: %v", err)
	}
}
