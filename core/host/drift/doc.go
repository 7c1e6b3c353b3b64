// Package drift implements the ways in which a user can respond to drift, a difference between a resource's desired and
// actual state.
//
// A user can adopt the drift by editing the desired state to match the machine, or waive it for a limited time.
// Recording the drift that agents report is the job of core/host/agents. See DESIGN.md.
package drift
