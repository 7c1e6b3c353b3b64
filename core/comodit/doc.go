// Package comodit translates between ComodIT's documents and Muster's types, so that the rest of the core knows only
// Muster's. See DESIGN.md.
package comodit
