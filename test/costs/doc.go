// Package costs tests that common operations don't become more expensive unnoticed.
//
// Timings depend on the machine and its load, so the tests count allocations, rows and commits instead, and compare
// them with the baselines in testdata. After a deliberate change, rewrite the baselines and commit them with it:
//
//	go test ./test/costs -update
//
// The leader ends a commit when its time is up, so the tests of the server run in virtual time, which stands still.
package costs
