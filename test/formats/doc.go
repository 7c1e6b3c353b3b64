// Package formats records what a release stores and sends, so that the tests notice a change that would break an
// upgrade. DESIGN.md describes the recorded files, and how to change a format.
package formats
