package hub_test

import (
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
)

func TestMain(m *testing.M) {
	testenv.Parallel(16)
	m.Run()
}
