//go:build !muster_schema2

package resourcetype

// futureFields is empty, except in the build that tests upgrades.
type futureFields struct{}
