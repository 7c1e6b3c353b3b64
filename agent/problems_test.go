package agent

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
)

func TestProblemLastsUntilItsWriteSucceedsOrIsGivenUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var p problems
		full := errors.New("no\nspace" + strings.Repeat("é", 1000))
		_ = p.record(writeContents, full)
		_ = p.record(writeOrder, nil)
		if got := p.current(); !strings.Contains(got, "no space") || len(got) > wire.MaxProblem {
			t.Errorf("after another write succeeded: %q", got)
		}

		_ = p.record(writeContents, nil)
		_ = p.record(writeOrder, nil)
		if got := p.current(); got != "" {
			t.Errorf("after the write succeeded: %q", got)
		}

		_ = p.record(writeOrder, full)
		<-time.After(problemLifetime + time.Second)
		if got := p.current(); got != "" {
			t.Errorf("after the write was given up: %q", got)
		}
	})
}
