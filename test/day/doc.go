// Package day drives three nodes through a working day with the real command line: one large organization plans,
// applies, promotes, reverts, runs a command and repairs drift, while small ones keep sending requests.
//
// The same day serves as a benchmark (make bench-day) and, repeated while nodes restart, as a soak test. Its agents
// speak the real protocol over real connections, but only remember what they were sent. After each operation, the test
// asks them what they have. It needs Linux.
package day
