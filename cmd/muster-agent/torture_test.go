//go:build torture

package main

import (
	"testing"
	"time"
)

func TestDriftIsReportedWithinTwoSeconds(t *testing.T) { reportDrift(t, 2*time.Second) }
