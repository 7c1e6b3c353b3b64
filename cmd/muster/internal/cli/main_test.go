package cli

import (
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
)

func TestMain(m *testing.M) {
	testenv.Parallel(4)
	m.Run()
}
