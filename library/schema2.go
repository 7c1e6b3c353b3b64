//go:build muster_schema2

package library

import "strings"

// futureSource changes a line of nginx: see TestUpgradeKeepsHostsAndAgents.
func futureSource(source []byte) string {
	return strings.Replace(string(source), "sendfile on;", "sendfile on; # in the next version", 1)
}
