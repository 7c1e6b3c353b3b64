//go:build load

package main

import (
	"testing"
)

func TestKilledTwentyTimesAtRandomMoments(t *testing.T) { killAtRandomMoments(t, 20) }
