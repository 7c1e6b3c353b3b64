//go:build muster_schema2

package state

// Schema is 2 in the build that tests upgrades: see TestUpgradeKeepsHostsAndAgents.
const Schema uint32 = 2
