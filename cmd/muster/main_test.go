package main

import (
	"strings"
	"testing"
)

// exitUsage is the exit status for an invalid command line.
const exitUsage = 64

// muster runs a command line in this process. Tests that need a server belong in test/e2e.
func muster(t *testing.T, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	var out, errs strings.Builder
	code = execute(t.Context(), args, strings.NewReader(""), &out, &errs)
	return out.String(), errs.String(), code
}
