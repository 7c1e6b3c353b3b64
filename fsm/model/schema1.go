//go:build !muster_schema2

package model

// futureFields is empty, except in the build that tests upgrades.
type futureFields struct{}
