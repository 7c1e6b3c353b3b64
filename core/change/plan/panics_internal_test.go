package plan

import (
	"testing"

	"github.com/muster-hq/muster/fsm/state/statetest"
	"github.com/muster-hq/muster/internal/panics"
)

func TestPanicBecomesErrorOfExpansion(t *testing.T) {
	db := statetest.New(t)
	recovered := db.AllowPanics()
	if _, err := new(compiled).expand(&Renderer{r: db.Local()}, nil, nil, nil); !panics.Is(err) || recovered.Load() != 1 {
		t.Errorf("got the error %v after %d panics", err, recovered.Load())
	}
}
