//go:build !muster_schema2

package library

// futureSource changes nothing, except in the build that tests upgrades.
func futureSource(source []byte) string { return string(source) }
