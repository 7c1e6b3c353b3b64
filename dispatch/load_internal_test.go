//go:build load

package dispatch

import (
	"testing"
)

func TestOneWriteChangesThePoliciesOfTenThousandHosts(t *testing.T) { changePolicies(t, 10_000) }
