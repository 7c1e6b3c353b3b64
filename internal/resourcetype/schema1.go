//go:build !muster_schema2

package resourcetype

// futureAttributes is empty, except in the build that tests upgrades.
type futureAttributes struct{}
