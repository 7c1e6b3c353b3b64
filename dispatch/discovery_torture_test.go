//go:build torture

package dispatch_test

import "testing"

func TestFloodOfTenThousandPendingKeys(t *testing.T) { floodWithPendingKeys(t, 10_000) }
