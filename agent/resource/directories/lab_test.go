//go:build lab

package directories_test

import (
	"testing"

	"github.com/muster-hq/muster/agent/resource/resourcetest"
)

func TestEachSystemCallFailsOnce(t *testing.T) { suite(t, resourcetest.RunFaults) }
