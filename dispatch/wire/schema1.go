//go:build !muster_schema2

package wire

// futureFields is empty, except in the build that tests upgrades.
type futureFields struct{}
