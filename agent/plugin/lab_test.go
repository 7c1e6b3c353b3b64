//go:build lab

package plugin

import (
	"testing"

	"github.com/muster-hq/muster/agent/resource/resourcetest"
)

func TestEachSystemCallFailsOnce(t *testing.T) { suite(t, resourcetest.RunFaults) }
