//go:build !lab && !torture

package e2e

import (
	"os"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
)

// The tests without a tag mostly wait for timers. Lab tests keep the default limit, because their guests are expensive.
func TestMain(m *testing.M) {
	testenv.Parallel(6)
	os.Exit(m.Run())
}
