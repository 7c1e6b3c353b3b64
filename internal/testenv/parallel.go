package testenv

import (
	"flag"
	"net/http"
	"runtime"
	"strconv"
	"testing"
)

// Parallel prepares a test binary for parallel tests; call it from TestMain. It lets at least n tests run at once,
// since tests that wait for timers and disks leave the processors idle. It does not override -parallel, and not -short,
// with which the race detector runs.
func Parallel(n int) {
	// httptest.Server.Close closes the idle connections of the default transport, which can break a request of another
	// test.
	http.DefaultTransport = struct{ http.RoundTripper }{http.DefaultTransport}

	flag.Parse()
	given := false
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == "test.parallel" })
	if !given && !testing.Short() {
		_ = flag.Set("test.parallel", strconv.Itoa(max(n, runtime.GOMAXPROCS(0)))) // package testing defines it
	}
}
