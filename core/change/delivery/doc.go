// Package delivery takes what a transaction has written to the hosts. It records a revision, holds it back if it needs
// a rollout, and keeps each host's queue of changes in line with its view.
//
// It also maintains what follows from a view or from a machine's report: memberships in roles, generated secrets, host
// lists and accepted facts. See DESIGN.md.
package delivery
